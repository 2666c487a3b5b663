package escape

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestShellWordSurvivesTerminalAndShell(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("needs bash")
	}
	for _, s := range []string{"", "orders/0@5", "a b", "it's", "$(echo x)`echo y`;*", "größe", "a\nb'\\\x1b[2J1", "\xff\u202e"} {
		out, err := exec.CommandContext(t.Context(), "bash", "-c", "printf '<%s>' "+Printable(Shell(s))).Output()
		require.NoError(t, err)
		require.Equal(t, "<"+s+">", string(out))
	}
}

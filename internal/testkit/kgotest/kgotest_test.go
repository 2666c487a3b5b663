package kgotest

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/kgovalue"
)

// A wrong "false" would turn off all comparisons with kgo in silence.
func TestOnlyTheVersionOfGoModIsTested(t *testing.T) {
	goMod, err := os.ReadFile("../../../go.mod")
	require.NoError(t, err)
	require.Contains(t, string(goMod), "\tgithub.com/twmb/franz-go "+kgovalue.TestedVersion+"\n", "update kgovalue.TestedVersion")

	built, err := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", "{{.Version}}", "github.com/twmb/franz-go").Output()
	require.NoError(t, err)
	require.Equal(t, string(built) == kgovalue.TestedVersion+"\n", IsTested(), "built with %s", built)
}

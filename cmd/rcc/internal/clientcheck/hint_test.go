//go:build unix

package clientcheck

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHintNamesWhyAProgramCannotStart(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	t.Setenv("PATH", filepath.Join(dir, "bin"))
	require.NoError(t, os.Mkdir("bin", 0o700))
	for _, tt := range []struct {
		command, file, content string
		mode                   os.FileMode
		hint                   string
	}{
		{"./a", "a", "#!/bin/sh\n", 0o600, `^\./a lacks the execute bit[^#]*$`},
		{"./b", "b", "echo\n", 0o700, `^\./b has no #! line`},
		{"./c", "c", "echo\n", 0o600, `execute bit.*no #! line`},
		{"./d", "d", "#!/no/such/python\n", 0o700, `does not exist: /no/such/python$`},
		{"./e", "e", "#!/bin/sh\r\n", 0o700, `carriage return`},
		{"./f", "f", "PK\x03\x04\x00", 0o700, `not a program for this system`},
		{"g", "g", "#!/bin/sh\n", 0o700, `name it \./g$`},
		{"h", "bin/h", "#!/bin/sh\n", 0o600, `bin/h lacks the execute bit`},
		{"./bin", "i", "", 0o600, `is a directory`},
		{"missing | cat", "j", "", 0o600, `without a shell`},
	} {
		require.NoError(t, os.WriteFile(tt.file, []byte(tt.content), tt.mode))
		r := check(t, []string{tt.command}, 1, "abort")
		require.Regexp(t, tt.hint, r.Program.Hint)
		require.Equal(t, 4, r.ExitCode)
	}
}

func TestReportExplainsAProgramWithoutValues(t *testing.T) {
	t.Parallel()
	type test struct {
		command      []string
		hint, stdout string
	}
	shell := func(script string) []string { return []string{"sh", "-c", script} }
	concurrently(t, map[string]test{
		"fails on stdout":      {shell("echo no config; exit 1"), "see its stdout", "no config"},
		"fails on both":        {shell("echo no config; echo warning >&2; exit 1"), "see its stderr and stdout", "no config"},
		"fails silently":       {shell("exit 1"), "run until SIGINT", ""},
		"exits at once":        {shell("echo usage"), "run until SIGINT", "usage"},
		"prints only offsets":  {command("prints offsets"), "none holds a value", "offset 0"},
		"logs only its offset": {command("prints offsets", "prints to stderr"), "none holds a value", ""},
	}, func(t *testing.T, _ string, test test) {
		r := check(t, test.command, testSlow, "abort")
		require.Equal(t, 4, r.ExitCode)
		require.Contains(t, r.Program.Hint, test.hint)
		require.NotContains(t, text(r), "flush each line")
		if test.stdout != "" {
			require.Contains(t, text(r), "stdout       "+test.stdout)
		}
	})
}

func TestCrashWithAnEmptyStderrShowsStdout(t *testing.T) {
	t.Parallel()
	r := check(t, append([]string{"sh", "-c", `exec "$@" 2>&1`, "sh"}, command("crashes")...), testSlow, "markers")
	require.Equal(t, map[string]string{"markers": "FAIL CRASH"}, notPassed(r), text(r))
	require.Contains(t, text(r), "cannot decode")
}

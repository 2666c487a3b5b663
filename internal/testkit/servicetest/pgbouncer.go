//go:build linux

package servicetest

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"github.com/stretchr/testify/require"
)

// PgBouncer pools the sessions of a Postgres in transaction mode.
type PgBouncer struct {
	*Process
	URL string
	// KeepsStatements is set from version 1.21 on. With an older one, a client must not name its statements.
	KeepsStatements bool
}

// StartPgBouncer starts the first pgbouncer on the PATH, or skips the test if none is installed. It lends its sessions in turn.
func (s *Postgres) StartPgBouncer() *PgBouncer {
	onPath, _ := exec.LookPath("pgbouncer")
	program := cmp.Or(onPath, "/usr/sbin/pgbouncer") // Debian's is only on root's PATH
	version, err := exec.Command(program, "--version").Output()
	if err != nil {
		s.t.Skip("needs PgBouncer: install Debian's package pgbouncer, or put it on the PATH")
	}
	var major, minor int
	_, err = fmt.Sscanf(string(version), "PgBouncer %d.%d", &major, &minor)
	require.NoError(s.t, err)

	b := &PgBouncer{URL: "user=postgres dbname=postgres port=6432 host=" + s.dir, KeepsStatements: major > 1 || minor >= 21}
	config := fmt.Sprintf("[databases]\npostgres = host=%s port=5432 user=postgres\n[pgbouncer]\nunix_socket_dir = %[1]s\n", s.dir) +
		"auth_type = any\npool_mode = transaction\nserver_round_robin = 1\nignore_startup_parameters = extra_float_digits\n"
	if b.KeepsStatements {
		config += "max_prepared_statements = 200\n"
	}
	file := filepath.Join(s.dir, "pgbouncer.ini")
	require.NoError(s.t, os.WriteFile(file, []byte(config), 0o644)) //nolint:gosec // the server's user must read it
	cmd := exec.Command(program, file)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner, Pdeathsig: syscall.SIGQUIT}
	b.Process = start(s.t, cmd)
	b.AwaitOutput("process up")
	return b
}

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

// Pgpool is a Pgpool-II with its default settings, in front of one Postgres. It keeps a client's session for the next one.
type Pgpool struct {
	*Process
	URL string
}

// StartPgpool starts the first pgpool on the PATH, or skips the test if none is installed. It renames the database, because
// Pgpool-II keeps no session of one that is called postgres.
func (s *Postgres) StartPgpool() *Pgpool {
	onPath, _ := exec.LookPath("pgpool")
	program := cmp.Or(onPath, "/usr/sbin/pgpool") // Debian's is only on root's PATH
	if _, err := os.Stat(program); err != nil {
		s.t.Skip("needs Pgpool-II: install Debian's package pgpool2, or put it on the PATH")
	}
	s.Exec("\\connect template1\nALTER DATABASE postgres RENAME TO service")
	s.database = "service"

	config := "backend_clustering_mode = 'streaming_replication'\nlisten_addresses = ''\npcp_listen_addresses = ''\nport = 9999\n" +
		"backend_port0 = 5432\nbackend_weight0 = 1\nsr_check_user = 'postgres'\nsr_check_database = 'service'\npool_passwd = ''\n" +
		fmt.Sprintf("pid_file_name = '%s/pgpool.pid'\n", s.dir)
	for _, name := range []string{"backend_hostname0", "socket_dir", "pcp_socket_dir", "wd_ipc_socket_dir", "logdir"} {
		config += fmt.Sprintf("%s = '%s'\n", name, s.dir)
	}
	file := filepath.Join(s.dir, "pgpool.conf")
	require.NoError(s.t, os.WriteFile(file, []byte(config), 0o644)) //nolint:gosec // the server's user must read it
	cmd := exec.Command(program, "--dont-detach", "--config-file", file, "--pcp-file", os.DevNull)
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner, Pdeathsig: syscall.SIGQUIT}
	p := &Pgpool{Process: start(s.t, cmd), URL: "user=postgres dbname=service port=9999 host=" + s.dir}
	p.AwaitOutput("successfully started")
	return p
}

// RequireNoFailover fails the test if Pgpool-II has given up its server.
func (p *Pgpool) RequireNoFailover() {
	p.t.Helper()
	require.NotContains(p.t, p.Output(), "degenerate backend request")
}

//go:build linux

package servicetest

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Postgres is a server that listens only on a Unix socket in its own directory. Kill crashes it.
type Postgres struct {
	*Process
	t        testing.TB
	programs string
	dir      string
	database string
	owner    *syscall.Credential // nil unless the test runs as root, which PostgreSQL refuses
}

// StartPostgres starts an empty server, or skips the test if none is installed.
func StartPostgres(t testing.TB) *Postgres {
	s := newPostgres(t)
	s.createData()
	s.Start()
	return s
}

// emptyData is the tar archive of a data directory, because initdb takes more CPU time than most tests.
var emptyData struct {
	sync.Mutex
	archive []byte
}

func (s *Postgres) createData() {
	emptyData.Lock()
	defer emptyData.Unlock()
	if emptyData.archive != nil {
		s.tar(emptyData.archive, "-xpf", "-")
		return
	}
	s.run("initdb", "-U", "postgres", "-A", "trust", "-E", "UTF8", "--no-locale", "--no-sync")
	emptyData.archive = s.tar(nil, "-cf", "-", "data")
}

func (s *Postgres) tar(input []byte, args ...string) (output []byte) {
	cmd := exec.Command("tar", args...)
	cmd.Dir = s.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner}
	cmd.Stdin = bytes.NewReader(input)
	cmd.Stderr = s.t.Output()
	output, err := cmd.Output()
	require.NoError(s.t, err)
	return output
}

// StartStandby starts a streaming replica of s.
func (s *Postgres) StartStandby() *Postgres {
	standby := newPostgres(s.t)
	standby.run("pg_basebackup", "-d", URL(s), "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
	standby.Start()
	s.Await("SELECT count(*) = 1 FROM pg_stat_replication WHERE state = 'streaming'")
	return standby
}

func newPostgres(t testing.TB) *Postgres {
	kafkatest.SkipIfShort(t, "starts PostgreSQL")
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb") // Debian's are not on the PATH
	if path, err := exec.LookPath("initdb"); err == nil && len(found) == 0 {
		found = append(found, path)
	}
	if len(found) == 0 {
		t.Skip("needs a PostgreSQL server: install Debian's package postgresql, or put initdb on the PATH")
	}
	dir, err := os.MkdirTemp("", "postgres") //nolint:usetesting // TempDir is too long for a socket, and closed to other users
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	s := &Postgres{t: t, programs: filepath.Dir(found[len(found)-1]), dir: dir, database: "postgres"}
	if os.Geteuid() == 0 {
		nobody, err := user.Lookup("nobody")
		require.NoError(t, err)
		id, err := strconv.Atoi(nobody.Uid)
		require.NoError(t, err)
		require.NoError(t, os.Chown(dir, id, id))
		s.owner = &syscall.Credential{Uid: uint32(id), Gid: uint32(id)}
	}
	return s
}

func (s *Postgres) command(program string, args ...string) *exec.Cmd {
	cmd := exec.Command(filepath.Join(s.programs, program), append(args, "-D", filepath.Join(s.dir, "data"))...)
	cmd.Dir = s.dir
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: s.owner, Pdeathsig: syscall.SIGQUIT} // it flushes nothing
	return cmd
}

func (s *Postgres) run(program string, args ...string) {
	output, err := s.command(program, args...).CombinedOutput()
	require.NoError(s.t, err, "%s", output)
}

// Start starts the server after Kill.
func (s *Postgres) Start() {
	s.Process = start(s.t, s.command("postgres", "-k", s.dir, "-p", "5432", "-c", "listen_addresses="))
	s.Await("SELECT true")
}

// URL connects to the first of the servers that accepts writes.
func URL(servers ...*Postgres) string {
	var hosts []string
	for _, s := range servers {
		hosts = append(hosts, s.dir)
	}
	return "user=postgres dbname=" + servers[0].database + " port=5432 target_session_attrs=read-write host=" + strings.Join(hosts, ",")
}

// Query runs statements, and returns the rows of all as text: one on each line, with spaces between the columns. It uses
// psql, so that the library's go.mod has no driver.
func (s *Postgres) Query(ctx context.Context, sql string) (string, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(s.programs, "psql"), "-XqAt", "-F", " ", "-v", "ON_ERROR_STOP=1", URL(s)+" target_session_attrs=any client_encoding=UTF8")
	var stderr strings.Builder
	cmd.Stdin = strings.NewReader(sql)
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, &stderr)
	}
	return strings.TrimSuffix(string(output), "\n"), nil
}

// Exec is Query for statements that must succeed.
func (s *Postgres) Exec(sql string) string {
	s.t.Helper()
	rows, err := s.Query(s.t.Context(), sql)
	require.NoError(s.t, err, sql)
	return rows
}

// Await waits until a query returns true.
func (s *Postgres) Await(sql string) {
	s.t.Helper()
	kafkatest.Wait(s.t, sql, func(ctx context.Context) (string, bool) {
		rows, err := s.Query(ctx, sql)
		return fmt.Sprint(rows, " ", err), rows == "t"
	})
}

// Set changes a setting of the server.
func (s *Postgres) Set(name, value string) {
	s.Exec(fmt.Sprintf("ALTER SYSTEM SET %s = '%s'", name, value))
	s.Exec("SELECT pg_reload_conf()")
	s.Await(fmt.Sprintf("SELECT current_setting('%s') = '%s'", name, value))
}

// DelayFlushes freezes the WAL writer, so that asynchronous commits stay in memory. crash kills it, after which
// the server recovers without them.
func (s *Postgres) DelayFlushes() (crash func()) {
	s.Set("synchronous_commit", "off")
	s.Set("wal_writer_delay", "10s") // so that it sleeps, and holds no lock
	s.Exec("CHECKPOINT")
	s.Await("SELECT wait_event = 'WalWriterMain' FROM pg_stat_activity WHERE backend_type = 'walwriter'")
	pid, err := strconv.Atoi(s.Exec("SELECT pid FROM pg_stat_activity WHERE backend_type = 'walwriter'"))
	require.NoError(s.t, err)
	require.NoError(s.t, syscall.Kill(pid, syscall.SIGSTOP))
	return func() {
		require.NoError(s.t, syscall.Kill(pid, syscall.SIGKILL))
		s.AwaitOutput("reinitializing")
		s.Await("SELECT true")
	}
}

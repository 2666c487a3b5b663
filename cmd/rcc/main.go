// Trust stores copied from a JDK can hold root CAs with a negative serial number.
// The setting is here because "go install ...@version" ignores one in go.mod.
//go:debug x509negativeserial=1

// Command rcc reads Kafka topics at read_committed and checks whether brokers
// implement that isolation level correctly.
//
// Data goes to stdout and everything else to stderr. See "rcc help".
package main

import (
	"context"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

func main() {
	os.Exit(realMain())
}

// duplicateSignalWindow is the period in which repeated signals are treated as
// one.
const duplicateSignalWindow = 300 * time.Millisecond

func realMain() int {
	// By default, the runtime kills the process when it writes to a closed pipe.
	// "rcc consume | head" must exit with 0 instead. Child processes would inherit signal.Ignore.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)
	ctx, stop := signal.NotifyContext(context.Background(), shutdownSignals()...)
	defer stop()
	// The first signal starts a graceful shutdown. Removing the handler then lets
	// a second signal kill the process. The removal is delayed because timeout(1)
	// and "go run" can deliver one signal twice. Further SIGHUPs are ignored: both
	// the shell and the kernel send one when the terminal closes, and cleanup
	// should still finish.
	context.AfterFunc(ctx, func() {
		time.Sleep(duplicateSignalWindow)
		signal.Ignore(syscall.SIGHUP)
		stop()
	})
	return run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr)
}

// shutdownSignals returns the signals that start a graceful shutdown. It omits
// SIGHUP under nohup(1).
func shutdownSignals() []os.Signal {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	return signals
}

// run executes one command line and returns the exit code. It uses no process
// state except the environment, so tests can call it.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	a := cli.NewApp(stdin, stdout, stderr)
	root := newCommandLine(a)
	root.SetArgs(args)
	cmd, _, _ := root.Find(args) // ExecuteContextC reports an unknown command
	err := cli.RejectSingleDash(cmd, args)
	if err == nil {
		cmd, err = root.ExecuteContextC(ctx)
	}
	a.Command = strings.TrimSuffix(cmd.CommandPath(), " help")
	return a.Exit(ctx, err)
}

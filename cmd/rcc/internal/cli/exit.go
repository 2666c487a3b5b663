package cli

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/batchdecode"
	"example.com/readcommitted/cmd/rcc/internal/clientconf"
)

// The exit codes. Scripts rely on them, and "rcc help exit-codes" lists them.
const (
	ExitOK          = 0
	ExitError       = 1
	ExitUsage       = 2
	ExitFindings    = 3
	ExitUndecided   = 4
	ExitInterrupted = 130 // 128 + SIGINT, as shells report it
)

// UsageError is an invalid command line. The command has done nothing, and
// retrying cannot succeed.
type UsageError struct {
	Err  error
	Hint string // optional advice, printed on the next line
}

func (e *UsageError) Error() string { return e.Err.Error() }
func (e *UsageError) Unwrap() error { return e.Err }

// HintError is an error with advice that is printed on the next line.
type HintError struct {
	Err  error
	Hint string
}

func (e *HintError) Error() string { return e.Err.Error() }
func (e *HintError) Unwrap() error { return e.Err }

// ExitCodeError sets the exit code without printing a message. Commands use it
// when their output already explains the result.
type ExitCodeError struct{ Code int }

func (e *ExitCodeError) Error() string { return fmt.Sprintf("exit code %d", e.Code) }

// UndecidedError is an error that prevented a command from reaching a verdict.
type UndecidedError struct{ Err error }

func (e *UndecidedError) Error() string { return e.Err.Error() }
func (e *UndecidedError) Unwrap() error { return e.Err }

// OutputError is a failed write to stdout. It distinguishes EPIPE on stdout,
// which is harmless, from EPIPE on a broker connection.
type OutputError struct{ Err error }

func (e *OutputError) Error() string { return "writing output: " + e.Err.Error() }
func (e *OutputError) Unwrap() error { return e.Err }

// IsClosedPipe reports whether err means that the reader of stdout closed the
// pipe.
func IsClosedPipe(err error) bool {
	output, ok := errors.AsType[*OutputError](err)
	return ok && errors.Is(output, syscall.EPIPE)
}

// ErrInterrupted is returned by a command that a signal stopped, after it has
// printed its partial results.
var ErrInterrupted = errors.New("interrupted")

// Exit prints err with any advice and returns the exit code.
func (a *App) Exit(ctx context.Context, err error) int {
	var usage *UsageError
	var exitCode *ExitCodeError
	var properties *clientconf.Error
	a.FlushNotes()
	switch {
	case err == nil:
		return ExitOK
	case IsClosedPipe(err):
		return ExitOK
	case errors.Is(err, ErrInterrupted), ctx.Err() != nil && errors.Is(err, context.Canceled):
		a.Infof("interrupted")
		return ExitInterrupted
	case errors.As(err, &exitCode):
		if exitCode.Code != ExitOK {
			a.printHint(a.withTimeoutHint(a.advertised.hint()))
		}
		return exitCode.Code
	case errors.As(err, &properties):
		a.printPropertyErrors(properties)
		a.printHint("see: " + a.Command + " --help")
		return ExitUsage
	case errors.As(err, &usage):
		a.PrintError(usage)
		a.printHint(usage.Hint)
		a.printHint("see: " + a.Command + " --help")
		return ExitUsage
	}
	a.PrintError(err)
	hint := a.advice(err)
	if hinted, ok := errors.AsType[*HintError](err); ok {
		a.WarnUnreachable() // it may be the cause, which the command's own hint does not name
		hint = hinted.Hint
	}
	a.recordTimeout(err)
	a.printHint(a.withTimeoutHint(hint))
	return failureCode(err)
}

// failureCode returns the exit code of a command that err stopped. A batch that cannot
// be decoded is a finding, whether it came from a broker or from a file.
func failureCode(err error) int {
	if _, ok := errors.AsType[*UndecidedError](err); ok {
		return ExitUndecided
	}
	if IsCorrupt(err) {
		return ExitFindings
	}
	return ExitError
}

// IsCorrupt reports whether err is a batch that cannot be decoded.
func IsCorrupt(err error) bool {
	return errors.Is(err, batchdecode.ErrCorrupt) || errors.Is(err, batchdecode.ErrUnsupported) || errors.Is(err, kerr.CorruptMessage)
}

// WrapRequestError names the operation that failed. It returns nil if err is nil.
func WrapRequestError(operation string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", operation, NameTimeout(UnwrapAuthError(err)))
}

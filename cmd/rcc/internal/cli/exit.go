package cli

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"example.com/readcommitted/internal/clientconf"
)

// The exit codes. Scripts rely on them, and "rcc help" lists them.
const (
	ExitOK          = 0
	ExitError       = 1
	ExitUsage       = 2
	ExitFindings    = 3
	ExitUndecided   = 4
	ExitInterrupted = 130 // 128 + SIGINT, as shells report it
)

// UsageError is an error in the command line: nothing was done, and the same
// line will fail again.
type UsageError struct {
	Err  error
	Hint string // the nearest right word, if there is one
}

func (e *UsageError) Error() string { return e.Err.Error() }
func (e *UsageError) Unwrap() error { return e.Err }

// HintError carries a line of advice below an error.
type HintError struct {
	Err  error
	Hint string
}

func (e *HintError) Error() string { return e.Err.Error() }
func (e *HintError) Unwrap() error { return e.Err }

// ExitCodeError ends a command whose output says what it found.
type ExitCodeError struct{ Code int }

func (e *ExitCodeError) Error() string { return fmt.Sprintf("verdict %d", e.Code) }

// UndecidedError is the error of a judgement that could not be made.
type UndecidedError struct{ Err error }

func (e *UndecidedError) Error() string { return e.Err.Error() }
func (e *UndecidedError) Unwrap() error { return e.Err }

// OutputError is an error of writing to stdout. Only of this one a closed pipe
// means that whoever read has enough: a broken connection to a broker gives the
// same error number.
type OutputError struct{ Err error }

func (e *OutputError) Error() string { return "output: " + e.Err.Error() }
func (e *OutputError) Unwrap() error { return e.Err }

// IsClosedPipe reports whether err only says that nobody reads stdout any more.
func IsClosedPipe(err error) bool {
	output, ok := errors.AsType[*OutputError](err)
	return ok && errors.Is(output, syscall.EPIPE)
}

// ErrInterrupted ends a command that a signal stopped, after its partial
// summary is out.
var ErrInterrupted = errors.New("interrupted")

// Exit reports err and turns it into the exit code.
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
	var hinted *HintError
	if errors.As(err, &hinted) {
		a.printHint(hinted.Hint)
	} else {
		a.printHint(a.advice(err))
	}
	if _, ok := errors.AsType[*UndecidedError](err); ok {
		return ExitUndecided
	}
	return ExitError
}

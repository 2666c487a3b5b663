//go:build !linux && !darwin

package localkafka

import (
	"context"
	"errors"
	"os"
	"syscall"
)

// These stubs only let the package compile. Start always fails, because the jar
// cache and the ports cannot be locked.

var sigTerminate, sigPause, sigContinue = os.Interrupt, os.Interrupt, os.Interrupt

var errUnsupported = errors.New("local brokers need Linux or macOS")

func newProcessGroup() *syscall.SysProcAttr { return nil }

func dieWithParent() *syscall.SysProcAttr { return nil }

func awaitStop(int) error { return errUnsupported }

func lockFile(context.Context, string) (func(), error) { return nil, errUnsupported }

func tryLockFile(string) (func(), bool) { return nil, false }

func isFree(int) bool { return false }

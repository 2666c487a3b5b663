//go:build linux || darwin

package localkafka

import (
	"context"
	"errors"
	"os"
	"syscall"
	"time"
)

const (
	sigTerminate = syscall.SIGTERM
	sigPause     = syscall.SIGSTOP
	sigContinue  = syscall.SIGCONT
)

// newProcessGroup returns attributes that shield a child from the terminal's
// Ctrl-C, so that this package controls its shutdown.
func newProcessGroup() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// lockFile creates a file if necessary and waits for an exclusive lock on it.
// The lock is released by unlock or on process exit.
func lockFile(ctx context.Context, path string) (unlock func(), err error) {
	for {
		unlock, err := flock(path)
		if !errors.Is(err, syscall.EWOULDBLOCK) {
			return unlock, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// tryLockFile is like lockFile but does not block.
func tryLockFile(path string) (unlock func(), ok bool) {
	unlock, err := flock(path)
	return unlock, err == nil
}

func flock(path string) (unlock func(), err error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o644)
	if err != nil {
		return nil, err
	}
	if err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		_ = f.Close()
		return nil, err
	}
	return func() { _ = f.Close() }, nil
}

// isFree reports whether a server could listen on a loopback port.
func isFree(port int) bool {
	// A child that is forked meanwhile would keep the socket, and so the port, until its exec.
	// Package net cannot be used under this lock, because it takes the lock itself on macOS.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		return false
	}
	err = syscall.Bind(socket, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}, Port: port})
	return errors.Join(err, syscall.Close(socket)) == nil
}

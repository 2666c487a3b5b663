//go:build !unix

package rcconsumer_test

func runCopierApp() bool { return false }

func (x *chaos) testExactlyOnce() { x.t.Skip("needs SIGSTOP") }

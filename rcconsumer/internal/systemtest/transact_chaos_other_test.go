//go:build !unix

package systemtest

func runCopierApp() bool { return false }

func (x *chaos) testExactlyOnce() { x.t.Skip("needs SIGSTOP") }

//go:build !unix

package rcworker_test

func runChild() bool { return false }

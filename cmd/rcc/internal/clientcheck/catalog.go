package clientcheck

import (
	"time"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/clientcase"
)

// Class returns a case's class in reports.
func Class(c *clientcase.Case) conformance.Class {
	if c.Focus == clientcase.SlowHandler || c.Focus == clientcase.Omission {
		return conformance.Should
	}
	return conformance.Must
}

// TypicalTime returns how long a case takes with a program that starts at once.
func TypicalTime(c *clientcase.Case) time.Duration {
	if waitsForCommit(c) {
		return newLimits(1).commit
	}
	return time.Second
}

// Consequence returns the effect on users of the faults that a case is meant to find.
func Consequence(c *clientcase.Case) string {
	switch c.Focus {
	case clientcase.Latest:
		return consequences[kindLost]
	case clientcase.FinalCommit:
		return consequences[kindLag]
	case clientcase.OpenCommit:
		return consequences[kindCommit]
	case clientcase.SlowHandler:
		return consequences[kindAhead]
	case clientcase.Omission:
		return consequences[kindLeak]
	default:
		return "the application gets aborted records or markers, misses committed ones, or stops"
	}
}

func waitsForCommit(c *clientcase.Case) bool {
	return c.Focus == clientcase.FinalCommit || c.Focus == clientcase.OpenCommit || c.Focus == clientcase.SlowHandler
}

// Package guides has only a test: it puts all code blocks of a guide into one program, and runs that.
package guides

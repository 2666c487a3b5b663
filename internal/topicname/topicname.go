// Package topicname gives a polled record's Topic string an identity.
//
// A recreated topic and a truncated log reuse offsets, and an application may hold records from before and after.
// A kgo.Record has no field for its log, and applications replace its Context. So the consumer makes one copy of the
// topic's name for each log, and in a session for each assignment, and the address of that copy tells them apart.
// A copy of a record keeps its identity. A record with another string of the same text has none.
package topicname

import (
	"strings"
	"unsafe"
)

// New returns the name with an identity of its own. It must not be empty.
func New(name string) string { return strings.Clone(name) }

// Same reports whether two names are the same copy.
func Same(a, b string) bool { return len(a) == len(b) && unsafe.StringData(a) == unsafe.StringData(b) }

// Package clientcase holds the cases of rcc check client, and Apache Kafka's responses for each.
//
// A case is a short log. It is staged once on a real broker, whose response to a Fetch at every
// offset is recorded. Nothing here models a broker, so every shape is one that Kafka sent.
package clientcase

import (
	"slices"
	"strings"
)

// Family is the first letter of the IDs.
const Family = "K"

// Case is a log, and the way in which a program reads it.
type Case struct {
	ID   string // for example "K-03"; never reused
	Name string

	Requirement string // one sentence
	Known       string // related public bug reports, or ""
	Focus       Focus  // what the case checks beyond the delivered records
	Start       int64  // the group's committed offset in partition 0; 0 means no commit
	Script      string // how the log is staged
	Split       bool   // each batch has its own segment, and so its own response
}

// Focus is a case's special check.
type Focus uint8

// The focuses.
const (
	Records     Focus = iota // nothing special
	Control                  // the log has no transactions, and shows how the program prints
	Markers                  // an output line between two records may be a marker
	Latest                   // the program starts at the end of the first phase
	FinalCommit              // the commit should pass the markers at the end of the log
	OpenCommit               // no commit may pass the LSO of the first phase
	SlowHandler              // the output is blocked, and no commit should pass it
	Omission                 // the broker omits an aborted transaction, so any fault is only a warning
)

// All returns the cases in the order of their IDs. The first is the [Control].
func All() []*Case { return slices.Clone(cases) }

// Find returns the case with a name or ID, ignoring case, or nil.
func Find(word string) *Case {
	for _, c := range cases {
		if strings.EqualFold(c.Name, word) || strings.EqualFold(c.ID, word) {
			return c
		}
	}
	return nil
}

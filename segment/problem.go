package segment

import (
	"errors"
	"fmt"
	"io/fs"
)

// Problem is an irregularity in a partition directory.
type Problem struct {
	File     string
	Position int64 // in bytes, or -1 for the whole file
	// Corrupt is false for states that a healthy broker can leave, such as a torn tail.
	Corrupt bool
	Reason  string
	Effect  string // on consumers; set for index problems and missing markers
	Repair  string // set for the known faults of Apache Kafka
	// Doubt is what the problem leaves unproved. A result is certain only if no problem
	// is corrupt or has a doubt.
	Doubt Doubt
	// Kind is set for every corrupt problem, and for the warnings of the same kinds.
	Kind ProblemKind
	// Index is set if the segment's indexes should be rebuilt.
	Index *IndexFault
	// AllReplicas is set for a missing marker that was never written, so that no replica has it.
	AllReplicas bool
}

// ProblemKind tells apart the problems that need different repairs.
type ProblemKind string

// The kinds of problems.
const (
	KindCorruptBatch   ProblemKind = "corrupt_batch"   // a .log file has an invalid batch, or has lost its end
	KindWrongIndex     ProblemKind = "wrong_index"     // a .txnindex or .index does not match the log
	KindMissingSegment ProblemKind = "missing_segment" // an index has no .log file
	KindMissingMarker  ProblemKind = "missing_marker"  // see [MissingMarker]
)

// Doubt is a set of reasons why a result may differ from what a consumer would get.
type Doubt uint8

// The doubts.
const (
	Unreadable    Doubt = 1 << iota // a file could not be read, and may be intact
	MissingData                     // batches or checkpoint entries may be lost
	NotRead                         // offsets are in unnamed files or in tiered storage
	UnknownStart                    // the log start offset is ambiguous
	UnknownLSO                      // a transaction may have begun or ended in an unread part
	MissingMarker                   // a transaction has ended without a marker in this replica; see [Transaction.MarkerProblem]
)

func unreadable(path string, position int64, err error) *Problem {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err
	}
	return &Problem{File: path, Position: position, Doubt: Unreadable, Reason: "not read: " + err.Error()}
}

// losesData reports whether a problem of a .log file made the reader skip batches.
func (p Problem) losesData() bool { return p.Corrupt || p.Doubt&Unreadable != 0 }

func (p Problem) String() string {
	text := p.File
	if p.Position >= 0 {
		text += fmt.Sprint(" at byte ", p.Position)
	}
	text += ": " + p.Reason
	if p.Effect != "" {
		text += "; effect: " + p.Effect
	}
	if p.Repair != "" {
		text += "; repair: " + p.Repair
	}
	return text
}

func (v Visitor) report(p Problem) {
	if v.Problem != nil {
		v.Problem(p)
	}
}

// FormatError means that a path does not hold Kafka log segments.
type FormatError struct {
	Path   string
	Format string // such as "a Redpanda segment"
}

func (e *FormatError) Error() string { return e.Path + " is " + e.Format + ", not a Kafka log" }

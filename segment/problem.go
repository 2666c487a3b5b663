package segment

import "fmt"

// Problem is an irregularity in a partition directory.
type Problem struct {
	File     string
	Position int64 // in bytes, or -1 for the whole file
	// Corrupt is false for states that a healthy broker can leave, such as a torn tail.
	Corrupt bool
	Reason  string
	Effect  string // on consumers; set for transaction index problems
}

func (p Problem) String() string {
	text := p.File
	if p.Position >= 0 {
		text += fmt.Sprint(" at byte ", p.Position)
	}
	if text += ": " + p.Reason; p.Effect != "" {
		text += "; effect: " + p.Effect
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

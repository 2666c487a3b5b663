package segment

import (
	"path/filepath"
	"slices"
	"strings"
)

// IndexFault describes a wrong index that harms consumers, or may do so later.
type IndexFault struct {
	// OffsetIndex is the path of the segment's .index. A broker that starts without that file
	// rebuilds all indexes of the segment. It also cuts the segment at a corrupt batch, so delete
	// the file only after [Log.Verify] has found none.
	OffsetIndex string
	// Hidden has a range for each aborted transaction that the fault hides, in the order of their
	// markers. Only [Log.Verify] lists them all.
	Hidden []HiddenRange
}

// HiddenRange holds aborted records that consumers may receive. Both offsets are inclusive, and
// records of other producers can lie between them.
type HiddenRange struct {
	ProducerID, FirstOffset, LastOffset int64
}

// newIndexFault takes the path of any file of the segment.
func newIndexFault(path string) *IndexFault {
	dir, name := filepath.Split(path)
	stem, _, _ := strings.Cut(name, ".")
	return &IndexFault{OffsetIndex: dir + stem + ".index"}
}

// Whole reports whether the log was opened as a directory, and not as single files.
func (l *Log) Whole() bool { return !l.named }

// Swapping reports whether the log has .swap files, with which a broker will replace segments
// and their indexes.
func (l *Log) Swapping() bool {
	return slices.ContainsFunc(l.segments, func(s *logSegment) bool {
		return strings.HasSuffix(s.log.path, ".swap") || strings.HasSuffix(s.index.path, ".swap")
	})
}

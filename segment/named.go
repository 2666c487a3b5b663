package segment

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// openFiles opens the named .log files.
func (l *Log) openFiles(paths []string) error {
	l.named = true
	seen := make(map[string]bool)
	inPlace := true
	for _, path := range paths {
		if seen[filepath.Base(path)] {
			continue
		}
		seen[filepath.Base(path)] = true
		s := &logSegment{log: openFile(path)}
		l.segments = append(l.segments, s)
		base, suffix, ok := parseName(filepath.Base(path))
		if s.log.err != nil {
			return s.log.err
		}
		if format := formatOfName(path); format != "" {
			return &FormatError{path, format}
		}
		if !ok {
			if base, ok = firstOffset(s.log); !ok {
				return &FormatError{path, cmp.Or(formatOfContent(s.log), "a file of unknown format")}
			}
		}
		s.base = base
		s.index = openFile(l.path(base, ".txnindex"+strings.TrimPrefix(suffix, ".log")))
		l.bases = append(l.bases, base)
		inPlace = inPlace && suffix == ".log"
	}
	slices.SortFunc(l.segments, func(a, b *logSegment) int { return cmp.Compare(a.base, b.base) })
	slices.Sort(l.bases)
	if inPlace {
		l.findUnnamed()
	} else {
		l.detached = true
	}
	return nil
}

// findUnnamed places the named segments among the others of their directory.
func (l *Log) findUnnamed() {
	entries, err := os.ReadDir(l.dir)
	if err != nil {
		l.detached = true
		l.problems = append(l.problems, *unreadable(l.dir, -1, err))
		return
	}
	hasEpochs := false
	for _, entry := range entries {
		switch base, suffix, _ := parseName(entry.Name()); suffix {
		case ".log", ".index", ".timeindex", ".txnindex":
			l.bases = append(l.bases, base)
		case ".snapshot":
			l.snapshotOffsets = append(l.snapshotOffsets, base)
		}
		hasEpochs = hasEpochs || entry.Name() == "leader-epoch-checkpoint"
	}
	slices.Sort(l.bases)
	l.bases = slices.Compact(l.bases)
	l.detached = l.Partition < 0 && len(l.bases) == 1 && !hasEpochs
	for i, s := range l.segments {
		at, _ := slices.BinarySearch(l.bases, s.base)
		at++
		if at < len(l.bases) && (i+1 == len(l.segments) || l.bases[at] < l.segments[i+1].base) {
			s.unnamedNext = l.bases[at]
		}
	}
}

// Continues reports whether the directory has segments after the named files.
func (l *Log) Continues() bool { return l.segments[len(l.segments)-1].unnamedNext > 0 }

// segmentAt returns a segment of the directory, and opens it if it was not named.
func (l *Log) segmentAt(base int64) (_ *logSegment, release func()) {
	if i, ok := slices.BinarySearchFunc(l.segments, base, func(s *logSegment, base int64) int { return cmp.Compare(s.base, base) }); ok {
		return l.segments[i], func() {}
	}
	s := &logSegment{base: base, log: openFile(l.path(base, ".log"))}
	return s, s.close
}

// replayUnnamed derives the snapshot at the first named segment from the segments
// before it. It returns nil if they leave any doubt.
func (l *Log) replayUnnamed(ctx context.Context) snapshot {
	var paths []string
	for _, base := range l.bases[:slices.Index(l.bases, l.BaseOffset())] {
		paths = append(paths, l.path(base, ".log"))
	}
	earlier, err := Open(paths...)
	if err != nil {
		return nil
	}
	defer earlier.Close()
	earlier.CleanedOffset = l.CleanedOffset
	earlier.SetStartOffset(0)
	open := make(snapshot)
	complete := true
	replay := earlier.newScan(Visitor{Problem: func(p Problem) { complete = complete && !p.Corrupt && p.Doubt == 0 }})
	if replay.readSegments(ctx) != nil || !complete {
		return nil
	}
	for id, t := range replay.classifier.open {
		open[id] = openProducer{t.ProducerEpoch, t.FirstOffset}
	}
	return open
}

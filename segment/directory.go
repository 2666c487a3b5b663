package segment

import (
	"errors"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// maxListings limits the attempts to open a directory that keeps changing.
const maxListings = 5

// openDirectory repeats until no file was renamed meanwhile, so that each log is
// paired with its own index.
func (l *Log) openDirectory() error {
	entries, err := os.ReadDir(l.dir)
	for range maxListings {
		if err != nil {
			return err
		}
		l.Close()
		l.segments = nil
		l.bases = nil
		l.snapshotOffsets = nil
		l.deleted = nil
		l.missing = nil
		l.problems = nil
		if err := l.openEntries(entries); err != nil {
			return err
		}
		before := entries
		entries, err = os.ReadDir(l.dir)
		if slices.EqualFunc(before, entries, func(a, b os.DirEntry) bool { return a.Name() == b.Name() }) {
			break
		}
	}
	if len(l.segments) == 0 {
		return formatOfDirectory(l.dir, entries)
	}
	return nil
}

// openEntries selects the segments that a restarting broker would load. A .swap
// segment is a finished cleaning and replaces the segments that it covers, unless a
// .cleaned file at or below it shows that the cleaning was incomplete.
//
// Source: LogLoader.
func (l *Log) openEntries(entries []os.DirEntry) error {
	suffixes, firstCleaned := l.groupByBase(entries)
	var replacedTo int64
	for _, base := range slices.Sorted(maps.Keys(suffixes)) {
		has := func(suffix string) bool { return slices.Contains(suffixes[base], suffix) }
		if has(".snapshot") {
			l.snapshotOffsets = append(l.snapshotOffsets, base)
		}
		if has(".log.deleted") {
			l.deleted = append(l.deleted, base)
		}
		log, index := ".log", ".txnindex"
		switch {
		case has(".log.swap") && base < firstCleaned:
			log = ".log.swap"
			if has(".log") || has(".txnindex.swap") {
				index = ".txnindex.swap"
			}
		case base < replacedTo:
			continue
		case !has(".log"):
			hasIndex := has(".index") || has(".timeindex") || has(".txnindex")
			if !has(".log.deleted") && hasIndex {
				l.missing = append(l.missing, base)
				l.problems = append(l.problems, Problem{File: l.path(base, log), Position: -1, Corrupt: true, Kind: KindMissingSegment, Reason: "missing, although its index exists"})
			}
			continue
		case !has(index) && has(".txnindex.swap") && base < firstCleaned: // the log was renamed first
			index = ".txnindex.swap"
		}
		s := &logSegment{base: base, log: openFile(l.path(base, log)), index: openFile(l.path(base, index))}
		l.segments = append(l.segments, s)
		l.bases = append(l.bases, base)
		if err := errors.Join(s.log.err, s.index.err); errors.Is(err, syscall.EMFILE) {
			return err
		}
		if log != ".log" {
			replacedTo, _ = s.survey()
			l.problems = append(l.problems, Problem{File: s.log.path, Position: -1, Reason: "an interrupted cleaning; read instead of the segments that it replaces"})
		}
	}
	return nil
}

func (l *Log) groupByBase(entries []os.DirEntry) (suffixes map[int64][]string, firstCleaned int64) {
	suffixes = make(map[int64][]string)
	firstCleaned = math.MaxInt64
	for _, entry := range entries {
		base, suffix, ok := parseName(entry.Name())
		if ok {
			suffixes[base] = append(suffixes[base], suffix)
		}
		switch {
		case strings.HasSuffix(suffix, ".cleaned"):
			firstCleaned = min(firstCleaned, base)
		case strings.Contains(entry.Name(), ".log") && !slices.Contains([]string{".log", ".log.swap", ".log.deleted"}, suffix):
			l.problems = append(l.problems, Problem{File: filepath.Join(l.dir, entry.Name()), Position: -1, Reason: "ignored: not the name of a segment"})
		}
	}
	return suffixes, firstCleaned
}

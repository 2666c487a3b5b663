package segment

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Log is the segments of one partition, as they were when it was opened. It keeps
// the files open, so a broker can delete or replace them meanwhile. The fields may
// be changed before a scan.
type Log struct {
	// Topic and Partition come from the directory's name. If it is not
	// TOPIC-PARTITION, Topic is the whole name and Partition is -1.
	Topic     string
	Partition int32
	// StartOffset is the log start offset, from the checkpoint files. Records below
	// it were deleted, but stay on disk as long as their segment.
	StartOffset int64
	// CleanedOffset is the end of the compacted part, from the cleaner's checkpoint.
	// Gaps between segments up to it are not taken for missing segments.
	CleanedOffset int64

	dir      string
	segments []*logSegment
	missing  []int64   // base offsets of indexes without a log
	problems []Problem // found while opening
}

// logSegment is a .log file and its transaction index.
type logSegment struct {
	base       int64
	log, index file
}

// file is an open file, or the reason why it is not.
type file struct {
	path     string
	f        *os.File
	size     int64
	modified time.Time
	err      error
}

func openFile(path string) (f file) {
	f.path = path
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() { // opening a pipe would block
		err = &fs.PathError{Op: "open", Path: path, Err: errors.New("not a regular file")}
	}
	if err == nil {
		f.f, err = os.Open(path)
	}
	if err == nil {
		info, err = f.f.Stat()
	}
	if f.err = err; err == nil {
		f.size, f.modified = info.Size(), info.ModTime()
	}
	return f
}

func (f file) close() { _ = f.f.Close() } // it is read-only, or nil

// Open opens one partition directory, or .log files of one directory. The error is a
// [*FormatError] if they hold something else.
func Open(paths ...string) (*Log, error) {
	if len(paths) == 0 {
		return nil, errors.New("no path given")
	}
	l := &Log{dir: paths[0]}
	info, err := os.Stat(l.dir)
	switch {
	case err != nil:
	case info.IsDir() && len(paths) == 1:
		err = l.openDirectory()
	default:
		l.dir = filepath.Dir(paths[0])
		err = l.openFiles(paths)
	}
	if err == nil {
		err = l.checkFormat()
	}
	if err != nil {
		l.Close()
		return nil, err
	}
	l.readCheckpoints()
	return l, nil
}

// Close closes the files.
func (l *Log) Close() {
	for _, s := range l.segments {
		s.close()
	}
}

func (s *logSegment) close() {
	s.log.close()
	s.index.close()
}

// Size returns the number and total size of the .log files.
func (l *Log) Size() (segments int, bytes int64) {
	for _, s := range l.segments {
		bytes += s.log.size
	}
	return len(l.segments), bytes
}

// BaseOffset returns the base offset of the first segment.
func (l *Log) BaseOffset() int64 { return l.segments[0].base }

// limit returns the offset at which segment i must end.
func (l *Log) limit(i int) int64 {
	if i+1 < len(l.segments) {
		return l.segments[i+1].base
	}
	const span = 1 << 32 // an offset index holds 32-bit relative offsets
	return min(l.segments[i].base, math.MaxInt64-span) + span
}

var segmentName = regexp.MustCompile(`^(\d{20})(\..+)$`)

// parseName splits a name such as 00000000000000000042.log.swap.
func parseName(name string) (base int64, suffix string, ok bool) {
	m := segmentName.FindStringSubmatch(name)
	if m == nil {
		return 0, "", false
	}
	base, err := strconv.ParseInt(m[1], 10, 64)
	return base, m[2], err == nil
}

func (l *Log) path(base int64, suffix string) string {
	return filepath.Join(l.dir, fmt.Sprintf("%020d%s", base, suffix))
}

func (l *Log) openFiles(paths []string) error {
	seen := make(map[string]bool)
	for _, path := range paths {
		if seen[filepath.Base(path)] {
			continue
		}
		seen[filepath.Base(path)] = true
		s := &logSegment{log: openFile(path)}
		if l.segments = append(l.segments, s); s.log.err != nil {
			return s.log.err
		}
		base, suffix, ok := parseName(filepath.Base(path))
		if format := formatOfName(path); format != "" {
			return &FormatError{path, format}
		}
		if !ok {
			if base, ok = firstOffset(s.log); !ok {
				return &FormatError{path, cmp.Or(formatOfContent(s.log), "a file of unknown format")}
			}
		}
		s.base, s.index = base, openFile(l.path(base, ".txnindex"+strings.TrimPrefix(suffix, ".log")))
	}
	slices.SortFunc(l.segments, func(a, b *logSegment) int { return cmp.Compare(a.base, b.base) })
	return nil
}

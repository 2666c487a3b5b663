package segment

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"sort"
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
	// it were deleted, but stay on disk as long as their segment. See also
	// [Log.StartBounds] and [Log.SetStartOffset].
	StartOffset int64
	// CleanedOffset is the end of the compacted part, from the cleaner's checkpoint.
	// Gaps between segments up to it are not taken for missing segments.
	CleanedOffset int64

	dir             string
	segments        []*logSegment
	named           bool    // the segments were named one by one
	detached        bool    // nothing shows their place in a partition
	bases           []int64 // of the directory's segments, named or not
	snapshotOffsets []int64 // of the directory's snapshots, in order
	deleted         []int64 // base offsets of the .log.deleted files, which a broker keeps for a minute
	start           logStart
	reached         milestone
	hasCleaner      bool // the cleaner's checkpoint is readable

	missing  []int64   // base offsets of indexes without a log
	problems []Problem // found while opening
}

// logSegment is a .log file and its transaction index.
type logSegment struct {
	base       int64
	log, index file
	// unnamedNext is the base offset of the directory's next segment if that was not
	// named, or 0.
	unnamedNext int64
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
	f.err = err
	if err == nil {
		f.size = info.Size()
		f.modified = info.ModTime()
	}
	return f
}

// maxSideFileBytes limits a transaction index, snapshot or checkpoint. A segment has at most
// 2 GiB, and an index entry is less than half the size of its abort marker.
const maxSideFileBytes = 1 << 30

// limited returns f, with an error if it exceeds maxSideFileBytes.
func (f file) limited() file {
	if f.size > maxSideFileBytes {
		f.err = fmt.Errorf("larger than %d GiB", maxSideFileBytes>>30)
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
	if err != nil {
		return nil, err
	}
	whole := info.IsDir() && len(paths) == 1
	if !whole {
		l.dir = filepath.Dir(paths[0])
	}
	checkpoints := l.identify()
	if whole {
		err = l.openDirectory()
	} else {
		err = l.openFiles(paths)
	}
	if err == nil {
		err = l.checkFormat()
	}
	if err != nil {
		l.Close()
		return nil, err
	}
	l.apply(checkpoints)
	if !whole && strings.HasSuffix(paths[0], ".checkpoint") { // a KRaft snapshot has offsets of its own
		l.SetStartOffset(l.BaseOffset())
	}
	return l, nil
}

func (l *Log) apply(c brokerCheckpoints) {
	l.CleanedOffset = c.cleaner.offset
	l.hasCleaner = c.cleaner.exists && c.cleaner.problem == nil
	l.reached = l.findMilestone(c.start, c.recoveryPoint, c.highWatermark)
	for _, p := range []*Problem{c.cleaner.problem, c.recoveryPoint.problem, c.highWatermark.problem} {
		if p != nil {
			l.problems = append(l.problems, *p)
		}
	}
	l.findStart(c.start)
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

// Dir returns the directory of the files, as it was given to [Open].
func (l *Log) Dir() string { return l.dir }

// BaseOffset returns the base offset of the first segment.
func (l *Log) BaseOffset() int64 { return l.segments[0].base }

// segmentOf returns the index of the segment for an offset, or -1 below the first.
func (l *Log) segmentOf(offset int64) int {
	return sort.Search(len(l.segments), func(i int) bool { return l.segments[i].base > offset }) - 1
}

// limit returns the offset at which segment i must end.
func (l *Log) limit(i int) int64 {
	if next := l.segments[i].unnamedNext; next > 0 {
		return next
	}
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

package segment

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"sort"
	"strconv"
	"strings"
	"time"
)

// partitionName also matches the directories of deleted, moving and stray replicas.
var partitionName = regexp.MustCompile(`^([\w.-]+?)-(\d{1,9})(\.[0-9a-f]+-(?:delete|future|stray))?$`)

// readCheckpoints sets the log's exported fields.
func (l *Log) readCheckpoints() {
	dir, _ := filepath.Abs(l.dir)
	if target, err := filepath.EvalSymlinks(dir); err == nil && partitionName.MatchString(filepath.Base(target)) {
		dir = target
	}
	l.Topic, l.Partition, l.StartOffset = filepath.Base(dir), -1, l.BaseOffset()
	var start checkpointEntry
	if m := partitionName.FindStringSubmatch(l.Topic); m != nil {
		partition, _ := strconv.ParseInt(m[2], 10, 32) // at most nine digits
		if l.Topic, l.Partition = m[1], int32(partition); m[3] == "" {
			key := m[1] + " " + m[2] + " "
			start = l.checkpoint(filepath.Join(dir, "..", "log-start-offset-checkpoint"), key)
			l.CleanedOffset = l.checkpoint(filepath.Join(dir, "..", "cleaner-offset-checkpoint"), key).offset
		}
	}
	l.StartOffset = max(l.StartOffset, start.offset)
	l.applyFirstEpoch(start.written)
}

// applyFirstEpoch raises the log start offset to the first leader epoch. A broker
// trims the epochs immediately, but checkpoints that offset only once a minute. A
// recreated epoch file also starts late, so the entry must cut into its own epoch.
func (l *Log) applyFirstEpoch(startWritten time.Time) {
	path := filepath.Join(l.dir, "leader-epoch-checkpoint")
	switch first := l.checkpoint(path, ""); {
	case first.offset <= l.StartOffset, startWritten.Sub(first.written) > time.Minute:
	case first.name == strconv.Itoa(int(l.epochBefore(first.offset))):
		l.StartOffset = first.offset
	default:
		l.problems = append(l.problems, Problem{
			File: path, Position: -1, Reason: fmt.Sprintf("starts at offset %d; earlier records are included, but may be deleted", first.offset),
		})
	}
}

// epochBefore returns the leader epoch of the last batch that starts below offset, or -1.
func (l *Log) epochBefore(offset int64) int32 {
	i := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].base >= offset }) - 1
	epoch, r := int32(-1), newBatchReader(l.segments[i].log, l.segments[i].base, l.limit(i), nil)
	for b, _ := r.read(); b != nil && b.FirstOffset < offset; b, _ = r.read() {
		epoch = b.PartitionLeaderEpoch()
	}
	return epoch
}

type checkpointEntry struct {
	name    string // a topic or a leader epoch
	offset  int64
	written time.Time // zero without the file
}

// checkpoint returns offset 0 if the file or the entry is absent.
func (l *Log) checkpoint(path, key string) (e checkpointEntry) {
	f := openFile(path)
	defer f.close()
	err := f.err
	if err == nil {
		e, err = parseCheckpoint(f.f, key)
		e.written = f.modified
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.problems = append(l.problems, Problem{File: path, Position: -1, Reason: "ignored: " + err.Error()})
	}
	return e
}

// parseCheckpoint returns the first entry that starts with key. The entries
// follow a version line and a count line.
func parseCheckpoint(r io.Reader, key string) (none checkpointEntry, _ error) {
	lines := bufio.NewScanner(r)
	for seen := 0; lines.Scan(); {
		fields := strings.Fields(strings.TrimPrefix(lines.Text(), "\ufeff"))
		if len(fields) == 0 {
			continue
		}
		line := strings.Join(fields, " ")
		if seen++; seen == 1 && line != "0" {
			return none, errors.New("not a UTF-8 checkpoint file of version 0")
		}
		if seen > 2 && strings.HasPrefix(line, key) {
			offset, err := strconv.ParseUint(fields[len(fields)-1], 10, 63)
			if err != nil || len(fields) < 2 {
				return none, fmt.Errorf("invalid entry %.80q", line)
			}
			return checkpointEntry{name: fields[0], offset: int64(offset)}, nil
		}
	}
	return none, lines.Err()
}

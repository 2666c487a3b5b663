package segment

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
)

// partitionName also matches the directories of deleted, moving and stray replicas.
var partitionName = regexp.MustCompile(`^([\w.-]+?)-(\d{1,9})(\.[0-9a-f]+-(?:delete|future|stray))?$`)

// readCheckpoints sets the log's exported fields. A broker writes the log start
// offset to the parent directory once a minute, but trims the leader epochs to it
// immediately.
func (l *Log) readCheckpoints() {
	dir, err := filepath.Abs(l.dir)
	if err != nil {
		dir = l.dir
	}
	l.Topic, l.Partition, l.StartOffset = filepath.Base(dir), -1, l.BaseOffset()
	if epochStart := l.checkpoint(filepath.Join(l.dir, "leader-epoch-checkpoint"), ""); epochStart > l.StartOffset && l.hasLeaderEpochs() {
		l.StartOffset = epochStart
	}
	m := partitionName.FindStringSubmatch(l.Topic)
	if m == nil {
		return
	}
	partition, _ := strconv.ParseInt(m[2], 10, 32) // at most nine digits
	if l.Topic, l.Partition = m[1], int32(partition); m[3] == "" {
		key := m[1] + " " + m[2] + " "
		l.StartOffset = max(l.StartOffset, l.checkpoint(filepath.Join(dir, "..", "log-start-offset-checkpoint"), key))
		l.CleanedOffset = l.checkpoint(filepath.Join(dir, "..", "cleaner-offset-checkpoint"), key)
	}
}

// hasLeaderEpochs is false if the log starts in a format that predates them.
func (l *Log) hasLeaderEpochs() bool {
	b, _ := newBatchReader(l.segments[0].log, l.BaseOffset(), l.limit(0), nil).read()
	return b == nil || b.Magic() == 2
}

// checkpoint returns 0 if the file or the entry is absent.
func (l *Log) checkpoint(path, key string) (offset int64) {
	f := openFile(path)
	defer f.close()
	err := f.err
	if err == nil {
		offset, err = parseCheckpoint(f.f, key)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		l.problems = append(l.problems, Problem{File: path, Position: -1, Reason: "ignored: " + err.Error()})
	}
	return offset
}

// parseCheckpoint returns the offset at the end of the first entry that starts with
// key. The entries follow a version line and a count line.
func parseCheckpoint(r io.Reader, key string) (int64, error) {
	lines := bufio.NewScanner(r)
	for seen := 0; lines.Scan(); {
		fields := strings.Fields(strings.TrimPrefix(lines.Text(), "\ufeff"))
		if len(fields) == 0 {
			continue
		}
		line := strings.Join(fields, " ")
		if seen++; seen == 1 && line != "0" {
			return 0, errors.New("not a UTF-8 checkpoint file of version 0")
		}
		if seen > 2 && strings.HasPrefix(line, key) {
			offset, err := strconv.ParseUint(fields[len(fields)-1], 10, 63)
			if err != nil || len(fields) < 2 {
				return 0, fmt.Errorf("invalid entry %.80q", line)
			}
			return int64(offset), nil
		}
	}
	return 0, lines.Err()
}

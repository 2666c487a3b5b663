package segment

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// checkpoint is what a checkpoint file says about a partition.
type checkpoint struct {
	checkpointEntry
	path    string
	exists  bool
	valid   bool // it has a header and all its entries
	written time.Time
	problem *Problem // why it is ignored
}

type checkpointEntry struct {
	name    string // a topic or a leader epoch; empty without an entry
	offset  int64
	entries int // in the whole file
}

// brokerCheckpoints are the checkpoints of the log directory that holds a partition.
type brokerCheckpoints struct{ start, cleaner, recoveryPoint, highWatermark checkpoint }

// readBrokerCheckpoints must precede the opening of the segments, so that a running
// broker's checkpoints are not ahead of them.
func readBrokerCheckpoints(logDir string, name DirectoryName) brokerCheckpoints {
	read := func(file string) checkpoint {
		return readCheckpoint(filepath.Join(logDir, file), fmt.Sprint(name.Topic, " ", name.Partition, " "))
	}
	return brokerCheckpoints{
		start: read("log-start-offset-checkpoint"), cleaner: read("cleaner-offset-checkpoint"),
		recoveryPoint: read("recovery-point-offset-checkpoint"), highWatermark: read("replication-offset-checkpoint"),
	}
}

// readCheckpoint returns offset 0 if the file or the entry is absent.
func readCheckpoint(path, key string) checkpoint {
	f := openFile(path).limited()
	defer f.close()
	c := checkpoint{path: path, exists: !errors.Is(f.err, fs.ErrNotExist), written: f.modified}
	switch {
	case !c.exists:
	case f.err != nil:
		c.problem = unreadable(path, -1, f.err)
	case f.size > 0: // a broker creates it empty
		var err error
		if c.checkpointEntry, err = parseCheckpoint(f.f, key); err != nil {
			c.problem = &Problem{File: path, Position: -1, Reason: "ignored: " + err.Error()}
		}
		c.valid = err == nil
	}
	return c
}

// parseCheckpoint returns the first entry that starts with key. The entries
// follow a version line and a count line.
func parseCheckpoint(r io.Reader, key string) (none checkpointEntry, _ error) {
	lines := bufio.NewScanner(r)
	e := none
	seen := 0
	count := ""
	lines.Split(scanWholeLines)
	for words := bytes.Fields([]byte(key)); lines.Scan(); {
		line := bytes.TrimSpace(bytes.TrimPrefix(lines.Bytes(), []byte("\ufeff")))
		if len(line) == 0 {
			continue
		}
		seen++
		switch {
		case seen == 1 && string(line) != "0":
			return none, errors.New("not a UTF-8 checkpoint file of version 0")
		case seen == 2:
			count = string(line)
		case seen > 2 && e.name == "" && mayStartWith(line, words):
			if fields := strings.Fields(string(line)); strings.HasPrefix(strings.Join(fields, " "), key) {
				offset, err := strconv.ParseUint(fields[len(fields)-1], 10, 63)
				if err != nil || len(fields) < 2 {
					return none, fmt.Errorf("invalid entry %.80q", line)
				}
				e.name = fields[0]
				e.offset = int64(offset)
			}
		}
	}
	if err := lines.Err(); err != nil {
		return none, err
	}
	e.entries = max(0, seen-2)
	if count != strconv.Itoa(e.entries) {
		return none, fmt.Errorf("the entry count is %.20q instead of %d", count, e.entries)
	}
	return e, nil
}

// mayStartWith rejects most lines without allocating, because each partition of a
// broker reads the entries of all others.
func mayStartWith(line []byte, words [][]byte) bool {
	for _, word := range words {
		rest, ok := bytes.CutPrefix(line, word)
		if !ok {
			return false
		}
		line = bytes.TrimSpace(rest)
	}
	return true
}

// scanWholeLines rejects a last line without its end, whose offset may lack digits.
func scanWholeLines(data []byte, atEOF bool) (advance int, line []byte, err error) {
	if atEOF && !bytes.Contains(data, []byte("\n")) && len(bytes.TrimSpace(data)) > 0 {
		return 0, nil, errors.New("the last line is incomplete")
	}
	return bufio.ScanLines(data, atEOF)
}

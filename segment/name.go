package segment

import (
	"path/filepath"
	"regexp"
	"strconv"
)

// DirectoryName is the parsed name of a partition directory.
type DirectoryName struct {
	Topic     string
	Partition int32
	// Suffix is "delete", "future" or "stray" for a replica that the broker does not serve.
	Suffix string
}

var directoryName = regexp.MustCompile(`^([\w.-]+?)-(\d{1,9})(?:\.[0-9a-f]+-(delete|future|stray))?$`)

// ParseDirectoryName parses a name such as orders-0 or orders-0.1f3a-delete.
func ParseDirectoryName(name string) (_ DirectoryName, ok bool) {
	m := directoryName.FindStringSubmatch(name)
	if m == nil {
		return DirectoryName{Topic: name, Partition: -1}, false
	}
	partition, _ := strconv.ParseInt(m[2], 10, 32) // at most nine digits
	return DirectoryName{Topic: m[1], Partition: int32(partition), Suffix: m[3]}, true
}

// identify sets the topic and partition, and reads the broker's checkpoints for them.
func (l *Log) identify() brokerCheckpoints {
	dir, _ := filepath.Abs(l.dir)
	if target, err := filepath.EvalSymlinks(dir); err == nil && directoryName.MatchString(filepath.Base(target)) {
		dir = target
	}
	name, ok := ParseDirectoryName(filepath.Base(dir))
	l.Topic = name.Topic
	l.Partition = name.Partition
	if !ok || name.Suffix != "" || name.Topic == "__cluster_metadata" { // the checkpoints omit these
		return brokerCheckpoints{}
	}
	return readBrokerCheckpoints(filepath.Dir(dir), name)
}

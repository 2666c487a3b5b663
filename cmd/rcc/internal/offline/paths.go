package offline

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"example.com/readcommitted/segment"
)

var (
	// brokerFile matches what a broker keeps beside its partition directories.
	brokerFile = regexp.MustCompile(`^(meta\.properties|bootstrap\.checkpoint|[a-z-]+-offset-checkpoint|\.lock|\.kafka_\w+|remote-log-index-cache|lost\+found)(\.tmp)?$`)
	// companionFile matches what a broker keeps beside the .log files of a partition.
	companionFile = regexp.MustCompile(`^(\d{20}(\.(index|timeindex|txnindex|snapshot)|-\d{10}\.checkpoint|\.\w+\.(deleted|cleaned))|leader-epoch-checkpoint|partition\.metadata|quorum-state)$`)
)

// input is the paths of one log.
type input struct {
	paths  []string
	listed bool // it was found in a log directory, not named
}

// inputs resolves the arguments. A broker's log directory stands for its partitions,
// whether it is given as DATA or as DATA/*. The .log files of one directory are joined,
// because a transaction can span them.
func (s *session) inputs(args []string, j job) (inputs []input) {
	withLogs := make(map[string]bool)
	withBrokerFiles := make(map[string]bool)
	withPartitions := make(map[string]bool)
	for _, path := range args {
		parent := parentOf(path)
		withLogs[parent] = withLogs[parent] || isLog(path)
		withBrokerFiles[parent] = withBrokerFiles[parent] || brokerFile.MatchString(filepath.Base(path))
		withPartitions[parent] = withPartitions[parent] || isPartition(path)
	}
	byDirectory := make(map[string]int)
	for _, path := range args {
		parent := parentOf(path)
		_, err := os.Lstat(path)
		wantedIndex := j.index != nil && isIndex(path)
		switch entries := logDirectoryEntries(path); {
		case entries != nil:
			inputs = append(inputs, s.partitionsAmong(entries, j)...)
		case err == nil && withBrokerFiles[parent] && withPartitions[parent]:
			inputs = append(inputs, s.partitionsAmong([]string{path}, j)...)
		case err == nil && withLogs[parent] && companionFile.MatchString(filepath.Base(path)) && !wantedIndex:
		case isLog(path):
			if _, ok := byDirectory[parent]; !ok {
				byDirectory[parent] = len(inputs)
				inputs = append(inputs, input{})
			}
			in := &inputs[byDirectory[parent]]
			in.paths = append(in.paths, path)
		default:
			inputs = append(inputs, input{paths: []string{path}})
		}
	}
	return inputs
}

// partitionsAmong selects from the entries of a log directory, and names what it skips.
func (s *session) partitionsAmong(paths []string, j job) (inputs []input) {
	for _, path := range paths {
		switch name, _ := segment.ParseDirectoryName(filepath.Base(path)); {
		case brokerFile.MatchString(filepath.Base(path)):
		case !isPartition(path) && !hasSegments(path):
			s.Warnf("skipping %s: not a partition directory", path)
		case name.Suffix == "delete", name.Suffix != "" && !j.allReplicas:
			s.Warnf("skipping %s: the broker does not serve a -%s directory; name it alone to read it", path, name.Suffix)
		default:
			inputs = append(inputs, input{paths: []string{path}, listed: true})
		}
	}
	return inputs
}

// logDirectoryEntries returns nil unless dir is a broker's log directory, or another
// parent of partition directories.
func logDirectoryEntries(dir string) (paths []string) {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() || hasSegments(dir) {
		return nil
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil // opening it reports the error
	}
	for _, entry := range entries {
		paths = append(paths, filepath.Join(dir, entry.Name()))
	}
	if !slices.ContainsFunc(paths, isPartition) {
		return nil
	}
	return paths
}

// isPartition includes an entry that cannot be examined, so that it is reported.
func isPartition(path string) bool {
	if _, ok := segment.ParseDirectoryName(filepath.Base(path)); !ok {
		return false
	}
	info, err := os.Stat(path)
	return err != nil || info.IsDir()
}

var segmentFile = regexp.MustCompile(`^\d{20}\.log`)

func hasSegments(dir string) bool {
	if info, err := os.Stat(dir); err != nil || !info.IsDir() { // opening a pipe would block
		return false
	}
	entries, _ := os.ReadDir(dir)
	return slices.ContainsFunc(entries, func(e os.DirEntry) bool { return segmentFile.MatchString(e.Name()) })
}

func isLog(path string) bool {
	info, err := os.Stat(path)
	return err == nil && !info.IsDir() && strings.HasSuffix(path, ".log")
}

func isIndex(path string) bool { return strings.HasSuffix(path, ".txnindex") }

func parentOf(path string) string {
	abs, _ := filepath.Abs(path)
	return filepath.Dir(abs)
}

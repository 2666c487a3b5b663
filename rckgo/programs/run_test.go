package programs

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// output is the parsed result of one program run.
type output struct {
	// records holds the "topic partition offset key value ..." lines in print
	// order, keyed by "topic/partition".
	records map[string][]string

	// notes holds the sorted lines that start with "#". They must be equal in both
	// variants.
	notes []string

	// diagnostics holds the lines that start with "~". They are logged but not
	// compared.
	diagnostics []string

	// written holds the records of the output topic.
	written []string
}

// run runs a program to completion and returns its output.
func run(t testing.TB, binary string, args ...string) output {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), binary, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	err := cmd.Run()
	require.NoError(t, err, "%s: %s", cmd, stderr.String())
	return parse(stdout.String())
}

func parse(text string) output {
	o := output{records: map[string][]string{}}
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		switch {
		case strings.HasPrefix(line, "#"):
			o.notes = append(o.notes, line)
		case strings.HasPrefix(line, "~"):
			o.diagnostics = append(o.diagnostics, line)
		default:
			fields := strings.SplitN(line, " ", 3)
			key := strings.Join(fields[:min(len(fields), 2)], "/")
			o.records[key] = append(o.records[key], line)
		}
	}
	slices.Sort(o.notes)
	return o
}

// count returns the number of printed records.
func (o output) count() (n int) {
	for _, lines := range o.records {
		n += len(lines)
	}
	return n
}

// deduplicated returns the record lines in print order, without duplicates or
// program-specific extra fields.
func (o output) deduplicated() map[string][]string {
	records := map[string][]string{}
	for key, lines := range o.records {
		seen := map[string]bool{}
		for _, line := range lines {
			line = strings.Join(strings.SplitN(line, " ", 6)[:5], " ")
			if !seen[line] {
				seen[line] = true
				records[key] = append(records[key], line)
			}
		}
	}
	return records
}

// readOutputTopic returns the committed records of a topic, sorted and without
// offsets. The topic must not end with an aborted transaction, which a consumer
// would not see.
func readOutputTopic(t testing.TB, cluster *kafkatest.Cluster, topic string) (records []string) {
	t.Helper()
	left := map[int32]int64{} // end offsets not yet reached
	// The last commit marker may still be in flight when the program exits.
	for partition, end := range cluster.WaitEndOffsets(t, topic, partitionCount) {
		if end > 0 {
			left[partition] = end
		}
	}
	client := cluster.Client(t, kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	ctx, cancel := context.WithTimeout(t.Context(), kafkatest.Timeout)
	defer cancel()
	for len(left) > 0 {
		fetches := client.PollFetches(ctx)
		require.NoError(t, fetches.Err(), "%s: end offsets not reached: %v", topic, left)
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset+1 >= left[r.Partition] {
				delete(left, r.Partition)
			}
			if !r.Attrs.IsControl() {
				records = append(records, fmt.Sprintf("%d %s %s", r.Partition, r.Key, r.Value))
			}
		})
	}
	slices.Sort(records)
	return records
}

//go:build unix

package systemtest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// verifyOutput requires each committed input in the output once and in order, unless
// a transaction without output consumed it.
func (p *pipeline) verifyOutput(input map[int32]*kafkatest.PartitionLog) {
	copied, visible := map[int32][]kafkatest.Entry{}, map[string]int{}
	for _, line := range p.consumeOutput() {
		var partition int32
		var txn string
		var e kafkatest.Entry
		_, err := fmt.Sscanf(line, "Partition:%d %s %d %d/%d/%d", &partition, &txn, &e.Offset, &e.Writer, &e.Txn, &e.Index)
		require.NoError(p.t, err, line)
		copied[partition] = append(copied[partition], e)
		visible[txn]++
	}
	v, written := deliveryResult{describe: func(int32, int64) string { return "to the input" }}, 0
	for partition, log := range input {
		v.check(partition, p.withoutSkipped(partition, log.Records, copied[partition]), false, []assignmentRun{{member: "the output", got: copied[partition]}})
		written += len(log.Records)
	}
	p.t.Logf(`
Apache Kafka %s, seed %d, %v, %d copier processes
%s
  input       %d records, including aborted ones
  output      %d records: %d leaks, %d losses, %d out of order, %d duplicates
  results     %v`,
		p.local().Version(), p.seed, time.Since(p.began).Truncate(time.Second), len(p.started), p.faultCounts(),
		written, v.delivered, v.leaks, v.losses, v.reorders, v.duplicates, p.verifyReports(visible))
	require.Empty(p.t, strings.Join(v.lines, "\n"))
}

// withoutSkipped removes the input that committed transactions consumed without output.
// One with an unknown outcome accounts for the records that no other does.
func (p *pipeline) withoutSkipped(partition int32, input []kafkatest.LogRecord, output []kafkatest.Entry) []kafkatest.LogRecord {
	skipped, maybe := map[int64]bool{}, map[int64]bool{}
	for _, c := range p.started {
		for _, r := range c.reports {
			for _, offset := range r.Skipped[partition] {
				if r.Committed && skipped[offset] {
					p.errorf("partition %d offset %d was consumed again by transaction %s", partition, offset, r.Name)
				}
				skipped[offset] = skipped[offset] || r.Committed
				maybe[offset] = maybe[offset] || r.Unknown
			}
		}
	}
	for _, e := range output {
		delete(maybe, e.Offset)
		if skipped[e.Offset] {
			p.errorf("partition %d offset %d was both copied and consumed without output", partition, e.Offset)
		}
	}
	return slices.DeleteFunc(slices.Clone(input), func(r kafkatest.LogRecord) bool { return skipped[r.Offset] || maybe[r.Offset] })
}

// verifyReports compares End's results with the number of visible records of each
// transaction. It returns how often each result occurred.
func (p *pipeline) verifyReports(visible map[string]int) map[string]int {
	counts := map[string]int{}
	for _, c := range p.started {
		for name, r := range c.reports {
			want := 0
			if r.Committed || r.Unknown && visible[name] > 0 {
				want = r.Records
			}
			if visible[name] != want {
				p.errorf("%d records are visible of transaction %+v", visible[name], r)
			}
			counts[r.outcome()]++
		}
	}
	return counts
}

func (r txnReport) outcome() string {
	switch {
	case r.Committed && r.Records == 0:
		return "committed-without-output"
	case r.Committed:
		return "committed"
	case r.Unknown && r.Err == "":
		return "killed"
	case r.Unknown:
		return "unknown"
	case r.Err != "":
		return "failed"
	case r.TryCommit:
		return "aborted-by-session"
	}
	return "aborted-on-request"
}

// consumeOutput returns the lines of Kafka's ConsoleConsumer. The tool cannot stop
// at an offset, so it runs until it prints a sentinel from each partition.
func (p *pipeline) consumeOutput() (lines []string) {
	const sentinel = "end"
	open := map[string]bool{}
	for partition := range int32(chaosPartitions) {
		p.cluster.Produce(p.t, p.out, partition, kafkatest.Values(sentinel))
		open[fmt.Sprintf("Partition:%d\t%s", partition, sentinel)] = true
	}
	ctx, cancel := context.WithTimeout(p.t.Context(), recoveryLimit+*chaosFor/10)
	defer cancel()
	r, w := io.Pipe()
	go func() {
		w.CloseWithError(p.local().RunTool(ctx, nil, w, "org.apache.kafka.tools.consumer.ConsoleConsumer",
			"--bootstrap-server", p.cluster.Addrs()[0], "--topic", p.out, "--from-beginning",
			"--isolation-level", "read_committed", "--property", "print.partition=true"))
	}()
	s := bufio.NewScanner(r)
	for s.Scan() {
		delete(open, s.Text())
		if len(open) == 0 {
			cancel()
		}
		if strings.HasPrefix(s.Text(), "Partition:") && !strings.HasSuffix(s.Text(), sentinel) { // the tool also prints warnings
			lines = append(lines, s.Text())
		}
	}
	require.Empty(p.t, open, "ConsoleConsumer: %v", s.Err())
	return lines
}

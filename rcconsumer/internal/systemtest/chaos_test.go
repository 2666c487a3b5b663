package systemtest

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
)

var chaosFor = flag.Duration("chaos", 0, "how long to inject faults of all kinds; 0 runs a few short faults")

const (
	chaosNodes         = 3
	chaosPartitions    = 6
	chaosTransactional = 6
	chaosPlain         = 2
)

// chaos holds the cluster, load, readers and fault history of one chaos run.
type chaos struct {
	t            *testing.T
	fail         func(format string, args ...any) // t.Errorf
	cluster      *kafkatest.Cluster
	client       *kgo.Client
	admin        *kadm.Client
	topic        string
	seed         uint64
	began        time.Time
	load         *kafkatest.Load
	readers      []chaosReader
	replay       *replayReader // one of readers
	watcher      *stallWatcher
	stopWatching func() // idempotent

	mu       sync.Mutex
	faults   []faultRecord
	lsos     map[int32]int64 // latest known LSOs
	problems int
}

// faultRecord is a past or ongoing fault.
type faultRecord struct {
	fault
	lsos    map[int32]int64 // LSOs when the fault started
	ongoing bool
}

func newChaos(t *testing.T, cluster *kafkatest.Cluster) *chaos {
	t.Helper()
	x := &chaos{t: t, fail: t.Errorf, cluster: cluster, seed: testseed.Add(t, 1), began: time.Now(), lsos: map[int32]int64{}}
	x.client = adminClient(t, x.cluster.Addrs())
	x.admin = kadm.NewClient(x.client)
	x.topic = x.newTopic()
	t.Logf("Apache Kafka %s", x.cluster.Local().Version())
	return x
}

func (x *chaos) newTopic() string {
	return x.cluster.Topic(x.t, kafkatest.TopicConfig{
		Partitions: chaosPartitions, Replication: chaosNodes,
		Config: map[string]string{"min.insync.replicas": "2", "unclean.leader.election.enable": "false"},
	})
}

func TestRealChaos(t *testing.T) {
	checkGoroutineLeaks(t)
	cluster := kafkatest.Real(t, kafkatest.Config{
		Nodes: chaosNodes, Control: true, Private: true,
		Settings: map[string]string{"group.consumer.min.session.timeout.ms": "1000", "group.consumer.min.heartbeat.interval.ms": "100"},
	})
	t.Run("ExactlyOnce", func(t *testing.T) {
		defer keepLogsIfFailed(t, cluster)
		newChaos(t, cluster).testExactlyOnce()
	})
	t.Run("ConsumedRecordsMatchLog", func(t *testing.T) {
		defer keepLogsIfFailed(t, cluster)
		newChaos(t, cluster).testReaders()
	})
}

// keepLogsIfFailed saves the brokers' segments and output, because a seed does not repeat the timing
// of a failure. It must run before the cleanup deletes the topics.
func keepLogsIfFailed(t *testing.T, cluster *kafkatest.Cluster) {
	t.Helper()
	if !t.Failed() {
		return
	}
	// Such a failure is Kafka's: the log has a torn or hanging transaction, and the consumer rightly stops at it.
	if lines := cluster.SkippedMarkers(); len(lines) > 0 {
		t.Logf("Kafka has lost a marker, unless its topic was deleted (KAFKA-20734). That explains any failure at that transaction:\n%s", strings.Join(lines, "\n"))
	} else {
		t.Log("no coordinator has logged a lost marker (KAFKA-20734)")
	}
	archive := filepath.Join(os.TempDir(), kafkatest.Name(t)+".tar.gz")
	output, err := exec.CommandContext(t.Context(), "tar", "-czSf", archive, "-C", cluster.Local().Dir(), ".").CombinedOutput()
	t.Logf("the brokers' files are in %s", archive)
	if err != nil { // also if a broker has appended meanwhile
		t.Logf("tar: %v: %s", err, output)
	}
}

func (x *chaos) testReaders() {
	x.start()
	runs := x.replay.waitForRun()
	if *chaosFor == 0 {
		s := newSchedule(x.seed)
		x.inject(s.short(replaceMember, time.Second))
		x.inject(s.short(killLeader, 3*time.Second))
		x.inject(fault{kind: pauseLeader, partition: s.r.Int32N(chaosPartitions), downtime: 9 * time.Second})
		x.inject(s.short(restartOne, time.Second))
	} else {
		s := newSchedule(x.seed, slices.Sorted(maps.Keys(injectors))...)
		for time.Since(x.began) < *chaosFor && !x.t.Failed() {
			x.inject(s.next())
		}
	}
	x.replay.checkReadAhead(runs)
	x.finish()
}

// start starts the readers, the producers and the stall watcher.
func (x *chaos) start() {
	x.readers = x.startReaders()
	x.load = x.cluster.StartLoad(x.t, kafkatest.LoadConfig{
		Topic: x.topic, Partitions: chaosPartitions, Transactional: chaosTransactional, Plain: chaosPlain, Seed: x.seed,
	})
	x.watcher = newStallWatcher(x, x.readers)
	ctx, cancel := context.WithCancel(x.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { x.trackLSOs(ctx) })
	wg.Go(func() { x.watcher.run(ctx) })
	x.stopWatching = func() { cancel(); wg.Wait() }
	x.t.Cleanup(func() { // in case the test fails early
		x.stopWatching()
		for _, r := range x.readers {
			r.stop()
		}
	})
	x.waitFor("records", time.Minute, func(context.Context) (string, bool) {
		return fmt.Sprint(x.knownLSOs()), x.reached(100)
	})
}

func (x *chaos) startReaders() []chaosReader {
	uncommitted := x.startDirect("read_uncommitted", 0, rcconsumer.ReadUncommitted())
	uncommitted.readUncommitted = true
	x.replay = x.startReplay()
	readers := []chaosReader{
		x.startDirect("direct", 0),
		x.startDirect("small buffer", 50, kgo.FetchMaxPartitionBytes(5_000), rcconsumer.BufferBytes(50_000)),
		x.startDirect("ReuseRecords", 0, rcconsumer.ReuseRecords()),
		x.startDirect("small responses", 0, kgo.FetchMaxPartitionBytes(5_000)),
		x.startDirect("RequireMarkers, small buffer", 50, rcconsumer.RequireMarkers(), kgo.FetchMaxPartitionBytes(5_000), rcconsumer.BufferBytes(50_000)),
		uncommitted,
		x.replay,
		x.startGroup("group"),
	}
	if *chaosFor > 0 {
		readers = append(readers, x.startGroup("group-reuse", rcconsumer.ReuseRecords()))
	}
	if *chaosFor > 0 && !strings.HasPrefix(x.local().Version(), "3.") {
		readers = append(readers, x.startGroup("group-848", kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))) // KIP-848
	}
	return readers
}

// inject injects a fault and waits for the replicas and readers to recover.
func (x *chaos) inject(f fault) {
	began := time.Now()
	desc := x.during(f, func() { injectors[f.kind](x, f) })
	ended := time.Now()
	x.catchUp(desc)
	x.t.Logf("%v %s %s: lasted %.1f s, readers caught up %.1f s later",
		began.Format(time.TimeOnly), desc, f.details(), ended.Sub(began).Seconds(), time.Since(ended).Seconds())
	x.sleep(f.cooldown)
}

// during records f as ongoing until inject returns and the replicas are in sync.
func (x *chaos) during(f fault, inject func()) (desc string) {
	x.mu.Lock()
	x.faults = append(x.faults, faultRecord{fault: f, lsos: maps.Clone(x.lsos), ongoing: true})
	desc = fmt.Sprintf("#%d %s", len(x.faults), f.kind)
	x.mu.Unlock()
	inject()
	x.cluster.WaitInSync(x.t)
	x.mu.Lock()
	x.faults[len(x.faults)-1].ongoing = false
	x.mu.Unlock()
	return desc
}

// catchUp waits until every reader reaches the current LSOs.
func (x *chaos) catchUp(desc string) {
	var ends map[int32]int64
	x.waitFor("last stable offsets after "+desc, time.Minute, func(ctx context.Context) (string, bool) {
		ends = x.listLSOs(ctx)
		return fmt.Sprint(ends), len(ends) == chaosPartitions
	})
	began, last := time.Now(), map[chaosReader]string{}
	defer func() { x.logSlowReaders(time.Since(began), last) }()
	x.waitFor("all readers at "+fmt.Sprint(ends)+" after "+desc, stallLimit, func(context.Context) (string, bool) {
		now := x.laggingReaders(ends)
		if len(now) > 0 {
			last = now
		}
		return fmt.Sprint(slices.Collect(maps.Values(now))), len(now) == 0
	})
}

// laggingReaders describes the position of each reader that has not reached ends.
func (x *chaos) laggingReaders(ends map[int32]int64) map[chaosReader]string {
	all := map[chaosReader]string{}
	for _, r := range x.readers {
		for p, end := range ends {
			if next := r.next(p); next < end {
				all[r] += fmt.Sprintf("%s: partition %d at %d, want %d; ", r.name(), p, next, end)
			}
		}
	}
	return all
}

// finish stops the load, waits for all transactions to end, and verifies the
// consumed records.
func (x *chaos) finish() {
	x.load.Stop(x.t)
	ends := x.cluster.WaitEndOffsets(x.t, x.topic, chaosPartitions)
	x.catchUp("the end of the load")
	x.readers = append(x.readers,
		x.startDirect("started after the load", 0),
		x.startDirect("RequireMarkers, started after the load", 0, rcconsumer.RequireMarkers()))
	x.catchUp("a new reader's start")
	for _, g := range x.groups() {
		x.waitForCommits(g.group, ends)
	}
	x.stopWatching() // a stopped reader would look stalled
	for _, r := range x.readers {
		r.stop()
	}
	x.verify(x.cluster.ReadLog(x.t, x.topic, ends))
}

func (x *chaos) verify(logs map[int32]*kafkatest.PartitionLog) {
	a := x.load.Ledger().Compare(logs, x.faultAt)
	lines := []string{x.loadSummary(a), x.faultCounts()}
	findings := a.Violations
	for _, r := range x.readers {
		v := deliveryResult{describe: x.faultAt}
		for p, log := range logs {
			v.check(p, log.Records, r.uncommitted(), r.runs(p))
		}
		lines = append(lines, x.readerSummary(r, &v))
		for _, l := range v.lines {
			findings = append(findings, r.name()+": "+l)
		}
	}
	x.t.Logf("\n%s", strings.Join(lines, "\n"))
	require.Empty(x.t, strings.Join(findings, "\n"))
	x.mu.Lock()
	defer x.mu.Unlock()
	require.Zero(x.t, x.problems)
}

// loadSummary formats the producer section of the report.
func (x *chaos) loadSummary(a *kafkatest.Comparison) string {
	return fmt.Sprintf(`Apache Kafka %s, %d brokers, %d partitions, seed %d, %v
  written     %d records, %d of them non-transactional, and %d markers
  ended       %d transactions committed, %d aborted; %d with an unknown outcome, of which %d committed; %d producers replaced
  log check   %d mismatches, %d acknowledged records lost, %d torn transactions`,
		x.local().Version(), chaosNodes, chaosPartitions, x.seed, time.Since(x.began).Truncate(time.Second),
		a.Records, a.Plain, a.Markers, a.Committed, a.Aborted, a.Unknown, a.UnknownCommitted, x.load.Replaced(),
		a.Contradictions, a.LostAcknowledged, a.Torn)
}

func (x *chaos) faultCounts() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	counts := map[string]int{}
	for _, f := range x.faults {
		counts[f.kind]++
	}
	var kinds []string
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		kinds = append(kinds, fmt.Sprintf("%d %s", counts[kind], kind))
	}
	return fmt.Sprintf("  faults      %d: %s", len(x.faults), strings.Join(kinds, ", "))
}

// readerSummary formats one reader's section of the report.
func (x *chaos) readerSummary(r chaosReader, v *deliveryResult) string {
	x.watcher.mu.Lock()
	defer x.watcher.mu.Unlock()
	again := ""
	if v.redeliveries > 0 {
		again = fmt.Sprintf(", %d redelivered from a committed offset or after a seek", v.redeliveries)
	}
	return fmt.Sprintf(`  %s: %d records delivered, %d dropped%s
    %d leaks, %d losses, %d gaps, %d out of order, %d duplicates
    longest stall %v; on a healthy cluster %v`,
		r.name(), v.delivered, r.dropped(), again, v.leaks, v.losses, v.gaps, v.reorders, v.duplicates,
		x.watcher.longest[r], x.watcher.longestHealthy[r])
}

// logSlowReaders prints the logs of the slowest readers if catching up took 2 s
// or more.
func (x *chaos) logSlowReaders(took time.Duration, last map[chaosReader]string) {
	if took < 2*time.Second {
		return
	}
	for r, where := range last {
		x.t.Logf("%v, caught up %.1f s after all replicas were in sync; %srecent log:\n%s", time.Now().Format(time.TimeOnly), took.Seconds(), where, r.recentLog())
	}
}

// maxProblems limits the number of failures that errorf prints.
const maxProblems = 50

// errorf reports a failure with the current fault and the seed. The run
// continues.
func (x *chaos) errorf(format string, args ...any) {
	during := x.faultContext()
	x.mu.Lock()
	defer x.mu.Unlock()
	x.problems++
	if x.problems <= maxProblems {
		x.fail("%s (%s, seed %d)", fmt.Sprintf(format, args...), during, x.seed)
	}
}

// faultContext describes the current or most recent fault.
func (x *chaos) faultContext() string {
	x.mu.Lock()
	defer x.mu.Unlock()
	n := len(x.faults)
	if n == 0 {
		return "before the first fault"
	}
	when := "after"
	if x.faults[n-1].ongoing {
		when = "during"
	}
	return fmt.Sprintf("%s #%d %s", when, n, x.faults[n-1].kind)
}

func (x *chaos) faultActive() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	n := len(x.faults)
	return n > 0 && x.faults[n-1].ongoing
}

// faultAt describes the last fault that started before the LSO passed offset.
func (x *chaos) faultAt(partition int32, offset int64) string {
	x.mu.Lock()
	defer x.mu.Unlock()
	for i := len(x.faults) - 1; i >= 0; i-- {
		if x.faults[i].lsos[partition] <= offset {
			return fmt.Sprintf("after the start of #%d %s", i+1, x.faults[i].kind)
		}
	}
	return "before the first fault"
}

// listLSOs requests the LSO of each partition. It omits partitions whose leader
// does not respond.
func (x *chaos) listLSOs(ctx context.Context) map[int32]int64 {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	listed, _ := x.admin.ListCommittedOffsets(ctx, x.topic) // partial results are valid despite an error
	ends := map[int32]int64{}
	for p := range int32(chaosPartitions) {
		if o, ok := listed.Lookup(x.topic, p); ok && o.Err == nil {
			ends[p] = o.Offset
		}
	}
	return ends
}

// trackLSOs refreshes x.lsos until ctx is cancelled. An unresponsive broker
// delays a refresh by at most 2 s.
func (x *chaos) trackLSOs(ctx context.Context) {
	for ctx.Err() == nil {
		ends := x.listLSOs(ctx)
		x.mu.Lock()
		maps.Copy(x.lsos, ends)
		x.mu.Unlock()
		select {
		case <-time.After(100 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}

func (x *chaos) knownLSOs() map[int32]int64 {
	x.mu.Lock()
	defer x.mu.Unlock()
	return maps.Clone(x.lsos)
}

// reached reports whether the LSO of every partition is at least offset.
func (x *chaos) reached(offset int64) bool {
	ends := x.knownLSOs()
	for p := range int32(chaosPartitions) {
		if ends[p] < offset {
			return false
		}
	}
	return true
}

// waitFor is like kafkatest.Wait, with a custom timeout.
func (x *chaos) waitFor(desc string, limit time.Duration, condition func(context.Context) (state string, ok bool)) {
	x.t.Helper()
	ctx, cancel := context.WithTimeout(x.t.Context(), limit)
	defer cancel()
	for {
		state, ok := condition(ctx)
		if ok {
			return
		}
		select {
		case <-ctx.Done():
			x.t.Fatalf("timed out after %v waiting for %s: %s (%s, seed %d)", limit, desc, state, x.faultContext(), x.seed)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

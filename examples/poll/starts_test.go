//go:build linux

package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcpostgres"
)

// deployment is a new group of one program, whose members run in this process. Its topic has the record "old".
type deployment struct {
	child
	t       *testing.T
	c       *kafkatest.Cluster
	db      *servicetest.Postgres // nil except for the sink
	program string
	kip848  bool

	mu      sync.Mutex
	printed strings.Builder
}

// eachDeployment runs a test for each program but those in except, under each protocol that the program has.
func eachDeployment(t *testing.T, test func(*testing.T, *deployment), except ...string) {
	kafkatest.NeedsSynctests(t)
	config := kafkatest.Config{Fake: []kfake.Opt{kfake.BrokerConfigs(map[string]string{"group.consumer.heartbeat.interval.ms": "100"})}}
	for program := range programs {
		for protocol, kip848 := range map[string]bool{"classic": false, "KIP-848": true} {
			if slices.Contains(except, program) || (program == "rckafkago" && kip848) {
				continue
			}
			t.Run(program+"/"+protocol, func(t *testing.T) {
				d := &deployment{program: program, kip848: kip848}
				run := func(t *testing.T, c *kafkatest.Cluster) {
					d.prepare(t, c)
					test(t, d)
				}
				if program != "sink" {
					kafkatest.Virtual(t, config, run)
					return
				}
				d.db = servicetest.StartPostgres(t) // it needs the real clock
				d.db.Exec(rcpostgres.Schema + resultsTable)
				d.database = servicetest.URL(d.db)
				run(t, kafkatest.Fake(t, config))
			})
		}
	}
}

func (d *deployment) prepare(t *testing.T, c *kafkatest.Cluster) {
	d.t = t
	d.c = c
	d.output = d
	d.broker = c.Addrs()[0]
	d.topic = c.Topic(t, kafkatest.TopicConfig{})
	d.group = c.Topic(t, kafkatest.TopicConfig{})
	d.dialer = &kafka.Dialer{DialFunc: c.Dial}
	d.opts = append(c.Options(), kgo.MetadataMinAge(100*time.Millisecond), kgo.MetadataMaxAge(time.Second))
	if d.kip848 {
		d.opts = append(d.opts, kgo.ServerSideBalancer())
	}
	d.produce(0, "old")
}

func (d *deployment) startAtTheEnd() {
	d.opts = append(d.opts, kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
	d.startOffset = kafka.LastOffset
}

func (d *deployment) Write(line []byte) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.printed.Write(line)
}

func (d *deployment) start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- programs[d.program](d.child, ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		require.NoError(d.t, <-done)
	})
	d.t.Cleanup(stop)
	return stop
}

func (d *deployment) produce(partition int32, value string) {
	d.c.Produce(d.t, d.topic, partition, kafkatest.Values(value))
}

func (d *deployment) addPartition(partition int32, value string) {
	_, err := d.c.Admin().UpdatePartitions(d.t.Context(), int(partition)+1, d.topic)
	require.NoError(d.t, err)
	d.produce(partition, value)
}

func (d *deployment) results() []string {
	switch d.program {
	case "sink":
		return strings.Fields(d.db.Exec("SELECT value FROM results"))
	case "transform":
		return servicetest.Values(d.t, d.c, d.group)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return strings.Fields(strings.ReplaceAll(d.printed.String(), resultPrefix, ""))
}

func (d *deployment) awaitResults(want ...string) {
	kafkatest.Wait(d.t, fmt.Sprint("the results ", want), func(context.Context) (string, bool) {
		got := slices.Sorted(slices.Values(d.results()))
		return fmt.Sprint(got), slices.Equal(got, want)
	})
}

func (d *deployment) commit(ctx context.Context) kadm.Offset {
	commits, _ := d.c.Admin().FetchOffsets(ctx, d.group) // the group may not exist yet
	commit, _ := commits.Lookup(d.topic, 0)
	return commit.Offset
}

// awaitStart waits until the start at the end is stored.
func (d *deployment) awaitStart() {
	kafkatest.Wait(d.t, "the stored start", func(ctx context.Context) (string, bool) {
		if d.program == "sink" {
			return "no row", strings.TrimSpace(d.db.Exec("SELECT count(*) FROM kafka_offsets")) == "1"
		}
		commit := d.commit(ctx)
		return fmt.Sprint(commit), commit.At == 1
	})
}

// hasOffsets is false for the empty commit with which a session ends its transaction.
func hasOffsets(req kmsg.Request) bool {
	txn, ok := req.(*kmsg.TxnOffsetCommitRequest)
	return !ok || slices.ContainsFunc(txn.Topics, func(t kmsg.TxnOffsetCommitRequestTopic) bool { return len(t.Partitions) > 0 })
}

// The sink starts at its rows, so an expired commit does it no harm.
func TestProgramsRenewAQuietCommitOnlyUnderKIP848(t *testing.T) {
	eachDeployment(t, func(t *testing.T, d *deployment) {
		want := kadm.Offset{Topic: d.topic, TopicID: d.c.TopicID(t, d.topic), At: 1, LeaderEpoch: 0, Metadata: "kept"}
		require.NoError(t, d.c.Admin().CommitAllOffsets(t.Context(), d.group, kadm.OffsetsList{want}.Offsets()))
		key := kmsg.OffsetCommit
		if d.program == "transform" {
			key = kmsg.TxnOffsetCommit
		}
		commits := d.c.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{key}, Observe: true, Count: -1, When: hasOffsets})
		d.start()
		time.Sleep(time.Minute)
		if d.kip848 {
			require.Equal(t, 2, commits.Hits(), "for the assignment, and after 30 s")
		} else {
			require.Zero(t, commits.Hits())
		}
		require.Equal(t, want, d.commit(t.Context()))
	}, "sink")
}

// A kafka.ReaderConfig has no such option.
func TestProgramsStartAtTheLogStartUnderNoResetOffset(t *testing.T) {
	eachDeployment(t, func(_ *testing.T, d *deployment) {
		d.opts = append(d.opts, kgo.ConsumeResetOffset(kgo.NoResetOffset()))
		d.start()
		d.awaitResults("old")
	}, "rckafkago")
}

// The first run gets no record. The topic grows between the runs, and again during the second.
func TestProgramsSkipNothingAfterAStartAtTheEnd(t *testing.T) {
	eachDeployment(t, func(_ *testing.T, d *deployment) {
		d.startAtTheEnd()
		stop := d.start()
		d.awaitStart()
		stop()

		d.produce(0, "a")
		d.addPartition(1, "b")
		d.start()
		d.awaitResults("a", "b")
		d.addPartition(2, "c")
		d.awaitResults("a", "b", "c")
	})
}

package rcworker_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

// backlogPipeline transforms a backlog of one partition. The group's coordinator leads the input. If there
// are other brokers, they lead the output and coordinate the transactions.
type backlogPipeline struct {
	*fixture
	faults                         brokerFaults
	name                           string // of the group
	input, output, transactionalID string
	coordinator                    string // the group's address
	records                        int64
	outputBytes                    int
	cfg                            rcworker.Config
	callTime                       time.Duration
	slowCall                       time.Duration // is added for every 1,000th record
}

func newBacklogPipeline(t *testing.T, c *kafkatest.Cluster, records int) *backlogPipeline {
	p := &backlogPipeline{fixture: &fixture{c, t}, name: kafkatest.Name(t), records: int64(records), cfg: rcworker.Config{Concurrency: 16}}
	p.faults.cluster = c
	var node int32
	kafkatest.Wait(t, "the group's coordinator", func(ctx context.Context) (string, bool) {
		found := c.Admin().FindGroupCoordinators(ctx, p.name)[p.name]
		node = found.NodeID
		p.coordinator = fmt.Sprint(found.Host, ":", found.Port)
		return fmt.Sprint(found.Err), found.Err == nil
	})
	alone := len(c.Addrs()) == 1
	kafkatest.Wait(t, "a transactional ID", func(ctx context.Context) (string, bool) {
		p.transactionalID = kafkatest.Name(t)
		found := c.Admin().FindTxnCoordinators(ctx, p.transactionalID)[p.transactionalID]
		return fmt.Sprint(found.Err), found.Err == nil && (alone || found.NodeID != node)
	})
	for p.input == "" || p.output == "" {
		name := c.Topic(t, kafkatest.TopicConfig{})
		switch leader := c.Partition(t, name, 0).Leader; {
		case leader == node && p.input == "":
			p.input = name
		case leader != node || alone:
			p.output = name
		}
	}
	for left := records; left > 0; left -= 5000 {
		c.Produce(t, p.input, 0, keyedRecords(min(left, 5000), 5000, "first"))
	}
	return p
}

func (p *backlogPipeline) start(opts ...kgo.Opt) *member {
	cfg := p.cfg
	cfg.Transform = func(ctx context.Context, r *kgo.Record) ([]*kgo.Record, error) {
		output := &kgo.Record{Topic: p.output, Key: strconv.AppendInt(nil, r.Offset, 10), Value: make([]byte, p.outputBytes)}
		if r.Offset%1000 == 100 {
			return []*kgo.Record{output}, work(ctx, p.callTime+p.slowCall)
		}
		return []*kgo.Record{output}, work(ctx, p.callTime)
	}
	return p.fixture.start(cfg, append(opts, p.faults.dialer(), kgo.ConsumerGroup(p.name), kgo.ConsumeTopics(p.input),
		kgo.TransactionalID(p.transactionalID), kgo.SessionTimeout(45*time.Second), kgo.ProducerBatchCompression(kgo.NoCompression()))...)
}

func (p *backlogPipeline) committed() int64 {
	offsets, _ := p.Admin().FetchOffsets(p.t.Context(), p.name) // an error reads as no progress
	at, _ := offsets.Lookup(p.input, 0)
	return max(0, at.At)
}

// watch returns the longest time without a commit, until the backlog is committed or a commit follows d.
func (p *backlogPipeline) watch(d time.Duration) (longest time.Duration) {
	end, offset, since := time.Now().Add(d), p.committed(), time.Now()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for offset < p.records && since.Before(end) && longest < 2*time.Minute {
		<-tick.C
		longest = max(longest, time.Since(since))
		if now := p.committed(); now > offset {
			offset = now
			since = time.Now()
		}
	}
	return longest
}

func (p *backlogPipeline) awaitCommitted(offset int64) {
	kafkatest.WaitWithTimeout(p.t, 2*time.Minute, fmt.Sprint("the commit of ", offset), func(context.Context) (string, bool) {
		return fmt.Sprint(p.committed()), p.committed() >= offset
	})
}

// requireCleanStop also requires the output of each committed input, once and in order.
func (p *backlogPipeline) requireCleanStop(m *member) {
	p.t.Helper()
	require.NoError(p.t, m.stop(), &m.log)
	outputs := readAll(p.t, p.Cluster, p.output)
	for i, r := range outputs {
		require.Equal(p.t, strconv.Itoa(i), string(r.Key), &m.log)
	}
	kafkatest.Wait(p.t, "the last commit", func(context.Context) (string, bool) {
		return fmt.Sprint(p.committed(), " for ", len(outputs), " outputs"), p.committed() == int64(len(outputs))
	})
}

func TestRealStaleBrokerLosesNoOutput(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{Nodes: 3, Private: true}, func(t *testing.T, c *kafkatest.Cluster) {
		p := newBacklogPipeline(t, c, 4000)
		p.callTime = 80 * time.Millisecond
		m := p.start(transactionVersion1())
		p.awaitCommitted(500)
		defer time.AfterFunc(11*time.Second, p.faults.stall(p.coordinator, p.input)).Stop()
		p.awaitCommitted(p.records)
		p.requireCleanStop(m)
	})
}

// slowMarkers refuses Produce requests for some time after each EndTxn.
func (p *backlogPipeline) slowMarkers(d time.Duration) *kfake.FaultHandle {
	var endedAt time.Time
	return p.Fake().Fault(
		kfake.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Count: -1, When: func(kmsg.Request) bool {
			endedAt = time.Now()
			return false
		}},
		kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Count: -1, Err: kerr.ConcurrentTransactions, When: func(kmsg.Request) bool {
			return time.Since(endedAt) < d
		}})
}

func TestRealSlowMarkersDoNotHaltTransforms(t *testing.T) {
	t.Parallel()
	config := kafkatest.Config{Private: true, Settings: map[string]string{"add.partitions.to.txn.retry.backoff.max.ms": "0"}}
	kafkatest.EachVirtual(t, config, func(t *testing.T, c *kafkatest.Cluster) {
		p := newBacklogPipeline(t, c, 30_000)
		p.outputBytes = 100
		if c.Fake() != nil {
			p.slowMarkers(150 * time.Millisecond)
		}
		m := p.start()
		p.awaitCommitted(1)
		began := time.Now()
		p.awaitCommitted(p.records)
		t.Logf("%d records in %v", p.records, time.Since(began))
		if c.Fake() != nil {
			require.Less(t, time.Since(began), 5*time.Second)
		}
		p.requireCleanStop(m)
	})
}

func TestRealProduceQuotaAllowsACleanStop(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		const rate = 500_000
		p := newBacklogPipeline(t, c, 100_000)
		p.outputBytes = 1000
		p.slowCall = 300 * time.Millisecond
		clientID := "limited"
		if c.Fake() == nil {
			clientID = c.ClientWithProduceQuota(t, rate)
		} else {
			p.faults.quotaRate = rate
		}
		m := p.start(kgo.ClientID(clientID))
		p.awaitCommitted(1)
		longest := p.watch(10 * time.Second)
		began := time.Now()
		require.NoError(t, m.stop())
		t.Logf("the longest pause was %v, and the stop took %v", longest, time.Since(began))
		p.requireCleanStop(m)
		require.Equal(t, m.Stats().Handled, p.committed(), "no input is transformed twice")
	})
}

// A broker shows its quota only after a burst of 10 s. A stop has 22 s for the outputs that are finished by then.
func TestOutputsBeforeTheFirstThrottleFitAStop(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	for _, latency := range []time.Duration{20 * time.Millisecond, 60 * time.Millisecond} {
		t.Run(latency.String(), func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{Latency: latency}, func(t *testing.T, c *kafkatest.Cluster) {
				p := newBacklogPipeline(t, c, 25_000)
				p.outputBytes = 1000
				p.slowCall = 300 * time.Millisecond
				p.faults.quotaRate = 500_000
				m := p.start()
				var most int64
				for range 100 {
					time.Sleep(100 * time.Millisecond)
					most = max(most, m.Stats().Handled-p.committed())
				}
				require.Less(t, most, int64(11_000), "22 s of the quota")
				p.requireCleanStop(m)
			})
		})
	}
}

func TestCommitsMakeRoomBehindASlowRecord(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{Latency: 60 * time.Millisecond}, func(t *testing.T, c *kafkatest.Cluster) {
		p := newBacklogPipeline(t, c, 5000)
		p.outputBytes = 4000
		p.slowCall = time.Minute
		m := p.start()
		time.Sleep(110 * time.Second) // the second slow calls still run
		require.Greater(t, m.Stats().Handled-p.committed(), int64(1750), "7 MB")
	})
}

// A stop must write the outputs that wait behind a slow record.
func TestFewOutputsWaitBehindASlowRecordUnderAQuota(t *testing.T) {
	kafkatest.Slow(t)
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		p := newBacklogPipeline(t, f.Cluster, 20_000)
		p.outputBytes = 2000
		p.slowCall = 5 * time.Second
		p.faults.quotaRate = 200_000
		m := p.start()
		time.Sleep(time.Minute) // the outputs from before the first throttle are written
		for range 20 {
			time.Sleep(time.Second)
			require.Less(t, m.Stats().Handled-p.committed(), int64(1000), "10 s of the quota")
		}
		p.requireCleanStop(m)
	})
}

// A smaller transaction has as many requests, so it must not follow a throttle for their time.
func TestRealRequestQuotaKeepsTransactionsLarge(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		p := newBacklogPipeline(t, c, 100_000)
		p.outputBytes = 10_000
		clientID := "limited"
		if c.Fake() == nil {
			clientID = c.ClientWithRequestQuota(t, 0.2)
		} else {
			p.faults.requestThrottle = time.Second
		}
		m := p.start(kgo.ClientID(clientID))
		p.awaitCommitted(400)
		p.requireCleanStop(m)
		transactions := c.WaitEndOffsets(t, p.output, 1)[0] - p.committed() // their markers
		require.Greater(t, p.committed()/transactions, int64(20), "6 outputs fill the smallest transaction")
	})
}

func TestBurstAfterAQuietTimeNeedsFewTransactions(t *testing.T) {
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		p := newBacklogPipeline(t, f.Cluster, 10_000)
		p.outputBytes = 1000
		p.start()
		p.awaitCommitted(p.records)
		time.Sleep(time.Minute)
		commits := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Observe: true, Count: -1})
		f.Produce(t, p.input, 0, keyedRecords(10_000, 10_000, "first"))
		p.awaitCommitted(20_000)
		require.LessOrEqual(t, commits.Hits(), 5)
	})
}

func TestOutageOfTheOutputDoesNotStopThePolls(t *testing.T) {
	kafkatest.Slow(t)
	withFixture(t, 1, func(t *testing.T, f *fixture) {
		p := newBacklogPipeline(t, f.Cluster, 3000)
		p.outputBytes = 1000
		outage := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: p.output, Err: kerr.NotEnoughReplicas, Count: -1})
		time.AfterFunc(25*time.Second, outage.Remove)
		m := p.start(rcconsumer.MaxPollInterval(10 * time.Second))
		p.awaitCommitted(p.records)
		require.Equal(t, p.records, m.Stats().Handled)
	})
}

// In these histories the handlers work, and the brokers are slow, stale or unavailable.
func TestRandomHistoriesOnABusyCluster(t *testing.T) {
	coverage := testseed.NewCoverage(t, map[string]int{"commits go on": 20, "commits follow an outage": 10, "a clean stop": 50})
	for i, seed := range historySeeds(t) {
		t.Run(fmt.Sprint("history ", i), func(t *testing.T) {
			t.Parallel()
			kafkatest.Virtual(t, kafkatest.Config{Nodes: 3}, func(t *testing.T, cluster *kafkatest.Cluster) {
				r := rand.New(rand.NewPCG(seed, 0))
				p := newBacklogPipeline(t, cluster, 1500)
				p.outputBytes = oneOf(r, 10, 1000, 4000)
				c := coverage.NewCase()
				// Never 0: while the scheduler delays one such call, all others can finish, as behind a slow record.
				p.callTime = oneOf(r, time.Microsecond, 20*time.Millisecond, 400*time.Millisecond)
				p.slowCall = oneOf(r, 0, time.Second)
				p.cfg.Concurrency = oneOf(r, 1, 16, 64)
				p.faults.quotaRate = oneOf(r, 0, 0, 100_000, 500_000)
				version := oneOf(r, transactionVersion1(), kgo.MaxVersions(nil))
				t.Logf("outputs of %d bytes after %v, %d handlers, quota %d", p.outputBytes, p.callTime, p.cfg.Concurrency, p.faults.quotaRate)
				for range 1 + r.IntN(2) {
					m := p.start(version, oneOf(r, protocols[:2]...)[0])
					for range 1 + r.IntN(3) {
						p.runFault(r, c, m)
					}
					if !c.Applies("a clean stop", !p.outgrowsQuota()) && m.stop() != nil {
						require.ErrorContains(t, m.stop(), "the last outputs were not committed")
						m = p.start(version)
						p.awaitCommitted(p.records)
					}
					p.requireCleanStop(m)
				}
			})
		})
	}
}

// outgrowsQuota reports whether the outputs that wait for a slow record can outlast a drain. They are finished
// before the broker has shown its quota.
func (p *backlogPipeline) outgrowsQuota() bool {
	return p.slowCall > 0 && p.faults.quotaRate > 0 && int(p.records)*p.outputBytes > 30*p.faults.quotaRate
}

// runFault requires that commits go on, apart from an outage and the requests that it has left in flight.
func (p *backlogPipeline) runFault(r *rand.Rand, c *testseed.Case, m *member) {
	allowed := 3 * time.Second
	if p.faults.quotaRate > 0 {
		allowed = 15 * time.Second
	}
	outage := func(name string, end func()) {
		d := oneOf(r, 2*time.Second, 11*time.Second)
		p.t.Logf("%s for %v", name, d)
		time.Sleep(d)
		end()
		from, began := p.committed(), time.Now()
		c.Applies("commits follow an outage", from < p.records)
		p.awaitCommitted(min(from+1, p.records))
		require.Less(p.t, time.Since(began), allowed+5*time.Second, &m.log)
	}
	switch r.IntN(4) {
	case 0:
		outage("a stalled broker beside stale ones", p.faults.stall(p.coordinator, p.input))
	case 1:
		outage("an output without a leader", p.Fake().Fault(
			kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: p.output, Partitions: []int32{0}, Err: kerr.LeaderNotAvailable, Count: -1},
			kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: p.output, Err: kerr.NotLeaderForPartition, Count: -1}).Remove)
	case 2:
		p.t.Log("slow markers")
		defer p.slowMarkers(oneOf(r, 150*time.Millisecond, time.Second)).Remove()
	}
	c.Applies("commits go on", p.committed() < p.records)
	require.Less(p.t, p.watch(oneOf(r, time.Second, 8*time.Second, 20*time.Second)), allowed, &m.log)
}

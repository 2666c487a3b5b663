package lag

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/progress"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// commitDescribed commits as a worker that has finished all of the records but the first.
func commitDescribed(t *testing.T, c *kafkatest.Cluster, group, topic string, records ...kgo.Record) {
	var log progress.Log
	log.From(progress.Source{TopicID: c.Fake().TopicInfo(topic).TopicID})
	for i, r := range records {
		r.Topic = topic
		log.Add(&r, progress.Key(i))
		if i > 0 {
			log.Finish(r.Offset)
		}
	}
	at := records[0].Offset
	metadata, _ := log.Describe(at, []progress.Unfinished{{Offset: at}}).Encode(at, 4096)
	var offsets kadm.Offsets
	offsets.Add(kadm.Offset{Topic: topic, At: at, LeaderEpoch: -1, Metadata: metadata})
	require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), group, offsets))
}

// After each write, one of three groups moves. Every kind of collector must reach the model's lag, and
// may count up to the LSO until then.
func TestDescribedLagMatchesAModel(t *testing.T) {
	for _, seed := range testseed.Series(t, kafkatest.ByTier[uint64](3, 10, 100)) {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			random, client := rand.New(rand.NewPCG(seed, 0)), c.Client(t)
			topic, producer := c.Topic(t, kafkatest.TopicConfig{}), c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "tx"})
			collector := func(classify Limit, budget int64) *Collector {
				return collectorOf(client, options{Selection: Selection{Classify: classify, ReadBudget: budget}})
			}
			watcher, monitor, starved, blind := collector(DefaultClassify, 0), collector(DefaultClassify, 1<<20), collector(8, 1), collector(off, 0)
			var deliverable []kgo.Record
			var lso int64
			polled := map[string][]kgo.Record{}
			for step := range 12 {
				if random.IntN(4) == 0 {
					c.Fake().ShufflePartitionLeaders()
				}
				n, aborts := 1+random.IntN(20), step > 0 && random.IntN(2) == 0
				if !aborts {
					for i := range int64(n) {
						deliverable = append(deliverable, kgo.Record{Offset: lso + i, LeaderEpoch: c.Fake().PartitionInfo(topic, 0).Epoch})
					}
				}
				lso += int64(n)
				if aborts || random.IntN(2) == 0 {
					producer.Produce(t, topic, 0, hourOld(n))
					map[bool]func(testing.TB){true: producer.Abort, false: producer.Commit}[aborts](t)
					lso++
				} else {
					c.Produce(t, topic, 0, hourOld(n))
				}
				group, records := fmt.Sprint(random.IntN(3)), deliverable[random.IntN(len(deliverable)):]
				if random.IntN(3) == 0 {
					records = records[:1+random.IntN(len(records))]
				}
				polled[group] = records
				commitDescribed(t, c, group, topic, records...)

				exact := func(col *Collector) bool {
					rows, all := col.Collect(t.Context()).Rows, true
					require.Len(t, rows, len(polled))
					for _, r := range rows {
						require.NoError(t, r.err)
						records := polled[r.Group]
						first, last := records[0].Offset, records[len(records)-1].Offset
						readable, described := lso-first, int64(0)
						if last > first {
							described = last + 1 - first
						}
						if described > 0 && last == deliverable[len(deliverable)-1].Offset && col != blind {
							readable = described
						}
						require.Equal(t, described, orZero(r.Described), "seed %d, step %d", seed, step)
						require.Contains(t, []int64{readable, lso - first}, *r.Readable, "seed %d, step %d", seed, step)
						all = all && *r.Readable == readable
					}
					return all
				}
				// The starved one reads one of at most 24 batches per collection, for one of 6 searches.
				for col, collections := range map[*Collector]int{collector(DefaultClassify, 0): 1, watcher: 1, blind: 1, monitor: 2, starved: 6 * 24} {
					require.True(t, slices.ContainsFunc(slices.Repeat([]*Collector{col}, collections), exact), "seed %d, step %d: %+v", seed, step, col.Selection)
				}
			}
		})
	}
}

func TestMonitorReadsAfterADescriptionOnceItStandsStill(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		topic, o := behind(t, c, 1), billing
		o.ReadBudget = 1 << 20
		monitor := collectorOf(c.Client(t), o)
		monitor.Collect(t.Context())
		var fetches []int
		c.Fake().ControlKey(kmsg.Fetch.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			fetches[len(fetches)-1]++
			return nil, nil, false
		})
		for _, last := range []int64{2, 3, 4, 4, 4, 4} {
			fetches = append(fetches, 0)
			c.Produce(t, topic, 0, kafkatest.Values("a", "b"))
			commitDescribed(t, c, "billing", topic, kgo.Record{Offset: 1}, kgo.Record{Offset: last})
			monitor.Collect(t.Context())
		}
		require.Equal(t, []int{0, 0, 0, 1, 0, 0}, fetches)
	})
}

func TestReadAfterADescription(t *testing.T) {
	marker := batchtest.Commit(3, 7).Bytes()
	for name, tt := range map[string]struct {
		logStart int64
		rest     []byte
		want     string
	}{
		"corrupt":        {0, batchtest.Flip(marker, -1), "^3 lagging: reading offset 3: .* 2 described$"},
		"compacted":      {0, batchtest.Data(3, 3).Keep().Bytes(), "^2 lagging: nothing deliverable after .* 2 described$"},
		"partly deleted": {2, marker, "^1 below log start: .* deleted, nothing deliverable after .* 1 described$"},
		"deleted":        {3, marker, "^0 below log start: .* deleted, 1 marker, .* 0 described$"},
	} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				topic := behind(t, c, 1)
				commitDescribed(t, c, "billing", topic, kgo.Record{Offset: 1}, kgo.Record{Offset: 2})
				c.DeleteRecords(t, topic, 0, tt.logStart)
				respond(c, slices.Concat(batchtest.Data(1, 2).Bytes(), tt.rest))
				r := measure(t.Context(), c.Client(t), billing).Rows[0]
				require.Regexp(t, tt.want, fmt.Sprint(orZero(r.Readable), " ", r.statusText()))
			})
		})
	}
}

package exporter

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/lag"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
)

var modelSeeds = flag.Uint64("model-seeds", 2, "number of runs of TestAlertsFollowTheModel, and a tenth of those of TestAgesFollowTheModel")

const (
	modelInterval   = time.Minute
	modelBatchBytes = 3000 // at most
	// KafkaGroupFallingBehind fires if the age exceeds alertAge for that long.
	alertAge = 5 * time.Minute
)

// modelRecord is a deliverable record.
type modelRecord struct {
	offset    int64
	writtenAt time.Time
}

// modelLog is a partition of the topic audit.
type modelLog struct {
	records []modelRecord
	end     int64
}

// unread returns the deliverable records from an offset on.
func (l *modelLog) unread(offset int64) []modelRecord {
	i, _ := slices.BinarySearchFunc(l.records, offset, func(r modelRecord, offset int64) int { return int(r.offset - offset) })
	return l.records[i:]
}

// modelGroup reads one partition. It commits as kgo does, so markers and aborted records may follow.
type modelGroup struct {
	name      string
	partition int32
	delay     time.Duration // it reads the records that are this old
	stallsAt  int           // the collection from which its commit stands still
	commit    int64
	// Since when the oldest unread record, and the exported age, have exceeded alertAge.
	behindSince, pendingSince time.Time
}

type lagModel struct {
	*fixture
	rng       *rand.Rand
	producer  *kafkatest.Producer
	logs      [2]modelLog
	groups    []*modelGroup
	startedAt time.Time // of the exporter
}

// write appends one transaction, whose timestamps may be in the future or missing.
func (m *lagModel) write(partition int32) {
	log, commits := &m.logs[partition], m.rng.IntN(2) == 0
	for range 1 + m.rng.IntN(4) {
		batch := batchOf(1+m.rng.IntN(40), 50)
		switch m.rng.IntN(30) {
		case 0:
			batch = stamped(batch, 1000*time.Hour)
		case 1:
			batch = withoutTimestamp()
		}
		base := m.producer.Produce(m.t, "audit", partition, batch)
		log.end = base + int64(len(batch.Records)) + 1
		for i := 0; commits && i < len(batch.Records); i++ {
			log.records = append(log.records, modelRecord{base + int64(i), time.Now()})
		}
	}
	if commits {
		m.producer.Commit(m.t)
	} else {
		m.producer.Abort(m.t)
	}
}

func (m *lagModel) consume(g *modelGroup) {
	for _, r := range m.logs[g.partition].unread(g.commit) {
		if time.Since(r.writtenAt) >= g.delay {
			g.commit = r.offset + 1
		}
	}
	m.commitAudit(g.name, g.partition, g.commit)
}

// since returns when a condition began to hold, or the zero time.
func since(earlier time.Time, holds bool) time.Time {
	switch {
	case !holds:
		return time.Time{}
	case earlier.IsZero():
		return time.Now()
	}
	return earlier
}

func lasts(since time.Time, d time.Duration) bool { return !since.IsZero() && time.Since(since) >= d }

// check compares the series of a group with the model, and reports whether its alert fires.
func (m *lagModel) check(g *modelGroup, s series, c *testseed.Case) (fires bool) {
	labels := fmt.Sprint(" ", g.name, " audit ", g.partition)
	unread := m.logs[g.partition].unread(g.commit)
	require.Empty(m.t, m.log.String())
	require.Contains(m.t, s.with(labels), "group_readable_lag_seconds"+labels)
	require.GreaterOrEqual(m.t, s["group_readable_lag_records"+labels], float64(len(unread)), g.name)

	g.behindSince = since(g.behindSince, len(unread) > 0 && time.Since(unread[0].writtenAt) > alertAge+2*modelInterval)
	g.pendingSince = since(g.pendingSince, s["group_readable_lag_seconds"+labels] > alertAge.Seconds())
	fires = lasts(g.pendingSince, alertAge)
	// A future timestamp hides the past from a new exporter, which then has to see the age grow.
	if c.Applies("an alert", lasts(g.behindSince, alertAge+modelInterval) && lasts(m.startedAt, 2*alertAge+2*modelInterval)) {
		require.True(m.t, fires, "%+v has not read offset %d: %v", g, unread[0].offset, s.with(labels))
	}
	if c.Applies("no alert", len(unread) == 0 && g.delay == 0) {
		require.False(m.t, fires, "%+v keeps up: %v", g, s.with(labels))
	}
	return fires
}

func TestAlertsFollowTheModel(t *testing.T) {
	const collections = 45
	coverage := testseed.NewCoverage(t, map[string]int{"an alert": 1, "no alert": 20}) // of the checks
	for _, seed := range testseed.Series(t, *modelSeeds) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 1))
			o := options{classify: []lag.Limit{100, lag.DefaultClassify}[rng.IntN(2)], readBudget: []float64{0.01, 16}[rng.IntN(2)]}
			withFixture(t, o, func(t *testing.T, f *fixture) {
				m := &lagModel{fixture: f, rng: rng, startedAt: time.Now()}
				m.producer = f.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: "model"})
				for i := range 8 {
					g := &modelGroup{name: fmt.Sprint("g", i), partition: int32(i % 2), stallsAt: collections}
					switch i / 2 {
					case 0:
						g.stallsAt = 1 + rng.IntN(15)
					case 1:
						g.delay = time.Duration(rng.IntN(20)) * time.Minute
					}
					m.groups = append(m.groups, g)
				}
				busy := [2]int{1, 1 + rng.IntN(15)} // collections per transaction
				restartAt, fired := rng.IntN(collections), 0
				for i := range collections {
					for p := range m.logs {
						if rng.IntN(busy[p]) == 0 {
							m.write(int32(p))
						}
					}
					for _, g := range m.groups {
						if i < g.stallsAt {
							m.consume(g)
						}
					}
					if i == restartAt {
						f.connect(f.groupLag.Leaders.Kgo)
						m.startedAt = time.Now()
					}
					s, fetched := f.after(modelInterval)
					require.LessOrEqual(t, fetched, o.readBudget*1e6+modelBatchBytes)
					for _, g := range m.groups {
						if m.check(g, s, coverage.NewCase()) {
							fired++
						}
					}
				}
				require.Positive(t, fired)
			})
		})
	}
}

package pass

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/scanned"
	"example.com/readcommitted/internal/testkit/testseed"
)

// Scans of random parts of a log with gaps leave a bounded memory that has their first verdicts, and no wrong one.
func TestOutcomesAreTrueAndBounded(t *testing.T) {
	for _, seed := range testseed.Series(t, 50) {
		r := rand.New(rand.NewPCG(seed, 0))
		var log scanned.Batches
		dropped := map[int64]bool{} // by offset; a gap has no entry
		for offset := range int64(3000) {
			if r.IntN(50) == 0 {
				continue
			}
			h, verdict := abortset.Batch{BaseOffset: offset, LastOffset: offset, ProducerID: r.Int64N(2), Kind: abortset.Transactional}, abortset.Deliver
			if r.IntN(4) == 0 {
				verdict = abortset.Drop
			}
			log.Headers = append(log.Headers, h)
			log.Infos = append(log.Infos, scanned.Info{Records: 1})
			log.Verdicts = append(log.Verdicts, verdict)
			dropped[offset] = verdict == abortset.Drop
		}
		var m Outcomes
		for range 50 {
			from := r.IntN(len(log.Headers))
			to := min(len(log.Headers), from+1+r.IntN(600))
			m.remember(&scanned.Batches{Infos: log.Infos[from:to], Headers: log.Headers[from:to], Verdicts: log.Verdicts[from:to]}, nil)
			require.LessOrEqual(t, cap(m.spans), maxSpans)
			for _, h := range log.Headers[from:min(to, from+maxScanSpans)] {
				_, known := m.find(h.BaseOffset)
				require.True(t, known, "seed %d", seed)
			}
			end := int64(0)
			for _, sp := range m.spans {
				require.True(t, end <= sp.first && sp.first < sp.end, "seed %d", seed)
				end = sp.end
				for offset := sp.first; offset < sp.end; offset++ {
					if drop, exists := dropped[offset]; !exists || drop != m.Aborted(offset) {
						require.Fail(t, "a wrong span", "seed %d, offset %d", seed, offset)
					}
				}
			}
		}
	}
}

func TestSpanOfAPlainBatchDecidesNoTransaction(t *testing.T) {
	m := Outcomes{spans: []span{{first: 2, end: 3, abortedBy: noProducer}}}
	headers := []abortset.Batch{
		{BaseOffset: 1, LastOffset: 1, ProducerID: 7, Kind: abortset.Transactional},
		{BaseOffset: 2, LastOffset: 2, Kind: abortset.Plain},
	}
	require.False(t, m.recall(headers, make([]abortset.Verdict, 2)))
}

func TestNewSpanShortensOneWithAnotherOutcome(t *testing.T) {
	m := Outcomes{spans: []span{{first: 2, end: 6, abortedBy: noProducer}}}
	m.insert([]span{{first: 1, end: 4, abortedBy: 7}})
	require.Equal(t, []span{{first: 1, end: 4, abortedBy: 7}, {first: 4, end: 6, abortedBy: noProducer}}, m.spans)
}

package inspect

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testseed"
	"example.com/readcommitted/segment"
)

// servedLog returns the batches from an offset on. N is a plain record, and T1, C1 and A1 are producer 1's
// record, commit and abort. Its fence F1 and a lost batch "-" only take an offset.
func servedLog(entries []string, from int64) (log bt.Log) {
	for offset := from; offset < int64(len(entries)); offset++ {
		entry := entries[offset]
		switch producer := int64(entry[len(entry)-1] - '0'); entry[0] {
		case 'N':
			log = append(log, bt.Data(offset, offset))
		case 'T':
			first := offset
			for offset+1 < int64(len(entries)) && entries[offset+1] == entry { // a batch for each would take many requests
				offset++
			}
			log = append(log, bt.Data(first, offset).Txn(producer))
		case 'C':
			log = append(log, bt.Commit(offset, producer))
		case 'A':
			log = append(log, bt.Abort(offset, producer))
		}
	}
	return log
}

func TestFencesAreToldFromLosses(t *testing.T) {
	kafkatest.Slow(t)
	long := strings.Repeat("T1 ", fenceLookBack+1)
	for name, tt := range map[string]struct {
		log    string
		offset int
		want   status
	}{
		"fence":                         {"N F1 T1 C1", 1, fence},
		"fence inside a transaction":    {"N F1 T1 F2 T2 C1 A2", 2, committed},
		"claimed after the marker":      {"F1 T1 F2 C1 N T2 C2", 1, committed},
		"transaction without data":      {"F1 T1 F2 A2 C1", 1, committed},
		"long transaction":              {"F1 " + long + "F2 T2 C1 C2", fenceLookBack + 1, committed},
		"lost marker among fences":      {"F1 T1 - F1 T1 C1", 1, unknown},
		"lost marker without fences":    {"N T1 - T1 T2 C1 C2", 1, unknown},
		"lost marker of a long one":     {"N " + long + "- T1 T2 C1 C2", fenceLookBack + 1, unknown},
		"lost marker among long ones":   {"T2 " + long + "C2 T1 - T1 T2 C1 C2", fenceLookBack + 3, unknown},
		"lost record after a long one":  {long + "C1 - T1 C1", fenceLookBack + 2, unknown},
		"later one without a fence":     {"N - T1 C1 T1 C1", 1, unknown},
		"earlier one without a fence":   {"T1 C1 - T2 C2", 2, unknown},
		"hole before the last marker":   {"F1 T1 - C1 T1 C1", 1, unknown},
		"lost record before its marker": {"N - C1", 1, unknown},
		"no transactions":               {"N - N", 1, unknown},
	} {
		t.Run(name, func(t *testing.T) {
			c := kafkatest.Fake(t, kafkatest.Config{})
			topic, brokers := c.Topic(t, kafkatest.TopicConfig{}), "-b"+c.Addrs()[0]
			c.ForgeLog(t, topic, nil, servedLog(strings.Fields(tt.log), 0)...)
			code := 0
			if tt.want == unknown {
				code = 4
			}
			require.Equal(t, tt.want, rccJSON[explanation](t, code, "explain", fmt.Sprintf("%s/0@%d", topic, tt.offset), brokers).Status)
			for _, command := range []string{"count", "timeline"} {
				_, stderr := rcc(t, code, command, topic, brokers)
				require.Equal(t, code == 0, strings.Contains(stderr, "assuming that those are fences"), stderr)
				require.Equal(t, code != 0, strings.Contains(stderr, "skips offsets"), stderr)
			}
		})
	}
}

func TestFenceIsClaimedAfterTheSampledEnd(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		tg := fourRecords(t, c, "delete")
		write := c.ForgeLog(t, tg.topic, nil, servedLog(strings.Fields("N F1 N"), 0)...)
		require.Contains(t, scanResult(t, c, tg, func() { write(bt.Data(3, 3).Txn(1)) }), "2 plain, 1 gaps")
		require.NoError(t, tg.problems.Err())
	})
}

func TestFenceAtTheEndIsNotAwaitedForLong(t *testing.T) {
	head, empty := batches(bt.Data(0, 2)), fetched{LastStableOffset: 3, HighWatermark: 4}
	for want, responses := range map[string][]fetched{
		"only its fence": {head, empty},
		"4 plain":        {head, empty, empty, empty, empty, batches(bt.Data(3, 3))},
	} {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			tg := fourRecords(t, c, "delete")
			respond(c, responses...)
			began := time.Now()
			require.Contains(t, scanResult(t, c, tg, func() {}), want)
			require.Less(t, time.Since(began), 5*time.Second)
		})
	}
}

// A log with fences balances from every offset, and no longer once it has lost a batch.
func TestRandomFences(t *testing.T) {
	balances := func(entries []string, from int64) bool {
		ledger, end := newFenceLedger(from), int64(len(entries))
		reader := batchReader{end: end, epoch: -1, add: func(b *segment.Batch) error {
			ledger.add(b)
			return nil
		}}
		_, err := reader.read(servedLog(entries, from).Bytes(), from)
		require.NoError(t, err)
		ledger.reach(end)
		return ledger.balanced()
	}
	for _, seed := range testseed.Series(t, 100) {
		random := rand.New(rand.NewPCG(seed, 0))
		var entries []string
		open := make([]bool, 4)
		for len(entries) < 30 || slices.Contains(open, true) {
			switch p := random.IntN(len(open)); {
			case !open[p] && len(entries) < 30:
				entries = append(entries, fmt.Sprint("F", p))
				open[p] = true
			case !open[p]:
				entries = append(entries, "N")
			case random.IntN(2) == 0:
				entries = append(entries, fmt.Sprint("T", p))
			default:
				entries = append(entries, fmt.Sprint("C", p))
				open[p] = false
			}
		}
		for i, entry := range entries {
			require.True(t, balances(entries, int64(i)), "seed %d: %v from %d", seed, entries, i)
			lossy := slices.Replace(slices.Clone(entries), i, i+1, "-")
			require.Equal(t, entry[0] == 'F', balances(lossy, 0), "seed %d: %v", seed, lossy)
		}
	}
}

package consume

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

const abortedProducer = 9

// forgedLog answers the Fetch requests for a partition as a broker does. The transactions of
// abortedProducer are aborted, and have no markers.
type forgedLog struct {
	batches    [][]byte
	start, end int64
	fetched    int // bytes
	onFetch    func()
}

// add appends n batches of the given records, each with a value of that size.
func (l *forgedLog) add(n int, records int64, size int, change func(batchtest.Batch) batchtest.Batch) *forgedLog {
	for range n {
		l.batches = append(l.batches, change(batchtest.Data(l.end, l.end+records-1).Size(size)).Bytes())
		l.end += records
	}
	return l
}

func (l *forgedLog) gap(offsets int64) *forgedLog {
	l.end += offsets
	return l
}

// unlisted appends a transaction of n batches that no response lists.
func (l *forgedLog) unlisted(n int, marker func(offset, producerID int64) batchtest.Batch) *forgedLog {
	const producer = abortedProducer + 1
	l.add(n, 10, 1000, func(b batchtest.Batch) batchtest.Batch { return b.Txn(producer) })
	return l.add(1, 1, 0, func(batchtest.Batch) batchtest.Batch { return marker(l.end, producer) })
}

func plain(b batchtest.Batch) batchtest.Batch   { return b }
func aborted(b batchtest.Batch) batchtest.Batch { return b.Txn(abortedProducer) }
func corrupt(b batchtest.Batch) batchtest.Batch { return b.Flip(70) }

// from returns the batches from the one with an offset on, up to limit bytes. The first is whole.
func (l *forgedLog) from(offset int64, limit int) (raw []byte) {
	for _, b := range l.batches {
		switch last := int64(binary.BigEndian.Uint64(b)) + int64(binary.BigEndian.Uint32(b[23:])); {
		case last < offset:
		case len(raw) > 0 && len(raw)+len(b) > limit:
			return append(raw, b[:max(0, limit-len(raw))]...)
		default:
			raw = append(raw, b...)
		}
	}
	return raw
}

func (l *forgedLog) serveOffsets(fake *kfake.Cluster) {
	fake.ControlKey(kmsg.ListOffsets.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		req, _ := r.(*kmsg.ListOffsetsRequest)
		part := kmsg.NewListOffsetsResponseTopicPartition()
		part.Offset = map[bool]int64{true: l.end, false: l.start}[req.Topics[0].Partitions[0].Timestamp == -1]
		return &kmsg.ListOffsetsResponse{Version: req.Version, Topics: []kmsg.ListOffsetsResponseTopic{
			{Topic: "t", Partitions: []kmsg.ListOffsetsResponseTopicPartition{part}},
		}}, nil, true
	})
}

func (l *forgedLog) serve(fake *kfake.Cluster) {
	l.serveOffsets(fake)
	fake.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fake.KeepControl()
		req, _ := r.(*kmsg.FetchRequest)
		if l.onFetch != nil {
			fake.SleepControl(l.onFetch)
		}
		asked, part := req.Topics[0].Partitions[0], batchtest.Log{}.Partition(batchtest.Aborted(abortedProducer, 0))
		part.HighWatermark = l.end
		part.LastStableOffset = l.end
		if asked.FetchOffset < l.start {
			part.ErrorCode = kerr.OffsetOutOfRange.Code
		} else {
			part.RecordBatches = l.from(asked.FetchOffset, int(asked.PartitionMaxBytes))
		}
		l.fetched += len(part.RecordBatches)
		return &kmsg.FetchResponse{Version: req.Version, Topics: []kmsg.FetchResponseTopic{
			{Topic: "t", TopicID: req.Topics[0].TopicID, Partitions: []kmsg.FetchResponseTopicPartition{*part}},
		}}, nil, true
	})
}

// search returns the start of the last n records, and the messages.
func (l *forgedLog) search(t *testing.T, n int64) (from int64, stderr string, err error) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		require.NoError(t, c.Fake().CreateTopic("t", 1, map[string]string{"cleanup.policy": "compact"}))
		l.serve(c.Fake())
		var messages strings.Builder
		var failed failures
		spec := readSpec{topics: []string{"t"}, from: cli.Bound{Kind: cli.FromEnd}, until: cli.Bound{Kind: cli.AtStable}, last: n}
		f := &lastFinder{app: cli.NewApp(nil, nil, &messages), leaders: newLeaders(c.Client(t)), spec: spec}
		ranges, resolveErr := resolveRanges(t.Context(), f.leaders, spec, &failed)
		require.NoError(t, resolveErr)
		ranges, resolveErr = f.start(t.Context(), ranges, &failed)
		require.NoError(t, resolveErr)
		if err = failed.Err(); err == nil {
			from = ranges[0].from
		}
		stderr = messages.String()
	})
	return from, stderr, err
}

func TestSearchFetchesLittleMoreThanTheLogThatIsNeeded(t *testing.T) {
	// Each log begins with 4 MB in the offsets 0 to 3999.
	for name, test := range map[string]struct {
		tail       func(*forgedLog)
		last, want int64
	}{
		"one record":          {func(*forgedLog) {}, 1, 3999},
		"many":                {func(*forgedLog) {}, 1234, 2766},
		"more than there are": {func(*forgedLog) {}, 1 << 62, 0},
		"aborted records":     {func(l *forgedLog) { l.add(100, 10, 1000, aborted) }, 3, 3997},
		"much smaller ones":   {func(l *forgedLog) { l.add(200, 100, 1, aborted) }, 3, 3997},
		"much larger batches": {func(l *forgedLog) { l.add(5, 200, 1000, aborted) }, 3, 3997},
		"an unlisted abort":   {func(l *forgedLog) { l.unlisted(20, batchtest.Commit).unlisted(50, batchtest.Abort) }, 150, 4050},
		"a gap":               {func(l *forgedLog) { l.gap(1<<40).add(1, 1, 100, plain) }, 500, 3501},
		"a compacted tail":    {func(l *forgedLog) { l.gap(1 << 20) }, 500, 3500},
		"a compacted batch": {func(l *forgedLog) {
			l.add(1, 10, 1, func(b batchtest.Batch) batchtest.Batch { return b.Keep(4002, 4007) })
		}, 2, 4002},
		"an earlier corrupt one": {func(l *forgedLog) { l.add(1, 10, 1, corrupt).add(1, 2, 1, plain).add(50, 10, 1, aborted) }, 2, 4010},
	} {
		t.Run(name, func(t *testing.T) {
			l := new(forgedLog).add(400, 10, 1000, plain)
			test.tail(l)
			from, _, err := l.search(t, test.last)
			require.NoError(t, err)
			require.Equal(t, test.want, from)
			needed := len(l.from(from, 1<<30))
			t.Log(l.fetched, "bytes for", needed)
			require.Less(t, l.fetched, needed*4/3+150<<10)
		})
	}
}

func TestSearchFailsAtACorruptBatchThatItNeeds(t *testing.T) {
	_, _, err := new(forgedLog).add(5, 10, 1, plain).add(1, 10, 1, corrupt).add(50, 10, 1, aborted).search(t, 1)
	require.ErrorContains(t, err, "searching t/0")
	require.ErrorContains(t, err, "crc")
}

func TestSearchFollowsRetention(t *testing.T) {
	l := new(forgedLog).add(10, 10, 1, plain).add(50, 10, 1, aborted)
	l.onFetch = func() { l.start = 95 }
	from, _, err := l.search(t, 50)
	require.NoError(t, err)
	require.EqualValues(t, 95, from)
}

func TestOnlyALongSearchShowsProgress(t *testing.T) {
	for delay, want := range map[time.Duration]string{0: "^$", time.Second: `searching at read_committed for the last records: [1-9]\d* of at most 5001 offsets`} {
		l := new(forgedLog).add(1, 1, 1, plain).add(500, 10, 100, aborted)
		l.onFetch = func() { time.Sleep(delay) }
		_, stderr, err := l.search(t, 1)
		require.NoError(t, err)
		require.Regexp(t, want, stderr)
	}
}

package progress

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	testID = TopicID{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}
	sample = Description{testID, []span{{1000, 1500, 3}, {1502, 90_000, 4}}, []Unfinished{{KeyOf([]byte("tenant-7")), 1000}, {KeyOf(nil), 1300}}}
)

// Releases have stored these strings. They must keep their meaning.
func TestGoldenStrings(t *testing.T) {
	require.EqualValues(t, 0xe3069283, KeyOf([]byte("123456789")), "the check value of CRC-32C")
	for _, golden := range []struct {
		metadata  string
		committed int64
		want      Description
	}{
		{"rcworker/1:AQIDBAUGBwgJCgsMDQ4PEOgHAgD0AwMCsrMFBP9q5FAAAAAAAKwCfA9MAw", 1000, sample},
		{"rcworker/1:AQIDBAUGBwgJCgsMDQ4PEAABAAEA0DkzBg", 0, Description{testID, []span{{0, 1, 0}}, nil}},
	} {
		metadata, complete := golden.want.Encode(golden.committed, 4096)
		require.True(t, complete)
		require.Equal(t, golden.metadata, metadata)
		require.Equal(t, golden.want, Decode(golden.metadata, golden.committed))
		require.Equal(t, golden.want, Decode(golden.metadata+";partitions=3", golden.committed))
	}
}

func TestDoubtfulMetadataIsIgnored(t *testing.T) {
	metadata, _ := sample.Encode(1000, 4096)
	require.Zero(t, Decode(metadata, 999))
	require.Zero(t, Decode(metadata, 1001))
	for i := range metadata {
		require.Zero(t, Decode(metadata[:i], 1000))
		for _, c := range []byte("A2z/=\x00") {
			if changed := []byte(metadata); changed[i] != c {
				changed[i] = c
				require.Zero(t, Decode(string(changed), 1000))
			}
		}
	}
}

func TestSummarize(t *testing.T) {
	for name, test := range map[string]struct {
		id         TopicID
		epoch      int32
		start, end int64
		want       Summary
	}{
		"the whole log":     {testID, 4, 0, 100_000, Summary{Offsets: 89_000, End: 90_000, Keys: 2}},
		"a part":            {testID, -1, 1400, 1600, Summary{Offsets: 200, End: 1600, Keys: 2}},
		"a start in a gap":  {testID, -1, 1501, 1600, Summary{Offsets: 98, End: 1600, Keys: 2}},
		"an end before all": {testID, 4, 2000, 1000, Summary{Keys: 2}},
		"another topic":     {TopicID{9}, 4, 0, 100_000, Summary{}},
		"an earlier epoch":  {testID, 3, 0, 100_000, Summary{}},
	} {
		got, ok := sample.Summarize(test.id, test.epoch, test.start, test.end)
		require.Equal(t, test.want, got, name)
		require.Equal(t, test.want != Summary{}, ok, name)
	}
	_, ok := Description{}.Summarize(TopicID{}, 0, 0, 1)
	require.False(t, ok)
}

func TestDescriptionCoversNothingBelowTheOffsetThatIsSent(t *testing.T) {
	metadata, _ := sample.Encode(1501, 4096)
	got := Decode(metadata, 1501)
	require.Equal(t, []span{{1502, 90_000, 4}}, got.spans)
	require.Equal(t, []Unfinished{{sample.keys[0].Key, 1501}, {sample.keys[1].Key, 1501}}, got.keys)
	metadata, complete := sample.Encode(90_000, 4096)
	require.Empty(t, metadata)
	require.True(t, complete)
}

// Keys take most of the room in the metadata.
func TestDescriptionOmitsKeysAfterTheLastFinishedRecord(t *testing.T) {
	var l Log
	l.From(Source{TopicID: testID})
	r := kgo.Record{Topic: "t"}
	for ; r.Offset < 4; r.Offset++ {
		l.Add(&r, Key(r.Offset))
	}
	l.Finish(1)
	got := l.Describe(0, []Unfinished{{0, 0}, {2, 2}, {3, 3}})
	require.Equal(t, Description{testID, []span{{0, 2, 0}}, []Unfinished{{0, 0}}}, got)
}

func TestManyLeaderChangesFit(t *testing.T) {
	d := Description{topicID: testID}
	for epoch := range int32(128) {
		d.spans = append(d.spans, span{int64(epoch) * 1000, int64(epoch)*1000 + 999, epoch})
	}
	metadata, complete := d.Encode(0, 4096)
	require.True(t, complete)
	require.Equal(t, d, Decode(metadata, 0))
}

func TestEndIsLoweredUntilTheDescriptionFits(t *testing.T) {
	d := Description{topicID: testID}
	for i := range int64(1000) {
		d.keys = append(d.keys, Unfinished{Key(i), 10 * i})
	}
	for _, spans := range []int64{1, 100} {
		d.spans = nil
		for i := range spans {
			d.spans = append(d.spans, span{i * 10_000 / spans, (i + 1) * 10_000 / spans, int32(i)})
		}
		for _, limit := range []int{0, 11, 50, 64, 300, 4096, 10_000} {
			metadata, complete := d.Encode(0, limit)
			require.LessOrEqual(t, len(metadata), limit)
			require.Equal(t, limit == 10_000, complete)
			if got := Decode(metadata, 0); metadata != "" {
				require.Equal(t, d.keys[:got.spans[len(got.spans)-1].end/10], got.keys)
			}
		}
	}
}

// The payload gets a valid checksum, so that the fuzzer reaches the parser.
func FuzzDecode(f *testing.F) {
	metadata, _ := sample.Encode(1000, 4096)
	payload, _ := encoding.DecodeString(metadata[len(prefix):])
	f.Add(payload[:len(payload)-checksumBytes], int64(1000))
	f.Add(slices.Concat(testID[:], []byte{0}, binary.AppendUvarint(nil, math.MaxInt64)), int64(0))
	f.Add(slices.Concat(testID[:], []byte{0, 1, 1}, binary.AppendUvarint(nil, math.MaxInt64), []byte{0}), int64(0))
	f.Fuzz(func(t *testing.T, payload []byte, committed int64) {
		metadata := prefix + encoding.EncodeToString(binary.BigEndian.AppendUint32(slices.Clone(payload), crc32.Checksum(payload, castagnoli)))
		previous := committed
		for _, s := range Decode(metadata, committed).spans {
			require.True(t, previous <= s.start && s.start < s.end && s.epoch >= 0)
			previous = s.end
		}
		sum, _ := Decode(metadata, committed).Summarize(testID, -1, 0, math.MaxInt64)
		require.True(t, sum.Offsets == 0 || sum.Offsets > 0 && sum.Offsets <= math.MaxInt64-committed)
		var l Log
		l.Inherit(metadata, committed)
		l.From(Source{TopicID: testID})
		l.Add(&kgo.Record{Topic: "t", Offset: max(0, committed) % math.MaxInt64}, 0)
		again, _ := l.Describe(l.Next(), nil).Encode(l.Next(), 4096)
		require.LessOrEqual(t, len(again), 4096)
	})
}

package inspect

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// lostMarker lacks the marker at offset 1.
var lostMarker = bt.Log{bt.Data(0, 0).Txn(7), bt.Data(2, 2).Txn(7).Epoch(1), bt.Commit(3, 7).Epoch(2)}

// requireMissingMarker checks each command on a source whose only unknown record is at offset 0.
func requireMissingMarker(t *testing.T, source, flag string) {
	t.Helper()
	e := rccJSON[explanation](t, 4, "explain", source+"@0", flag)
	require.Equal(t, unknown, e.Status)
	require.True(t, e.MarkerMissing, e.Reason)
	require.Nil(t, e.Marker)
	require.EqualValues(t, 1, rccJSON[countReport](t, 4, "count", source, flag).Total.Unknown)
	out, errs := rcc(t, 4, "timeline", source, flag, "-J")
	require.Contains(t, out, `"unknown":1`)
	require.Contains(t, errs, "a marker is missing")
}

func TestMissingMarkerInDirectory(t *testing.T) {
	writeLog(t, map[int]bt.Log{0: lostMarker})
	requireMissingMarker(t, "orders-0", "-q")
	require.Equal(t, compacted, rccJSON[explanation](t, 0, "explain", "orders-0@1").Status)
	require.True(t, rccJSON[explanation](t, 0, "explain", "orders-0@2").Delivered)
	out, _ := rcc(t, 4, "segment", "read", "orders-0", "-f", "%o ")
	require.Equal(t, "2 ", out)
	out, _ = rcc(t, 4, "segment", "txns", "orders-0")
	require.Regexp(t, "@0 unknown .*\n.*@2 committed", out)
	out, _ = rcc(t, 3, "segment", "verify", "orders-0", "-J")
	require.Regexp(t, `a marker is missing.*"repair":`, out)
	rcc(t, 0, "segment", "dump", "orders-0")
}

func TestMissingMarkerInTopic(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic := fourRecords(t, c, "compact").topic
	respond(c, batches(lostMarker...))
	requireMissingMarker(t, topic+"/0", "-b"+c.Addrs()[0])
}

func TestUnwrittenMarkerNeedsNoRebuild(t *testing.T) {
	log := bt.Log{bt.Data(0, 0).Txn(7), bt.Data(1, 1).Txn(7).Epoch(1), bt.Commit(2, 7).Epoch(2)}
	c := kafkatest.Fake(t, kafkatest.Config{})
	topic := fourRecords(t, c, "delete").topic
	respond(c, batches(append(log, bt.Data(3, 3))...))
	requireMissingMarker(t, topic+"/0", "-b"+c.Addrs()[0])

	writeLog(t, map[int]bt.Log{0: log})
	requireMissingMarker(t, "orders-0", "-q")
	out, _ := rcc(t, 4, "segment", "read", "orders-0", "-f", "%o ")
	require.Equal(t, "1 ", out)
	out, errs := rcc(t, 3, "segment", "verify", "orders-0")
	require.Contains(t, out, "producer 7 wrote offsets 0 to 0")
	require.NotContains(t, out+errs, "rebuild")
}

func TestCountNamesEachMissingMarkerUpToALimit(t *testing.T) {
	kafkatest.Slow(t)
	for _, markers := range []int{15, 25, cli.MaxMissingMarkers, cli.MaxMissingMarkers + 2} {
		var log bt.Log
		for i := range markers + 1 {
			log = append(log, bt.Data(int64(i), int64(i)).Txn(7).Epoch(int16(i)))
		}
		log = append(log, bt.Commit(int64(markers+1), 7).Epoch(int16(markers+1)))
		c := kafkatest.Fake(t, kafkatest.Config{})
		topic := c.Topic(t, kafkatest.TopicConfig{})
		c.Produce(t, topic, 0, kafkatest.Values(make([]string, len(log))...))
		respond(c, batches(log...))
		writeLog(t, map[int]bt.Log{0: log})
		for _, source := range [][]string{{topic, "-b" + c.Addrs()[0]}, {"orders-0"}} {
			_, errs := rcc(t, 4, append([]string{"count"}, source...)...)
			require.Equal(t, min(markers, cli.MaxMissingMarkers), strings.Count(errs, "a marker is missing"), source)
			require.Equal(t, markers > cli.MaxMissingMarkers, strings.Contains(errs, "left out"), source)
			require.Equal(t, markers > cli.MaxMissingMarkers, strings.Contains(errs, "warning: 2 more missing markers left out"), source)
		}
	}
}

func TestCleanerOvertakesTheRead(t *testing.T) {
	head, rest := batches(lostMarker[0]), batches(lostMarker[1:]...) // rest follows a gap, so each read fetches it twice
	for name, tt := range map[string]struct {
		responses []fetched
		code      int
		want      string
	}{
		"removed":    {[]fetched{head, rest}, 0, "compaction removed the record"},
		"emptied":    {[]fetched{head, rest, rest, batches(bt.Empty(0, 0).Txn(7))}, 0, "compaction removed the record"},
		"every time": {[]fetched{head, rest, rest, rest, rest, head, rest, rest, rest, rest, head, rest}, 4, "overtook 3 reads"},
	} {
		t.Run(name, func(t *testing.T) {
			c := kafkatest.Fake(t, kafkatest.Config{})
			topic := fourRecords(t, c, "compact").topic
			respond(c, tt.responses...)
			out, errs := rcc(t, tt.code, "explain", topic+"/0@0", "-b", c.Addrs()[0])
			require.Contains(t, out+errs, tt.want)
			require.NotContains(t, out+errs, "is missing")
		})
	}
}

package main

import (
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// oddLogEnd is the end of a log with a record at each offset, except that compaction has removed 30 to 34.
const oddLogEnd = 40

// oddResponse returns the batches and the throttle time of a command's nth response below the log's end. A plain
// one would have a batch for each of the offsets.
type oddResponse func(n int64, offsets []int64) (log batchtest.Log, throttleMillis int32)

func plainResponse(_ int64, offsets []int64) (log batchtest.Log, _ int32) {
	for _, o := range offsets {
		log = append(log, batchtest.Data(o, o))
	}
	return log, 0
}

func rebuiltResponse(_ int64, offsets []int64) (batchtest.Log, int32) {
	return batchtest.Log{batchtest.Data(0, offsets[len(offsets)-1]).Keep(offsets...)}, 0
}

func jumpingOnce(respond oddResponse) oddResponse {
	return func(n int64, offsets []int64) (batchtest.Log, int32) {
		if n == 1 {
			offsets = []int64{oddLogEnd - 1}
		}
		return respond(n, offsets)
	}
}

// runOnOddLog returns the stdout of a command. The group g has committed offset 10 of the topic t.
func runOnOddLog(t *testing.T, respond oddResponse, args string) string {
	t.Helper()
	c := kafkatest.Fake(t, kafkatest.Config{})
	require.NoError(t, c.Fake().CreateTopic("t", 1, map[string]string{"cleanup.policy": "compact"}))
	for range oddLogEnd {
		c.Produce(t, "t", 0, kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte("k")}}})
	}
	require.NoError(t, c.Admin().CommitAllOffsets(t.Context(), "g", kadm.OffsetsList{{Topic: "t", At: 10, LeaderEpoch: -1}}.Offsets()))
	var responses atomic.Int64
	c.Fake().ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.Fake().KeepControl()
		req, resp := r.(*kmsg.FetchRequest), r.ResponseKind().(*kmsg.FetchResponse)
		for _, topic := range req.Topics {
			var offsets []int64
			for o := topic.Partitions[0].FetchOffset; o < oddLogEnd && len(offsets) < 7; o++ {
				if o < 30 || o > 34 {
					offsets = append(offsets, o)
				}
			}
			var log batchtest.Log
			if len(offsets) > 0 {
				log, resp.ThrottleMillis = respond(responses.Add(1), offsets)
			}
			p := log.Partition(nil)
			p.LogStartOffset = 0
			p.HighWatermark = oddLogEnd
			p.LastStableOffset = oddLogEnd
			resp.Topics = []kmsg.FetchResponseTopic{{TopicID: topic.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{*p}}}
		}
		return resp, nil, true
	})
	return string(requireExit(t, cli.ExitOK, append(strings.Fields(args), "-b", c.Addrs()[0])...))
}

func TestOddResponsesChangeNoResult(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	const audit, everything = "check audit t -J", `(?s).+`
	odd := map[string]oddResponse{
		"rebuilt": rebuiltResponse, "jump": jumpingOnce(plainResponse), "jump, rebuilt": jumpingOnce(rebuiltResponse),
		"jump to an emptied batch": func(n int64, offsets []int64) (batchtest.Log, int32) {
			if n == 1 {
				return batchtest.Log{batchtest.Empty(oddLogEnd-1, oddLogEnd-1)}, 0
			}
			return plainResponse(n, offsets)
		},
		"throttled": func(n int64, offsets []int64) (batchtest.Log, int32) {
			if n <= 5 {
				return nil, 1
			}
			return plainResponse(n, offsets)
		},
	}
	for args, pattern := range map[string]string{
		"count t": `(?s).+ offsets`, "timeline t": everything, "timeline t --from 12": everything,
		"consume t --last 12 -e stable -f %o,": everything,
		"explain t/0@12 -J":                    `"status":"\w+`, "explain t/0@32 -J": `"status":"\w+`, "lag -g g t -J": `"status":"\w+`,
		audit: `"records":\d+`,
	} {
		result := regexp.MustCompile(pattern)
		want := result.FindString(runOnOddLog(t, plainResponse, args))
		require.NotEmpty(t, want, args)
		for name, respond := range odd {
			if args == audit && strings.HasPrefix(name, "jump") { // that is a finding
				continue
			}
			t.Run(args+" "+name, func(t *testing.T) {
				require.Equal(t, want, result.FindString(runOnOddLog(t, respond, args)))
			})
		}
	}
}

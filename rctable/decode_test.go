package rctable_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rctable"
)

func TestFailureOfDecodeConcernsOnlyItsKey(t *testing.T) {
	withTopic(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		for _, value := range []string{"1", "text", "panic"} {
			c.Produce(t, topic, 0, set(value, []byte("0")))
			c.Produce(t, topic, 0, set(value, []byte(value)))
		}
		prices := openWith(t, topic, func(r *kgo.Record) (int, error) {
			if string(r.Value) == "panic" {
				panic("no price")
			}
			return strconv.Atoi(string(r.Value))
		}, c.Options()...)
		require.Equal(t, map[string]int{"1": 1}, maps.Collect(prices.All()))
		_, found, err := prices.Get("text")
		require.False(t, found)
		require.ErrorIs(t, err, strconv.ErrSyntax)
		_, _, err = prices.Get("panic")
		require.ErrorContains(t, err, "offset 5: decode: panic: no price")
		require.ErrorContains(t, prices.Err(), "rejected 2 keys")

		c.Produce(t, topic, 0, set("text", []byte("2")))
		c.Produce(t, topic, 0, set("panic", nil))
		require.NoError(t, prices.Sync(t.Context()))
		require.NoError(t, prices.Err())
		require.Equal(t, 2, prices.Len())
	})
}

func TestRejectedKeyHeals(t *testing.T) {
	withTopic(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		c.Produce(t, topic, 0, set("tea", []byte("3")))
		repaired := time.Now().Add(20 * time.Second)
		var log bytes.Buffer
		prices := openWith(t, topic, func(r *kgo.Record) (string, error) {
			if time.Now().Before(repaired) || len(r.Value) == 0 {
				return "", errors.New("the registry is down")
			}
			return asText(r)
		}, append(c.Options(), rcconsumer.WithSlog(slog.New(slog.NewTextHandler(&log, nil))))...)
		require.False(t, prices.Health().Ready)
		require.Equal(t, rctable.CauseUndecodable, prices.Health().Details[0].Cause)
		awaitErr(t, prices, nil)
		require.Equal(t, 1, prices.Len())
		require.True(t, prices.Health().Ready)

		c.Produce(t, topic, 0, set("tea", []byte{}))
		require.NoError(t, prices.Sync(t.Context()))
		require.Error(t, prices.Err())
		require.True(t, prices.Health().Ready, "one record must not take each replica out of service")
		prices.Close()
		require.Equal(t, 1, strings.Count(log.String(), "the registry is down"))
	})
}

func TestCloseEndsTheContextOfDecodeAndWaits(t *testing.T) {
	withTopic(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		began, ended := make(chan struct{}), false
		prices := openWith(t, topic, func(r *kgo.Record) (string, error) {
			close(began)
			<-r.Context.Done()
			time.Sleep(time.Minute)
			ended = true
			return "", r.Context.Err()
		}, c.Options()...)
		c.Produce(t, topic, 0, set("tea", []byte("3")))
		<-began
		prices.Close()
		require.True(t, ended)
		require.NotErrorIs(t, prices.Err(), context.Canceled)
	})
}

// The consumer reuses the memory of its records and responses.
func TestDecodeMayKeepAndChangeItsRecord(t *testing.T) {
	withTopic(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		records := openWith(t, topic, func(r *kgo.Record) (*kgo.Record, error) {
			r.Key = append(r.Key, '!')
			return r, nil
		}, c.Options()...)
		valueOf := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, 100_000) }
		for i := range 20 {
			c.Produce(t, topic, 0, kafkatest.Batch{Records: []kafkatest.Record{
				{Key: []byte(strconv.Itoa(i)), Value: valueOf(i), Headers: []kmsg.Header{{Key: "h", Value: valueOf(i)}}},
			}})
			require.NoError(t, records.Sync(t.Context()))
		}
		for i := range 20 {
			r, _, err := records.Get(strconv.Itoa(i))
			require.NoError(t, err)
			require.EqualValues(t, i, r.Offset)
			require.True(t, bytes.Equal(valueOf(i), r.Value) && bytes.Equal(valueOf(i), r.Headers[0].Value), i)
		}
	})
}

func TestLastingFailuresTakeLittleTimeAndDelayNoOtherRetry(t *testing.T) {
	withTopic(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		for i := range 200 {
			c.Produce(t, topic, 0, set(strconv.Itoa(i), []byte("bad")))
		}
		const failureTime = 10 * time.Millisecond
		var failures, triesOfTea atomic.Int64
		prices := openWith(t, topic, func(r *kgo.Record) (string, error) {
			if string(r.Key) == "tea" && triesOfTea.Add(1) > 1 {
				return asText(r)
			}
			failures.Add(1)
			time.Sleep(failureTime)
			return "", errors.New("unknown schema")
		}, c.Options()...)
		failures.Store(0)
		const waited = 10 * time.Minute
		time.Sleep(waited)
		require.Positive(t, failures.Load())
		require.LessOrEqual(t, time.Duration(failures.Load())*failureTime, waited/20)

		c.Produce(t, topic, 0, set("tea", []byte("3")))
		written := time.Now()
		awaitValues(t, prices, map[string]string{"tea": "3"})
		require.Less(t, time.Since(written), 4*time.Second)
	})
}

func TestDeadlineOfOpenEndsTheContextOfDecode(t *testing.T) {
	withTopic(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		c.Produce(t, topic, 0, set("tea", []byte("3")))
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		_, err := rctable.Open(ctx, topic, func(r *kgo.Record) (string, error) {
			<-r.Context.Done()
			return "", r.Context.Err()
		}, append(c.Options(), quiet())...)
		require.ErrorIs(t, err, context.DeadlineExceeded)
	})
}

type keepingHook struct{ records *[]*kgo.Record }

func (h keepingHook) OnFetchRecordBuffered(r *kgo.Record) { *h.records = append(*h.records, r) }

func TestFetchHookMayKeepItsRecords(t *testing.T) {
	withTopic(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		var kept []*kgo.Record
		prices := open(t, topic, append(c.Options(), kgo.WithHooks(keepingHook{&kept}))...)
		for i := range 20 {
			c.Produce(t, topic, 0, set(strconv.Itoa(i), []byte("3")))
			require.NoError(t, prices.Sync(t.Context()))
		}
		prices.Close()
		require.Len(t, kept, 20)
		for i, r := range kept {
			require.Equal(t, strconv.Itoa(i), string(r.Key))
		}
	})
}

func TestKeysHealBesideManyThatNeverDo(t *testing.T) {
	kafkatest.Slow(t)
	withTopic(t, func(t *testing.T, c *kafkatest.Cluster, topic string) {
		for i := range 300 {
			c.Produce(t, topic, 0, set(strconv.Itoa(i), []byte(strconv.FormatBool(i%6 == 0))))
		}
		repaired := time.Now().Add(20 * time.Minute)
		prices := openWith(t, topic, func(r *kgo.Record) (string, error) {
			if string(r.Value) == "true" && time.Now().After(repaired) {
				return asText(r)
			}
			time.Sleep(10 * time.Millisecond)
			return "", errors.New("unknown schema")
		}, c.Options()...)
		time.Sleep(time.Until(repaired) + 3*time.Minute)
		require.Equal(t, 50, prices.Len())
	})
}

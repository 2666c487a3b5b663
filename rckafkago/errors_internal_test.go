package rckafkago

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

func TestCommitTimeoutIsNotTheCallersOwn(t *testing.T) {
	err := toCommitError(fmt.Errorf("verifying topic IDs before the commit: %w", context.DeadlineExceeded))
	require.ErrorIs(t, err, kafka.RequestTimedOut)
	require.NotErrorIs(t, err, context.DeadlineExceeded)
}

// The rejections of a rotation come only from a consumer, so TestRejectedLoginsAreAnOutage has those.
func TestPollErrorsFollowNeedsAction(t *testing.T) {
	for name, err := range kafkatest.PollErrors() {
		config := &kafka.ReaderConfig{GroupID: "g", MaxAttempts: 1}
		r := &Reader{monitor: newMonitor(config, &kafka.ConsumerGroupConfig{JoinGroupBackoff: time.Second}, func() {})}
		returned := r.pollError(err) != nil
		want := rcconsumer.NeedsAction(err)
		switch {
		case strings.HasPrefix(name, "group: "):
			// As in kafka-go, each failure of a join is an error after MaxAttempts, unless it is a rebalance.
			require.False(t, returned, name)
			cause := errors.Unwrap(err)
			r.monitor.OnGroupManageError(cause)
			r.monitor.OnGroupManageError(cause)
			returned = r.monitor.takeFailure() != nil
			want = want || !isOneOf(name, "group: REBALANCE_IN_PROGRESS", "group: ILLEGAL_GENERATION", "group: UNKNOWN_MEMBER_ID")
		case isOneOf(name, "UNKNOWN_TOPIC_OR_PARTITION", "UNKNOWN_TOPIC_ID"):
			want = false // kafka-go waits for a missing topic
		case name == "UNKNOWN_SERVER_ERROR":
			want = true // kafka-go returns it, and after an OffsetFetch it has stopped its partition
		case kerr.IsRetriable(err):
			want = true // the program has asked for it with kgo.KeepRetryableFetchErrors
		}
		require.Equal(t, want, returned, name)
	}
}

func isOneOf(name string, names ...string) bool { return slices.Contains(names, name) }

func TestEachErrorOfAPollIsReturned(t *testing.T) {
	first, second := &rcconsumer.AnomalyError{}, &rcconsumer.AnomalyError{}
	r := &Reader{monitor: newMonitor(new(kafka.ReaderConfig), new(kafka.ConsumerGroupConfig), func() {})}
	r.convertLocked(kgo.Fetches{{Topics: []kgo.FetchTopic{{Partitions: []kgo.FetchPartition{
		{Err: kerr.TopicAuthorizationFailed}, {Err: first}, {Err: kerr.TopicAuthorizationFailed}, {Err: second},
	}}}}}, new(polled))

	require.Equal(t, kafka.TopicAuthorizationFailed, r.pollLocked(noWait).err)
	require.Same(t, first, r.pollLocked(noWait).err)
	require.Same(t, second, r.pollLocked(noWait).err)
	require.Empty(t, r.pollErrors)
}

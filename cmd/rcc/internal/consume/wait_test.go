package consume

import (
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// follow reads an idle topic without an end for d, and returns stderr. It calls fault after a second.
func follow(t *testing.T, d time.Duration, fault func(*kafkatest.Cluster)) string {
	var stderr strings.Builder
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		ranges := []offsetRange{{topic: c.Topic(t, kafkatest.TopicConfig{Partitions: 1}), until: noEnd}}
		a := cli.NewApp(nil, io.Discard, &stderr)
		opts := append(a.ClientOptions("consume", c.Addrs()), c.Options()...)
		consumer, err := rcconsumer.New(append(opts, readerOptions(readSpec{}, ranges, false)...)...)
		require.NoError(t, err)
		defer consumer.Close()
		time.AfterFunc(time.Second, func() { fault(c) })
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second+d, cancel)
		require.ErrorIs(t, readAll(ctx, a, newReader(consumer, ranges, byOffset, io.Discard, 0), nil), cli.ErrInterrupted)
	})
	return stderr.String()
}

func TestReadReportsFrozenBroker(t *testing.T) {
	freeze := func(c *kafkatest.Cluster) { c.Silence(0) }
	require.Contains(t, follow(t, 3*stallAfter, freeze), "rcc: waiting: cluster unreachable")

	stderr := follow(t, 10*time.Minute, freeze)
	require.Equal(t, 1, strings.Count(stderr, cli.TimeoutHint), stderr)
	require.LessOrEqual(t, strings.Count(stderr, "waiting"), 4, stderr)
}

func TestReadReportsNoWaitWithoutLastingFailure(t *testing.T) {
	for name, fault := range map[string]func(*kafkatest.Cluster){
		"idle":         func(*kafkatest.Cluster) {},
		"quota":        func(c *kafkatest.Cluster) { c.ThrottleFetches(2, 30*time.Second) },
		"brief freeze": func(c *kafkatest.Cluster) { time.AfterFunc(3*time.Second, c.Silence(0)) },
	} {
		require.NotContains(t, follow(t, 5*time.Minute, fault), "waiting", name)
	}
}

func TestWaitReportsAreLimited(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		src := &fakeSource{}
		r := newReader(src, nil, byOffset, io.Discard, 0)
		reports := 0
		r.onWait = func(rcconsumer.Reason) { reports++ }
		for i := range 2 * repeatAfter / stallAfter {
			src.health.Details = []rcconsumer.Reason{{Cause: rcconsumer.CauseLate, Age: stallAfter, Text: fmt.Sprint("since ", i)}}
			r.poll(t.Context())
		}
		require.Equal(t, 2, reports)

		src.health.Details = []rcconsumer.Reason{{Cause: rcconsumer.CauseLeader, Age: time.Second, Text: "an election"}}
		r.poll(t.Context())
		require.Equal(t, 2, reports, "a brief failure")
	})
}

func TestMemberReportsEachStepThatItWaitsFor(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var stderr strings.Builder
		a := cli.NewApp(nil, io.Discard, &stderr)
		starting := rcconsumer.Reason{Cause: rcconsumer.CauseStarting, Age: stallAfter, Text: "not joined"}
		src := &fakeSource{health: rcconsumer.Health{Details: []rcconsumer.Reason{starting}}}
		r := newReader(src, nil, byOffset, io.Discard, 0)
		r.member = &membership{app: a, group: "g"}
		r.onStall = func(*partitionState, rcconsumer.Position) {}
		r.onWait = waitLogger(a)
		r.poll(t.Context())

		src.health = rcconsumer.Health{Ready: true}
		r.member.queueEvent(groupEvent{joined: true})
		r.applyGroupEvents()
		r.poll(t.Context())
		r.poll(t.Context())
		require.Equal(t, "rcc: waiting: not joined [starting]\nrcc: waiting: group g has assigned no partition to this member\n", stderr.String())
	})
}

package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

// stub returns two records of a backlog from each poll.
type stub struct {
	topic  string
	offset int64
	delay  func(offset int64) time.Duration
	seeks  []int64
}

func (s *stub) PollRecords(context.Context, int) kgo.Fetches {
	time.Sleep(s.delay(s.offset))
	records := []*kgo.Record{{Topic: s.topic, Offset: s.offset}, {Topic: s.topic, Offset: s.offset + 1}}
	s.offset += 2
	return kgo.Fetches{{Topics: []kgo.FetchTopic{{Partitions: []kgo.FetchPartition{{Records: records}}}}}}
}

func (s *stub) SetOffsets(offsets map[string]map[int32]kgo.EpochOffset) {
	s.offset = offsets[s.topic][0].Offset
	s.seeks = append(s.seeks, s.offset)
}

func (s *stub) run(t *testing.T, name string) (figure string, err error) {
	found, err := findScenario(name)
	require.NoError(t, err)
	s.topic = found.backlog.Topic()
	synctest.Test(t, func(*testing.T) {
		figure, err = found.run(&application{scenario: found, open: func() (consumer, error) { return s, nil }})
	})
	return figure, err
}

func noDelay(int64) time.Duration { return 0 }

func TestRetryScenariosSeekFortyTimes(t *testing.T) {
	for name, spacing := range map[string]int64{"retry-one": 0, "retry-many": 725} {
		s := stub{delay: noDelay}
		_, err := s.run(t, name)
		require.NoError(t, err)
		require.Len(t, s.seeks, retries)
		require.Equal(t, spacing, s.seeks[1]-s.seeks[0])
	}
}

func TestGapIsMeasuredPastTheEndOfTheObservation(t *testing.T) {
	s := stub{delay: func(offset int64) time.Duration {
		if offset == 20 {
			return time.Minute
		}
		return time.Second
	}}
	figure, err := s.run(t, "drop")
	require.NoError(t, err)
	require.Equal(t, "60.0", figure)
}

func TestBacklogMustOutlastTheMeasurement(t *testing.T) {
	s := stub{delay: noDelay}
	_, err := s.run(t, "live")
	require.ErrorIs(t, err, errBacklogEnded)
}

func TestInvalidOptions(t *testing.T) {
	for _, args := range []string{"-scenarios x", "-clients x", "-rtt -1s", "x"} {
		_, err := parseOptions(strings.Fields(args))
		require.Error(t, err, args)
	}
}

package rckafkago_test

import (
	"context"
	"errors"
	"testing"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

var errReadUncommitted = errors.New("it reads only at read_committed")

// checkedClient adapts the reader to [conformance.Client].
type checkedClient struct{ brokers []string }

func (checkedClient) Name() string { return "rckafkago" }

func (c checkedClient) Open(_ context.Context, from conformance.Assignment) (conformance.Session, error) {
	if !from.Committed {
		return nil, errReadUncommitted
	}
	s := &checkedSession{reader: rckafkago.NewReader(kafka.ReaderConfig{
		Brokers: c.brokers, Topic: from.Topic, Partition: int(from.Partition), MaxWait: from.MaxWait, Dialer: &kafka.Dialer{DialFunc: from.Dial},
	})}
	s.SeekTo(from.Offset)
	return s, nil
}

// checkedSession implements [conformance.Seeker].
type checkedSession struct {
	reader  *rckafkago.Reader
	seekErr error
}

func (s *checkedSession) SeekTo(offset int64) { s.seekErr = s.reader.SetOffset(offset) }

func (s *checkedSession) Next(ctx context.Context) ([]conformance.Delivered, error) {
	if s.seekErr != nil {
		return nil, s.seekErr
	}
	switch m, err := s.reader.FetchMessage(ctx); {
	case err == nil:
		return []conformance.Delivered{{Offset: m.Offset, Key: m.Key, Value: m.Value}}, nil
	case errors.Is(err, ctx.Err()):
		return nil, nil
	default:
		return nil, err
	}
}

// State takes the position from the consumer, because Offset stays after the last message. It has
// no end offset, because Lag belongs to the last message's response.
func (s *checkedSession) State() conformance.State {
	config := s.reader.Config()
	p, ok := s.reader.Consumer().Position(config.Topic, int32(config.Partition))
	if !ok {
		return conformance.State{Position: -1, End: -1, Lag: -1}
	}
	return conformance.State{Position: p.Next, End: -1, Lag: s.reader.Lag()}
}

func (s *checkedSession) Close() { _ = s.reader.Close() }

func TestRealConformance(t *testing.T) {
	t.Parallel()
	c := kafkatest.Secured(t, kafkatest.Config{})
	passes := func(t *testing.T, r conformance.Result) {
		require.Equal(t, conformance.Pass, r.Outcome, "%s %+v", r.Why(), r.Findings)
	}
	checks := map[string]func(*testing.T, conformance.Result){
		"C-01": passes, "C-03": passes, "C-04": passes, "C-05": passes, "C-06": passes, "C-08": passesAtReadCommitted,
	}
	inapplicable := map[string]string{
		"C-02": "it reads at read_uncommitted",
		"C-07": "it needs a client that can be handed a Fetch response",
	}
	config := conformance.Config{Options: c.Options(), RunID: conformance.NewRunID(), Clients: []conformance.Client{checkedClient{c.Addrs()}}}
	for _, s := range conformance.Scenarios() {
		if s.Family() == "C" && inapplicable[s.ID] == "" {
			require.Contains(t, checks, s.ID)
			config.Select = append(config.Select, s.ID)
		}
	}
	report, err := conformance.Run(t.Context(), config)
	require.NoError(t, err)
	require.Len(t, report.Results, len(checks))
	for _, r := range report.Results {
		t.Run(r.ID, func(t *testing.T) {
			t.Log(r.ID, r.Duration, r.Levels)
			checks[r.ID](t, r)
		})
	}
	for id, reason := range inapplicable {
		t.Run(id, func(t *testing.T) { t.Skip(reason) })
	}
}

// passesAtReadCommitted accepts that the scenario could not run its part at read_uncommitted.
func passesAtReadCommitted(t *testing.T, r conformance.Result) {
	require.Empty(t, r.Findings)
	require.Equal(t, conformance.Inconclusive, r.Outcome)
	require.Equal(t, conformance.CauseClient, r.Cause, r.Why())
	require.Contains(t, r.Reason, errReadUncommitted.Error())
}

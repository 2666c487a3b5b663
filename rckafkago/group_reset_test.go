package rckafkago_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rckafkago"
)

// setCommitted commits as an admin tool does, so the group must be empty.
func (f *fixture) setCommitted(offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset(f.topic, 0, offset, -1)
	require.NoError(f.t, f.Admin().CommitAllOffsets(f.t.Context(), f.group, offsets))
}

// expire disconnects the readers until their group is empty.
func (f *fixture) expire() {
	f.cut()
	kafkatest.Wait(f.t, "an empty group", func(context.Context) (string, bool) {
		state := f.Fake().GroupInfo(f.group).State
		return state, state == "Empty"
	})
}

// rejoin ends expire, and waits until the reader has the group's offset.
func (f *fixture) rejoin(r *rckafkago.Reader) {
	before, _ := r.Consumer().GroupMetadata()
	f.down.Store(false)
	kafkatest.Wait(f.t, "a new membership", func(context.Context) (string, bool) {
		id, _ := r.Consumer().GroupMetadata()
		pos, assigned := r.Consumer().Position(f.topic, 0)
		return id, id != before && assigned && pos.Next >= 0
	})
}

// patientMember outlasts the outage of expire.
func patientMember(interval time.Duration, log *logLines) kafka.ReaderConfig {
	return kafka.ReaderConfig{GroupID: "g", CommitInterval: interval, MaxAttempts: 100, SessionTimeout: 6 * time.Second, ErrorLogger: log}
}

func TestAResetOfTheGroupStands(t *testing.T) {
	t.Parallel()
	// Each history ends with the message at offset 6 fetched, and not committed.
	histories := map[string]func(*fixture, kafka.ReaderConfig) (*rckafkago.Reader, []kafka.Message){
		"the first commit of a new group": func(f *fixture, config kafka.ReaderConfig) (*rckafkago.Reader, []kafka.Message) {
			r := f.reader(config)
			return r, f.fetch(r, 0, 1, 6)[2:]
		},
		"the first commit of the reader": func(f *fixture, config kafka.ReaderConfig) (*rckafkago.Reader, []kafka.Message) {
			f.setCommitted(1)
			r := f.reader(config)
			return r, f.fetch(r, 1, 6)[1:]
		},
		"a later commit": func(f *fixture, config kafka.ReaderConfig) (*rckafkago.Reader, []kafka.Message) {
			f.setCommitted(0)
			r := f.reader(config)
			require.NoError(f.t, r.CommitMessages(f.t.Context(), f.fetch(r, 0)...))
			time.Sleep(config.CommitInterval + time.Second)
			return r, f.fetch(r, 1, 6)[1:]
		},
	}
	for name, history := range histories {
		for _, interval := range []time.Duration{0, time.Second, 10 * time.Minute} {
			for _, when := range []string{"before the rejoin", "after the rejoin"} {
				for _, then := range []string{"wait", "rebalance", "close"} {
					t.Run(fmt.Sprint(name, "/", interval, "/", when, "/", then), func(t *testing.T) {
						kafkatest.SlowCase(t, 6)
						withFixture(t, func(t *testing.T, f *fixture) {
							var log logLines
							r, stale := history(f, patientMember(interval, &log))
							f.expire()
							f.setCommitted(0)
							committed := make(chan error, 1)
							commit := func() { committed <- r.CommitMessages(t.Context(), stale...) }
							if when == "before the rejoin" {
								go commit()
								f.rejoin(r)
							} else {
								f.rejoin(r)
								commit()
							}
							require.NoError(t, <-committed)

							replayed := f.fetch(r, 0, 1, 6) // returned again, but not acknowledged
							switch then {
							case "wait":
								time.Sleep(interval + 2*time.Second)
							case "rebalance":
								f.rebalance(r)
							case "close":
								require.NoError(t, r.Close())
							}
							require.Zero(t, f.committed())
							require.NotEmpty(t, log.containing("offset was reset"), log.all())

							if then != "close" {
								require.NoError(t, r.CommitMessages(t.Context(), replayed...))
								require.NoError(t, r.Close())
								require.GreaterOrEqual(t, f.committed(), int64(7))
							}
						})
					})
				}
			}
		}
	}
}

func TestALostMembershipWithoutAResetKeepsCommits(t *testing.T) {
	t.Parallel()
	for _, interval := range []time.Duration{0, time.Hour} {
		for _, committedMeanwhile := range []int64{1, 2} {
			t.Run(fmt.Sprint(interval, "/", committedMeanwhile), func(t *testing.T) {
				withFixture(t, func(t *testing.T, f *fixture) {
					f.setCommitted(1)
					r := f.reader(patientMember(interval, new(logLines)))
					messages := f.fetch(r, 1, 6)
					f.expire()
					f.setCommitted(committedMeanwhile)
					f.rejoin(r)
					require.NoError(t, r.CommitMessages(t.Context(), messages...))
					require.NoError(t, r.Close())
					require.GreaterOrEqual(t, f.committed(), int64(7))
				})
			})
		}
	}
}

// keepBack makes the commit of a ReadMessage fail.
func (f *fixture) keepBack(r *rckafkago.Reader) {
	f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.GroupAuthorizationFailed})
	_, err := r.ReadMessage(f.t.Context())
	require.ErrorIs(f.t, err, kafka.GroupAuthorizationFailed)
}

func TestAMessageThatWasKeptBackDoesNotUndoAReset(t *testing.T) {
	t.Parallel()
	for name, then := range map[string]func(*fixture, *rckafkago.Reader){
		"Close": func(f *fixture, r *rckafkago.Reader) { f.rejoin(r) },
		"Close before the offsets are fetched": func(f *fixture, r *rckafkago.Reader) {
			loading := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetFetch}, Err: kerr.CoordinatorLoadInProgress, Count: -1})
			defer loading.Remove()
			f.down.Store(false)
			kafkatest.Wait(f.t, "an OffsetFetch", func(context.Context) (string, bool) { return "", loading.Hits() > 0 })
			require.NoError(f.t, r.Close())
		},
		"ReadMessage": func(f *fixture, r *rckafkago.Reader) {
			f.rejoin(r)
			m, err := r.ReadMessage(f.t.Context())
			require.NoError(f.t, err)
			require.EqualValues(f.t, 6, m.Offset)
		},
		"a replayed message is kept back too": func(f *fixture, r *rckafkago.Reader) {
			f.rejoin(r)
			f.fetch(r, 6)
			f.keepBack(r)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(t *testing.T, f *fixture) {
				r := f.reader(patientMember(0, new(logLines)))
				require.NoError(t, r.CommitMessages(t.Context(), f.fetch(r, 0, 1)...))
				f.keepBack(r)
				f.expire()
				f.setCommitted(0)
				then(f, r)
				require.NoError(t, r.Close())
				require.Zero(t, f.committed())
			})
		})
	}
}

// The reader cannot tell its own commit, whose response was lost, from a reset of a group without offsets.
func TestCloseRewindsToAKeptMessageBelowAReset(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		r := f.reader(patientMember(0, new(logLines)))
		f.keepBack(r)
		f.expire()
		f.setCommitted(1)
		f.rejoin(r)
		require.NoError(t, r.Close())
		require.Zero(t, f.committed())
	})
}

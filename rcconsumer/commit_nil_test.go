package rcconsumer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer"
)

// In kgo, a commit with a nil context blocks forever and prevents the member
// from joining or leaving.
func TestCommitAcceptsNilContext(t *testing.T) {
	for name, commit := range map[string]func(*rcconsumer.Consumer, []*kgo.Record) error{
		"CommitUncommittedOffsets": func(c *rcconsumer.Consumer, _ []*kgo.Record) error { return c.CommitUncommittedOffsets(noWait) },
		"CommitRecords":            func(c *rcconsumer.Consumer, rs []*kgo.Record) error { return c.CommitRecords(noWait, rs...) },
		"CommitMarkedOffsets": func(c *rcconsumer.Consumer, rs []*kgo.Record) error {
			c.MarkCommitRecords(rs...)
			return c.CommitMarkedOffsets(noWait)
		},
		"CommitOffsetsSync": func(c *rcconsumer.Consumer, _ []*kgo.Record) error {
			c.CommitOffsetsSync(noWait, epochOffsets(-1, 3), nil)
			return nil
		},
		"CommitOffsets": func(c *rcconsumer.Consumer, _ []*kgo.Record) error {
			result := make(chan error, 1)
			c.CommitOffsets(noWait, epochOffsets(-1, 3), func(_ *rcconsumer.Consumer, _ *kmsg.OffsetCommitRequest, _ *kmsg.OffsetCommitResponse, err error) {
				result <- err
			})
			return <-result
		},
	} {
		t.Run(name, func(t *testing.T) {
			withEnv(t, 1, 1, func(t *testing.T, env *testEnv) {
				env.produce(topic, 0, values(3)...)
				c := env.joinedConsumer(kgo.AutoCommitMarks(), kgo.AutoCommitInterval(time.Hour))
				rs := pollBuffered(t, c, 3)
				done := make(chan error, 1)
				go func() { done <- commit(c, rs) }()
				select {
				case err := <-done:
					require.NoError(t, err)
				case <-time.After(10 * time.Second):
					require.FailNow(t, "the commit did not return")
				}
				require.EqualValues(t, 3, env.committed(0))
			})
		})
	}
}

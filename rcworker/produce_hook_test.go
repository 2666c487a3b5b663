package rcworker_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcworker"
)

// In these tests, a hook changes the records that the worker produces.

type letterRedactor struct{}

func (letterRedactor) OnProduceRecordBuffered(r *kgo.Record) {
	if r.Topic == deadTopic {
		r.Value = []byte("redacted")
	}
}

func TestHookRedactsLetters(t *testing.T) {
	for way, start := range singleRecordWays {
		t.Run(way, func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				f.produce(0, "a")
				start(f, rcworker.Config{Retries: 1, DeadLetterTopic: deadTopic}, rejectAll, kgo.WithHooks(letterRedactor{}))
				f.awaitCommit(0, 1)
				require.Equal(t, "redacted", string(readAll(t, f.Cluster, deadTopic)[0].Value))
			})
		})
	}
}

// inPlaceEncrypter overwrites the bytes of each produced record, as a stream cipher does.
type inPlaceEncrypter struct{}

func (inPlaceEncrypter) OnProduceRecordBuffered(r *kgo.Record) { overwrite(r) }

func secretInput() *kgo.Record { return encodedInput("key", []byte("ABCDEF")) }

func secretEncryptedOnce() string {
	r := secretInput()
	overwrite(r)
	return contentOf(r)
}

func TestLetterThatIsSentAgainIsEncryptedOnce(t *testing.T) {
	for way, start := range singleRecordWays {
		t.Run(way, func(t *testing.T) {
			withDeadLetters(t, func(t *testing.T, f *fixture) {
				f.write(secretInput())
				rejections := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Topic: deadTopic, Err: kerr.MessageTooLarge, Count: 1})
				start(f, rcworker.Config{Retries: -1, DeadLetterTopic: deadTopic}, rejectAll, kgo.WithHooks(inPlaceEncrypter{}))
				f.awaitCommit(0, 1)
				require.Equal(t, 1, rejections.Hits())

				letter := readAll(t, f.Cluster, deadTopic)[0]
				require.Equal(t, secretEncryptedOnce(), contentOf(letter))
				require.Equal(t, "1", headerOf(letter, rcworker.HeaderOffset), "offset 0, encrypted once")
			})
		})
	}
}

func TestOutputOfAnAbortedTransactionIsEncryptedOnce(t *testing.T) {
	withOutput(t, 1, func(t *testing.T, f *fixture) {
		f.write(secretInput())
		aborts := f.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit}, Err: kerr.IllegalGeneration, Count: 2})
		f.startTransform(rcworker.Config{Transform: func(_ context.Context, r *kgo.Record) ([]*kgo.Record, error) {
			return []*kgo.Record{{Topic: outputTopic, Key: r.Key, Value: r.Value, Headers: r.Headers}}, nil
		}}, kgo.WithHooks(inPlaceEncrypter{}))
		f.awaitCommit(0, 1)
		require.Equal(t, 2, aborts.Hits())

		outputs := readAll(t, f.Cluster, outputTopic)
		require.Len(t, outputs, 1)
		require.Equal(t, secretEncryptedOnce(), contentOf(outputs[0]))
	})
}

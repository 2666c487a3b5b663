package apitest

import (
	"context"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

func TestNeedsAction(t *testing.T) {
	for want, errs := range map[bool][]error{
		false: {
			nil, context.Canceled, context.DeadlineExceeded, &kgo.ErrDataLoss{}, &rcconsumer.PollIntervalError{},
			&kgo.ErrGroupSession{Err: kerr.UnknownMemberID}, &kgo.ErrGroupSession{Err: io.EOF}, kerr.NotLeaderForPartition,
			kerr.UnknownTopicID, kerr.UnknownServerError,
		},
		true: {
			kgo.ErrClientClosed, kerr.TopicAuthorizationFailed, kerr.SaslAuthenticationFailed, fmt.Errorf("fetch: %w", kerr.UnknownTopicID), kerr.CorruptMessage,
			&kgo.ErrGroupSession{Err: kerr.GroupAuthorizationFailed}, &kgo.ErrGroupSession{Err: kerr.FencedInstanceID},
			&rcconsumer.PollIntervalError{Left: true}, &rcconsumer.BatchError{}, &rcconsumer.OffsetOutOfRangeError{},
			&rcconsumer.LogTruncationError{}, &rcconsumer.NoProgressError{}, &rcconsumer.VersionError{}, &rcconsumer.AnomalyError{},
			fmt.Errorf("a failure of an unknown kind: %w", context.DeadlineExceeded),
		},
	} {
		for _, err := range errs {
			assert.Equal(t, want, rcconsumer.NeedsAction(err), "%#v", err)
		}
	}
}

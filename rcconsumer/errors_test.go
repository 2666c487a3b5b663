package rcconsumer_test

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcconsumer/internal/rctest"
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

func TestInconsistentGroupProtocolSuggestsABalancer(t *testing.T) {
	eager := kgo.Balancers(kgo.RangeBalancer())
	for name, tt := range map[string]struct {
		group, member kgo.Opt
		want          string
	}{
		"default":              {eager, kgo.WithHooks(), "kgo.Balancers(kgo.RangeBalancer())"},
		"BlockRebalanceOnPoll": {eager, kgo.BlockRebalanceOnPoll(), "kgo.Balancers(kgo.RangeBalancer())"},
		"range":                {kgo.WithHooks(), eager, "kgo.Balancers(kgo.CooperativeStickyBalancer())"},
		"both": {
			kgo.Balancers(kgo.RoundRobinBalancer()), kgo.Balancers(kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()),
			"offers range, cooperative-sticky; set kgo.Balancers",
		},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.JoinedConsumer(tt.group)
				err := rctest.Poll(env.Consumer(rctest.InGroup(tt.member)...), time.Minute).Err()
				require.ErrorContains(t, err, tt.want)
				require.IsType(t, &kgo.ErrGroupSession{}, err)
				require.ErrorIs(t, err, kerr.InconsistentGroupProtocol)
				require.True(t, rcconsumer.NeedsAction(err))
			})
		})
	}
}

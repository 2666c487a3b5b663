package rckafkago

import (
	"context"
	"fmt"
	"testing"

	"github.com/segmentio/kafka-go"
	"github.com/stretchr/testify/require"
)

func TestCommitTimeoutIsNotTheCallersOwn(t *testing.T) {
	err := toCommitError(fmt.Errorf("verifying topic IDs before the commit: %w", context.DeadlineExceeded))
	require.ErrorIs(t, err, kafka.RequestTimedOut)
	require.NotErrorIs(t, err, context.DeadlineExceeded)
}

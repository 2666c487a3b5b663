package rcworker

import (
	"context"
	"fmt"
	"math"
	"net"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

func TestPollErrorsFollowNeedsAction(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		consumer, err := rcconsumer.New(c.Options()...)
		require.NoError(t, err)
		defer consumer.Close()
		handler, transform := &Worker{consumer: consumer, engine: new(marker)}, &Worker{consumer: consumer, engine: new(transactor)}
		samples := kafkatest.PollErrors()
		samples["deleted topic"] = fmt.Errorf("fetch: %w", kerr.UnknownTopicID)
		for name, err := range samples {
			assert.Equal(t, !rcconsumer.NeedsAction(err), handler.outlasts(err), name)
			assert.Equal(t, !rcconsumer.NeedsAction(err) || name == "deleted topic", transform.outlasts(err), name)
		}
	})
}

func TestLoginGraceIsTheConsumers(t *testing.T) { require.Equal(t, broker.LoginGrace, loginGrace) }

// TestLastCommitOutlastsRejectedLogins has the error that is one.
func TestTimeoutIsNoRejectedLogin(t *testing.T) {
	for _, err := range []error{
		nil, context.DeadlineExceeded, &net.OpError{Op: "read", Err: os.ErrDeadlineExceeded}, kerr.SaslAuthenticationFailed, kgo.ErrClientClosed,
	} {
		assert.False(t, isRecentRejection(err), "%v", err)
	}
}

func TestOnlyManyHandlersYield(t *testing.T) {
	const never = time.Duration(math.MaxInt64)
	for _, test := range []struct {
		running, cores int
		want           time.Duration
	}{
		{1, 1, never}, {4, 1, never}, {8, 1, 5 * time.Millisecond}, {64, 1, 625 * time.Microsecond}, {1000, 1, minTurn}, {64, 16, never},
	} {
		assert.Equal(t, test.want, turnOf(test.running, test.cores), "%+v", test)
	}
}

package consume

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// A recent rejection of a login is an exception too, but only the consumer can create that error. It ends the read
// as the lasting one among the samples does.
func TestPollErrorsFollowNeedsAction(t *testing.T) {
	exceptions := map[string]bool{"data loss": true, "group: bound that cannot be resolved": true}
	samples := kafkatest.PollErrors()
	samples["group: bound that cannot be resolved"] = &kgo.ErrGroupSession{Err: &resolveError{kerr.LeaderNotAvailable}}
	for name, err := range samples {
		require.False(t, exceptions[name] && rcconsumer.NeedsAction(err), name)
		assert.Equal(t, rcconsumer.NeedsAction(err) || exceptions[name], retryTime(err) == noRetry, name)
	}
}

func TestPollErrorEndsTheReadOnceItHasLasted(t *testing.T) {
	const never = time.Hour
	inGroup := func(err error) kgo.FetchError { return kgo.FetchError{Err: &kgo.ErrGroupSession{Err: err}} }
	fetch := kgo.FetchError{Topic: "orders", Err: kerr.UnknownServerError}
	for name, test := range map[string]struct {
		err      kgo.FetchError
		interval time.Duration
		advances bool
		want     time.Duration
	}{
		"Fetch":                  {err: fetch, want: 10 * time.Second},
		"Fetch, between records": {err: fetch, advances: true, want: never},
		"Fetch, now and then":    {err: fetch, interval: 10 * time.Second, want: never},
		"deleted group":          {err: inGroup(kerr.GroupIDNotFound), want: 10 * time.Second},
		"instance ID":            {err: inGroup(kerr.UnreleasedInstanceID), want: time.Minute},
		"fenced instance":        {err: inGroup(kerr.FencedInstanceID)},
		"connection":             {err: inGroup(&net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}), want: never},
		"coordinator":            {err: inGroup(kerr.NotCoordinator), want: never},
		"lost membership":        {err: inGroup(kerr.UnknownMemberID), want: never},
		"canceled bounds":        {err: inGroup(&resolveError{context.Canceled}), want: never},
	} {
		bubble.Test(t, func(t *testing.T) {
			var stderr strings.Builder
			src := new(fakeSource)
			r := newReader(src, nil, byOffset, io.Discard, 0)
			r.member = &membership{app: cli.NewApp(nil, nil, &stderr), group: "g"}
			began := time.Now()
			for time.Since(began) < never && r.recovers(test.err) {
				time.Sleep(max(test.interval, 5*time.Second))
				if test.advances {
					src.pos.Next++
				}
			}
			require.Equal(t, test.want, time.Since(began), name)

			want := ""
			if session, ok := errors.AsType[*kgo.ErrGroupSession](test.err.Err); ok && test.want > 0 {
				want = "rcc: group g: " + session.Err.Error() + "; rejoining\n"
			}
			require.Equal(t, want, stderr.String(), name)
		})
	}
}

package monitor

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/testkit/bubble"
)

func TestRejectionIsRecentUntilItHasLastedAMinute(t *testing.T) {
	var rejected error = kerr.SaslAuthenticationFailed
	type login struct {
		after time.Duration // the previous one
		node  int32
		err   error
	}
	const half = 30 * time.Second
	for name, test := range map[string]struct {
		logins []login
		recent bool
	}{
		"none has succeeded":          {[]login{{0, 1, rejected}}, false},
		"under a minute":              {[]login{{0, 1, nil}, {0, 1, rejected}, {59 * time.Second, 1, rejected}}, true},
		"a minute":                    {[]login{{0, 1, nil}, {0, 1, rejected}, {half, 1, rejected}, {half, 1, rejected}}, false},
		"another broker accepts":      {[]login{{0, 1, rejected}, {half, 2, nil}, {half, 1, rejected}}, false},
		"the same broker accepts":     {[]login{{0, 1, rejected}, {half, 1, nil}, {half, 1, rejected}}, true},
		"each broker is tried once":   {[]login{{0, 1, nil}, {0, 1, rejected}, {half, 2, rejected}, {half, 3, rejected}}, false},
		"the next rotation":           {[]login{{0, 1, nil}, {0, 2, rejected}, {time.Hour, 2, rejected}}, true},
		"a rejecting broker has left": {[]login{{0, 1, rejected}, {time.Minute, 1, rejected}, {0, 2, nil}, {time.Hour, 2, rejected}}, true},
		"an outage came first":        {[]login{{0, 1, nil}, {0, 1, io.EOF}, {time.Minute, 1, rejected}}, true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				var l Logins
				for _, login := range test.logins {
					time.Sleep(login.after)
					l.record(login.node, login.err, time.Now())
				}
				require.ErrorIs(t, l.Classify(rejected), rejected)
				require.Equal(t, test.recent, IsRecentRejection(l.Classify(rejected)))
				require.Same(t, kerr.TopicAuthorizationFailed, l.Classify(kerr.TopicAuthorizationFailed))
			})
		})
	}
}

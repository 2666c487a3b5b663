package lag

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/kafkatest"
)

var withOffsetsTopic = kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(3, leader.OffsetsTopic)}}

// slowConn delays each request, one at a time, as a slow broker does.
type slowConn struct {
	net.Conn
	delay time.Duration
}

func (c slowConn) Write(p []byte) (int, error) {
	time.Sleep(c.delay)
	return c.Conn.Write(p)
}

func TestSlowBrokerGivesAllRows(t *testing.T) {
	for delay, timeout := range map[time.Duration]time.Duration{
		1600 * time.Millisecond: responseTimeout,
		2 * time.Second:         responseTimeout,
		12 * time.Second:        time.Minute,
	} {
		kafkatest.Virtual(t, withOffsetsTopic, func(t *testing.T, c *kafkatest.Cluster) {
			topic := behind(t, c, 1)
			client := c.Client(t, kgo.RequestTimeoutOverhead(timeout), kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
				conn, err := c.Dial(ctx, network, address)
				return slowConn{conn, delay}, err
			}))
			r := measure(t.Context(), client, options{Selection: Selection{Topics: []string{topic}, Classify: 100}, limits: noLimits})
			require.Equal(t, cli.ExitOK, r.exitCode(), "%s: %s", delay, r.text(nil))
			require.Equal(t, "billing", r.Rows[0].Group)
			require.Empty(t, r.Warnings)
		})
	}
}

// A timeout proves neither that a coordinator moves nor that an ACL is missing.
func TestTimeoutOfAProbeIsReportedAsATimeout(t *testing.T) {
	for _, hangs := range []func(group string) bool{
		func(group string) bool { return group == anyName },
		func(group string) bool { return group != anyName && group != "billing" },
	} {
		kafkatest.Virtual(t, withOffsetsTopic, func(t *testing.T, c *kafkatest.Cluster) {
			behind(t, c, 1)
			c.Fake().ControlKey(kmsg.DescribeGroups.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
				c.Fake().KeepControl()
				return nil, nil, hangs(req.(*kmsg.DescribeGroupsRequest).Groups[0])
			})
			text := measure(t.Context(), c.Client(t, kgo.RequestTimeoutOverhead(responseTimeout)), options{limits: noLimits}).text(nil)
			require.Regexp(t, "listing groups: .*(timed out|timeout)", text)
			require.NotRegexp(t, "moving|may not describe", text)
			require.Contains(t, text, "billing")
		})
	}
}

func TestFailedListingDoesNotSayThatNoGroupConsumes(t *testing.T) {
	kafkatest.Virtual(t, withOffsetsTopic, func(t *testing.T, c *kafkatest.Cluster) {
		topic := behind(t, c, 1)
		c.Fake().ControlKey(kmsg.ListGroups.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().KeepControl()
			return nil, nil, true
		})
		r := measure(t.Context(), c.Client(t, kgo.RequestTimeoutOverhead(responseTimeout)), options{Selection: Selection{Topics: []string{topic}}, limits: noLimits})
		require.NotEmpty(t, r.Rows)
		for _, row := range r.Rows {
			require.Equal(t, unknown, row.Status)
		}
	})
}

package lag

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
)

var withOffsetsTopic = kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(3, leader.OffsetsTopic)}}

func TestSlowBrokerGivesAllRows(t *testing.T) {
	for delay, timeout := range map[time.Duration]time.Duration{
		1600 * time.Millisecond: responseTimeout,
		2 * time.Second:         responseTimeout,
		12 * time.Second:        time.Minute,
	} {
		kafkatest.Virtual(t, withOffsetsTopic, func(t *testing.T, c *kafkatest.Cluster) {
			topic := behind(t, c, 1)
			link := testnet.NewLink(c.Dial)
			link.SetShape(testnet.Shape{RoundTrip: delay})
			client := c.Client(t, kgo.RequestTimeoutOverhead(timeout), link.Option())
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

// sentRequests is a hook that counts requests by key.
type sentRequests struct {
	mu     sync.Mutex
	counts map[kmsg.Key]int
}

func (s *sentRequests) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[kmsg.Key(key)]++
}

// The requests are sequential, so each one costs a round trip on a slow broker.
func TestCollectionRepeatsNoLookup(t *testing.T) {
	kafkatest.Virtual(t, withOffsetsTopic, func(t *testing.T, c *kafkatest.Cluster) {
		topic := behind(t, c, 1)
		sent := &sentRequests{counts: map[kmsg.Key]int{}}
		r := measure(t.Context(), c.Client(t, kgo.WithHooks(sent)), options{Selection: Selection{Topics: []string{topic}}, limits: noLimits})
		require.Equal(t, cli.ExitOK, r.exitCode())
		sent.mu.Lock()
		defer sent.mu.Unlock()
		require.Equal(t, 4, sent.counts[kmsg.DescribeGroups], "the ACL, the coordinators before and after the listing, and the group")
		require.LessOrEqual(t, sent.counts[kmsg.Metadata], 4, "the offsets topic, the topic, and kgo's for ListGroups and for topic IDs")
	})
}

func TestListingFindsCoordinatorOnNewBroker(t *testing.T) {
	kafkatest.Virtual(t, withOffsetsTopic, func(t *testing.T, c *kafkatest.Cluster) {
		behind(t, c, 1)
		client := c.Client(t, kgo.WithHooks(&afterACLProbe{do: func() {
			_, _, err := c.Fake().AddNode(-1, 0)
			assert.NoError(t, err)
			c.Fake().RehashCoordinators()
		}}))
		listed, err := listGroups(t.Context(), collectorOf(client, billing).Leaders)
		require.NoError(t, err)
		require.Contains(t, listed.names, "billing")
	})
}

// afterACLProbe is a hook that calls do at the first DescribeGroups response.
type afterACLProbe struct {
	once sync.Once
	do   func()
}

func (h *afterACLProbe) OnBrokerRead(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.DescribeGroups.Int16() {
		h.once.Do(h.do)
	}
}

func TestWatchReportsFrozenBroker(t *testing.T) {
	kafkatest.Virtual(t, withOffsetsTopic, func(t *testing.T, c *kafkatest.Cluster) {
		behind(t, c, 1)
		for _, frozen := range []bool{false, true} {
			var stdout, stderr strings.Builder
			a := cli.NewApp(nil, &stdout, &stderr)
			collector := collectorOf(c.Client(t, ClientOptions(a, "lag", c.Addrs())...), billing)
			if frozen {
				time.AfterFunc(watchInterval/2, func() { c.Silence(0) })
			}
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(watchInterval+responseTimeout+2*timeoutCheckInterval, cancel)
			require.ErrorIs(t, watch(ctx, a, collector, noLimits), cli.ErrInterrupted)
			if frozen {
				require.Equal(t, 1, strings.Count(stdout.String(), "GROUP"))
				require.Equal(t, "rcc: waiting: the next report is late: "+cli.TimeoutHint+"\n", stderr.String())
			} else {
				require.Empty(t, stderr.String())
			}
		}
	})
}

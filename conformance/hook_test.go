package conformance

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/kafkatest"
)

// FakeHook takes brokers of a fake cluster away and brings them back, and keeps
// note of what it was asked for.
type FakeHook struct {
	c     *kafkatest.Cluster
	ports map[int32]int

	mu          sync.Mutex
	Calls       []string
	FailingCall string                 // an action and a broker that it cannot do
	conns       map[string][]*fakeConn // by address
	still       map[string]bool        // addresses of brokers that stand still
}

func NewFakeHook(t *testing.T, c *kafkatest.Cluster) *FakeHook {
	t.Helper()
	h := &FakeHook{c: c, ports: map[int32]int{}, conns: map[string][]*fakeConn{}, still: map[string]bool{}}
	brokers, err := c.Admin().ListBrokers(t.Context())
	require.NoError(t, err)
	for _, b := range brokers {
		h.ports[b.NodeID] = int(b.Port)
	}
	return h
}

// Install has a run go through the hook. Brokers in this process keep their
// connections when they go, so these are cut from here.
func (h *FakeHook) Install(c *Config) {
	c.Hook, c.Options = h.Do, append(c.Options, h.Dialer())
}

// Dialer returns an option that lets the hook close and pause the client's connections.
func (h *FakeHook) Dialer() kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		inner, err := (&net.Dialer{}).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		h.mu.Lock()
		defer h.mu.Unlock()
		conn := newFakeConn(inner, h.still[address])
		h.conns[address] = append(h.conns[address], conn)
		return conn, nil
	})
}

func (h *FakeHook) remove(broker int32) error {
	err := h.c.Fake().RemoveNode(broker)
	address := h.address(broker)
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, conn := range h.conns[address] {
		_ = conn.Conn.Close()
	}
	delete(h.conns, address)
	return err
}

func (h *FakeHook) address(broker int32) string {
	return net.JoinHostPort("127.0.0.1", strconv.Itoa(h.ports[broker]))
}

// stand has a broker stand still, or go on with what it was sent meanwhile.
func (h *FakeHook) stand(broker int32, still bool) {
	address := h.address(broker)
	h.mu.Lock()
	h.still[address] = still
	conns := h.conns[address]
	h.mu.Unlock()
	for _, conn := range conns {
		conn.stand(still)
	}
}

func (h *FakeHook) Do(ctx context.Context, action string, broker int32) error {
	call := fmt.Sprintf("%s %d", action, broker)
	h.mu.Lock()
	h.Calls = append(h.Calls, call)
	fails := h.FailingCall == call
	h.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case fails:
		return errors.New("exit status 1: no such machine")
	case action == ActionKill, action == ActionStop:
		return h.remove(broker)
	case action == ActionStart:
		_, _, err := h.c.Fake().AddNode(broker, h.ports[broker])
		return err
	}
	h.stand(broker, action == ActionPause)
	return nil
}

func (h *FakeHook) RequireAllRunning(t *testing.T) {
	t.Helper()
	for broker, port := range h.ports {
		conn, err := net.Dial("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
		require.NoError(t, err, "broker %d", broker)
		require.NoError(t, conn.Close())
	}
}

// Whatever ends a script, the brokers that it took away run again.
func TestBrokersRunAgainHoweverAScriptEnds(t *testing.T) {
	for name, k := range map[string]struct {
		after func(*T)
		want  Outcome
	}{
		"to its end":  {func(t *T) { t.Precondition(true, "") }, Pass},
		"undecided":   {func(t *T) { t.Inconclusivef("no") }, Inconclusive},
		"skipped":     {func(t *T) { t.Skip(ReasonRefused, "") }, Skip},
		"by a panic":  {func(*T) { panic("oh") }, Inconclusive},
		"interrupted": {func(t *T) { t.Sleep(time.Minute, "the end") }, Inconclusive},
		"side by side": {func(t *T) {
			t.Concurrently(func() { t.DisableBroker(ActionStop, 2) }, func() { t.Inconclusivef("no") })
		}, Inconclusive},
	} {
		t.Run(name, func(t *testing.T) {
			c := kafkatest.Fake(t, kafkatest.Config{Nodes: 3})
			h := NewFakeHook(t, c)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			report := judgedBy(ctx, t, c, h.Install, NewCase(func(t *T) {
				t.DisableBroker(ActionKill, 1)
				if name == "interrupted" {
					cancel()
				}
				k.after(t)
			}))
			require.Equal(t, k.want, report.Results[0].Outcome, report.Results[0].Reason)
			require.Empty(t, report.Left)
			require.Contains(t, h.Calls, "start 1")
			h.RequireAllRunning(t)
		})
	}
}

func TestScenariosWhoseHookFailsAreUndecided(t *testing.T) {
	for name, k := range map[string]struct{ fails, reason, left string }{
		"taking away": {fails: "kill 1", reason: "the hook could not kill broker 1: exit status 1: no such machine"}, // it never was away
		"bringing back": {
			fails: "start 1", reason: "the hook could not start broker 1: exit status 1: no such machine",
			left: "broker 1, after the kill of T-01: the hook could not start broker 1: exit status 1: no such machine",
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := kafkatest.Fake(t, kafkatest.Config{Nodes: 3})
			h := NewFakeHook(t, c)
			h.FailingCall = k.fails
			report := judgedBy(t.Context(), t, c, h.Install, NewCase(func(t *T) {
				t.DisableBroker(ActionKill, 1)
				t.RestoreBroker(1)
				t.Precondition(true, "")
			}))
			require.Equal(t, Inconclusive, report.Results[0].Outcome)
			require.Equal(t, k.reason, report.Results[0].Reason)
			require.Equal(t, k.left, strings.Join(report.Left, ", "))
		})
	}
}

// A hook that does nothing proves nothing.
func TestHooksThatDoNothingDecideNothing(t *testing.T) {
	c := kafkatest.Fake(t, kafkatest.Config{Nodes: 3})
	for _, s := range brokersGone {
		t.Run(s.ID, func(t *testing.T) {
			t.Parallel()
			report := judgedBy(t.Context(), t, c, func(c *Config) {
				c.Hook = func(context.Context, string, int32) error { return nil }
				c.Slow = 0.1
			}, s)
			r := report.Results[0]
			require.Equal(t, Inconclusive, r.Outcome, "%s\n%s", r.Reason, findingsOf(r))
			require.Contains(t, r.Reason, "of the hook")
			require.Empty(t, report.Left)
		})
	}
}

// A cluster in this process loses and gets brokers too. R-04 is left out: one of
// these brokers is the controller, and no other one takes over from it.
func TestScenariosWithAHookOnAFakeCluster(t *testing.T) {
	for _, id := range []string{"R-03", "R-05", "R-07", "R-08"} {
		t.Run(id, func(t *testing.T) {
			if id == "R-07" && os.Getenv("KAFKA_TEST") == "" {
				t.Skip("a broker stands still for 20 s: set KAFKA_TEST=local")
			}
			t.Parallel()
			c := kafkatest.Fake(t, kafkatest.Config{Nodes: 3})
			h := NewFakeHook(t, c)
			once := *Find(id)
			once.levels = OnlyTV1 // the topic of a second one might need the controller
			r := judgedBy(t.Context(), t, c, func(c *Config) {
				h.Install(c)
				c.Keep = true
			}, &once).Results[0]
			require.Equal(t, Pass, r.Outcome, "%s\n%s", r.Reason, findingsOf(r))
			h.RequireAllRunning(t)
		})
	}
}

package exporter

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/lag"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// fixture is an exporter on a cluster with the topics orders and audit. Both partitions of
// orders have a committed record and its marker. The group billing has read only partition 0.
type fixture struct {
	*exporter
	t       *testing.T
	cluster *kafkatest.Cluster
	log     strings.Builder
	down    atomic.Bool
}

func withFixture(t *testing.T, o options, test func(*testing.T, *fixture)) {
	t.Helper()
	config := kafkatest.Config{Fake: []kfake.Opt{kfake.SeedTopics(2, "orders", "audit")}}
	kafkatest.Virtual(t, config, func(t *testing.T, c *kafkatest.Cluster) {
		f := &fixture{t: t, cluster: c}
		producer := c.Producer(t, kafkatest.ProducerConfig{TransactionalID: "setup"})
		producer.Produce(t, "orders", 0, kafkatest.Values("a"))
		producer.Produce(t, "orders", 1, kafkatest.Values("a"))
		producer.Commit(t)
		f.commit("billing", 1, 0)
		c.Fake().Control(func(kmsg.Request) (kmsg.Response, error, bool) {
			c.Fake().KeepControl()
			return nil, errors.New("broker is down"), f.down.Load()
		})
		var err error
		o.timeout = time.Minute
		o.classify = cmp.Or(o.classify, lag.DefaultClassify)
		o.readBudget = cmp.Or(o.readBudget, defaultReadBudget)
		f.exporter, err = newExporter(cli.NewApp(nil, nil, &f.log), o)
		require.NoError(t, err)
		f.connect(c.Client(t, kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
			if f.down.Load() {
				return nil, &net.OpError{Op: "dial", Err: errors.New("broker is down")}
			}
			return c.Dial(ctx, network, address)
		})))
		test(t, f)
	})
}

func (f *fixture) commit(group string, at ...int64) {
	var offsets kadm.Offsets
	for p, offset := range at {
		offsets.AddOffset("orders", int32(p), offset, -1)
	}
	require.NoError(f.t, f.cluster.Admin().CommitAllOffsets(f.t.Context(), group, offsets))
}

// series holds values, rounded down, by name, without the prefix, and label values.
type series map[string]float64

// next collects and scrapes.
func (f *fixture) next() series {
	c := collection{began: time.Now()}
	f.collect(f.t.Context(), &c)
	require.NoError(f.t, f.publish(&c))
	return f.scrape()
}

func (f *fixture) scrape() series {
	w := httptest.NewRecorder()
	f.handler().ServeHTTP(w, httptest.NewRequestWithContext(f.t.Context(), http.MethodGet, "/metrics", nil))
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(w.Body)
	require.NoError(f.t, err)
	all := series{}
	for name, family := range families {
		for _, m := range family.GetMetric() {
			words := []string{strings.TrimPrefix(name, "rcc_")}
			for _, label := range m.GetLabel() {
				words = append(words, label.GetValue())
			}
			key := strings.Join(words, " ")
			require.NotContains(f.t, all, key)
			all[key] = math.Floor(m.GetGauge().GetValue() + m.GetCounter().GetValue())
		}
	}
	return all
}

// with returns the series whose key contains text.
func (s series) with(text string) series {
	found := series{}
	for key, value := range s {
		if strings.Contains(key, text) {
			found[key] = value
		}
	}
	return found
}

func TestLagOfAGroup(t *testing.T) {
	withFixture(t, options{version: "v1.2.3"}, func(t *testing.T, f *fixture) {
		build := fmt.Sprintf("exporter_build_info %s %s v1.2.3", runtime.Version(), revision())
		require.Equal(t, series{"exporter_collections_total": 0, "exporter_errors_total": 0, "exporter_fetched_bytes_total": 0, build: 1}, f.scrape().with("exporter_"))
		time.Sleep(time.Minute)
		require.Equal(t, series{
			"group_readable_lag_records billing orders 0": 0, "group_readable_lag_records billing orders 1": 2,
			"group_readable_lag_seconds billing orders 0": 0, "group_readable_lag_seconds billing orders 1": 60,
			"group_conventional_lag_records billing orders 0": 1, "group_conventional_lag_records billing orders 1": 2,
			"group_committed_offset billing orders 0": 1, "group_committed_offset billing orders 1": 0,
			"group_pending_offset_commits billing orders 0": 0, "group_pending_offset_commits billing orders 1": 0,
			"group_state billing Empty": 1, "group_members billing": 0, "group_unknown_rows billing": 0,
		}, f.next().with("group_"))

		requests := map[kmsg.Key]bool{}
		f.cluster.Fake().Control(func(req kmsg.Request) (kmsg.Response, error, bool) {
			requests[kmsg.Key(req.Key())] = true
			return nil, nil, false
		})
		f.scrape()
		require.Empty(t, requests)
		require.Equal(t, series{"exporter_unknown_rows": 0}, f.next().with("exporter_unknown"))
		require.Equal(t, map[kmsg.Key]bool{
			kmsg.Metadata: true, kmsg.ListGroups: true, kmsg.DescribeGroups: true, kmsg.OffsetFetch: true, kmsg.ListOffsets: true,
		}, requests)

		_, err := f.cluster.Admin().DeleteGroup(t.Context(), "billing")
		require.NoError(t, err)
		require.Empty(t, f.next().with("group_"))
		require.Empty(t, f.log.String())
	})
}

func TestBlockingTransaction(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		producer := f.cluster.Producer(t, kafkatest.ProducerConfig{TransactionalID: "import", Timeout: 15 * time.Minute})
		old := kafkatest.Values("a", "b")
		old.Timestamp = time.Now().Add(-24 * time.Hour).UnixMilli()
		producer.Produce(t, "audit", 1, old)
		time.Sleep(time.Minute)
		info := fmt.Sprint("partition_blocking_transaction_info audit 1 import ", producer.ID())
		require.Equal(t, series{
			"partition_held_back_records audit 1": 2, "partition_held_back_seconds audit 1": 60, "partition_blocked audit 1 running": 1, info: 1,
		}, f.next().with("audit 1"))

		f.cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.ListTransactions}, TopLevel: true, Err: kerr.UnknownServerError, Count: -1})
		time.Sleep(time.Minute)
		s := f.next()
		require.Contains(t, s, "partition_blocked audit 1 unknown")
		require.InDelta(t, 60, s["partition_held_back_seconds audit 1"], 5, "as observed, not by the record's timestamp")
		f.down.Store(true)
		f.next()
		f.down.Store(false)
		require.Greater(t, f.next()["partition_held_back_seconds audit 1"], 60.0, "an outage does not restart it")
		f.blocks.firstSeen = nil
		require.NotContains(t, f.next(), "partition_held_back_seconds audit 1")

		producer.Abort(t)
		require.Equal(t, series{"partition_held_back_records audit 1": 0, "partition_held_back_seconds audit 1": 0}, f.next().with("audit 1"))
	})
}

func TestOutageRemovesValuesUntilItEnds(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		before := f.next().with("_records")
		f.down.Store(true)
		s := f.next()
		require.Empty(t, s.with("_records"))
		require.Positive(t, s["exporter_unknown_rows"])
		require.InDelta(t, 1, s["exporter_errors_total"], 0)
		f.down.Store(false)
		require.Equal(t, before, f.next().with("_records"))
		require.Regexp(t, "unknown rows?, such as .*\n.*known again\n$", f.log.String())
	})
}

func TestTopicIsAbsentIfOneOfItsPartitionsIsUnknown(t *testing.T) {
	withFixture(t, options{byTopic: true}, func(t *testing.T, f *fixture) {
		s := f.next()
		require.Equal(t, series{"group_readable_lag_records billing orders": 2, "group_conventional_lag_records billing orders": 3}, s.with("lag_records"))
		require.Empty(t, s.with("committed_offset"))

		f.commit("billing", 1, 9)
		s = f.next()
		require.Empty(t, s.with("lag_"))
		require.Equal(t, series{"group_unknown_rows billing": 1, "exporter_unknown_rows": 1}, s.with("unknown_rows"))
		require.Contains(t, s, "partition_held_back_records orders")
	})
}

func TestFailedReadKeepsTheOffsets(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		f.cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.TopicAuthorizationFailed, Count: -1})
		want := series{"group_conventional_lag_records billing orders 1": 2, "partition_held_back_records orders 1": 0}
		require.Equal(t, want, f.next().with("_records").with("orders 1"))
	})
}

func TestSelection(t *testing.T) {
	for name, tt := range map[string]struct {
		groups, topics []string
		want           string // groups, topics of partitions, and unknown rows
	}{
		"all":                {nil, nil, "[billing billing-eu] [audit orders] 0"},
		"a name":             {[]string{"billing"}, nil, "[billing] [orders] 0"},
		"whole names":        {[]string{"bill|billing-.*"}, nil, "[billing-eu] [orders] 0"},
		"a missing group":    {[]string{"b.*g", "missing"}, nil, "[billing missing] [orders] 1"},
		"a topic":            {nil, []string{"a.*"}, "[] [audit] 0"},
		"a missing topic":    {nil, []string{"orders", "missing.v1"}, "[billing billing-eu] [orders] 1"},
		"group on no topics": {[]string{"billing"}, []string{"audit"}, "[] [audit] 0"},
	} {
		t.Run(name, func(t *testing.T) {
			groups, _ := cli.ParsePatterns("", tt.groups)
			topics, _ := cli.ParsePatterns("", tt.topics)
			withFixture(t, options{groups: groups, topics: topics, byTopic: true}, func(t *testing.T, f *fixture) {
				f.commit("billing-eu", 0, 0)
				s := f.next()
				names := func(metric string) (all []string) {
					for key := range s.with(metric) {
						all = append(all, strings.Fields(key)[1])
					}
					return slices.Sorted(slices.Values(all))
				}
				require.Equal(t, tt.want, fmt.Sprint(names("group_unknown_rows"), names("held_back_records"), s["exporter_unknown_rows"]))
			})
		})
	}
}

func TestNamesStayText(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		const name = "a\"} 1\nrcc_forged{x=\"\\\x1b[2J"
		f.commit(name, 9)
		f.commit("\xff", 0)
		s := f.next()
		require.Contains(t, s, "group_members "+name)
		require.Contains(t, s, "group_members \uFFFD")
		require.NotContains(t, f.log.String(), "\x1b")
	})
}

func TestListenAddress(t *testing.T) {
	for address, want := range map[string]string{"9476": "127.0.0.1:9476", ":80": ":80", "[::1]:80": "[::1]:80", "host": "", "": "", "a:70000": ""} {
		got, err := listenAddress(address)
		require.Equal(t, want, got)
		require.Equal(t, want == "", err != nil, address)
	}
}

func TestGroupThatAListingOmitsStays(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		before := f.next().with("lag_records")
		f.cluster.Fake().ControlKey(kmsg.ListGroups.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			return req.ResponseKind(), nil, true
		})
		require.Equal(t, before, f.next().with("lag_records"))
	})
}

// Kafka omits an idle group's commits on topics that the user may not describe.
func TestHiddenTopicMakesAnIdleGroupUnknown(t *testing.T) {
	for selected, want := range map[string]float64{".*": 1, "orders hidden": 1, "orders": 0} {
		topics, _ := cli.ParsePatterns("", strings.Fields(selected))
		withFixture(t, options{topics: topics}, func(t *testing.T, f *fixture) {
			for _, topic := range []string{"<any>", "hidden"} {
				f.cluster.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Metadata}, Topic: topic, Err: kerr.TopicAuthorizationFailed, Count: -1})
			}
			s := f.next()
			require.Equal(t, []float64{want, want}, []float64{s["group_unknown_rows billing"], s["exporter_acl_warnings"]}, selected)
		})
	}
}

func TestOutageIsNoACLWarning(t *testing.T) {
	withFixture(t, options{}, func(t *testing.T, f *fixture) {
		require.Zero(t, f.next()["exporter_acl_warnings"])
		for _, outage := range []kafkatest.Outage{{}, {Dial: syscall.ECONNREFUSED}} {
			end := f.cluster.Interrupt(0, outage)
			s := f.next()
			require.Zero(t, s["exporter_acl_warnings"])
			require.Positive(t, s["exporter_unknown_rows"])
			end()
		}
	})
}

package conformance

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestRunStartupErrors(t *testing.T) {
	run := func(ctx context.Context, opts ...kgo.Opt) error {
		_, err := Run(ctx, Config{Options: opts, RunID: harnesstest.RunID(t)})
		return err
	}
	t.Run("unreachable", func(t *testing.T) {
		require.True(t, IsUnreachable(run(t.Context(), kgo.SeedBrokers("127.0.0.1:1"))))
	})
	t.Run("interrupted", func(t *testing.T) {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			err := run(ctx, c.Options()...)
			require.ErrorIs(t, err, context.Canceled)
			require.False(t, IsUnreachable(err))
		})
	})
	t.Run("without transactions", func(t *testing.T) {
		kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
			proxy := harnesstest.NewProxy(t, c, harnesstest.WithoutAPIs(kmsg.EndTxn))
			err := run(t.Context(), proxy.Options()...)
			require.ErrorContains(t, err, "cannot check the cluster: it does not support EndTxn v0")
			require.False(t, IsUnreachable(err))
		})
	})
	t.Run("invalid run ID", func(t *testing.T) {
		_, err := Run(t.Context(), Config{Options: []kgo.Opt{kgo.SeedBrokers("127.0.0.1:1")}, RunID: "X"})
		require.ErrorContains(t, err, "run ID")
	})
	t.Run("unknown scenario", func(t *testing.T) {
		_, err := Run(t.Context(), Config{Options: []kgo.Opt{kgo.SeedBrokers("127.0.0.1:1")}, RunID: harnesstest.RunID(t), Select: []string{"Q-1"}})
		require.ErrorContains(t, err, `"Q-1" is neither a scenario nor a family`)
	})
}

func TestReportRecordsConditions(t *testing.T) {
	t.Parallel()
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		config := map[string]string{"retention.ms": "-1"}
		report := runScenario(t, c.Options(), func(c *Config) {
			c.Slow = 3
			c.Parallel = 2
			c.TopicConfig = config
			c.ReuseTopics = true
			c.MaxTime = time.Hour
			c.Hook = func(context.Context, string, int32) error { return nil }
		}, "P-01")
		require.Equal(t, Conditions{Slow: 3, Parallel: 2, MaxTime: time.Hour, TopicConfig: config, ReuseTopics: true, Hook: true}, report.Under)
		report = runScenario(t, c.Options(), func(*Config) {}, "P-01")
		require.Equal(t, Conditions{Slow: 1, Parallel: DefaultParallel}, report.Under)
	})
}

// Scenarios that start after the cluster shuts down must be inconclusive or
// skipped.
func TestRunEndsAfterClusterShutdown(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		var ended int
		report, err := Run(t.Context(), Config{
			Options: c.Options(), RunID: NewRunID(), Parallel: 1,
			Select: []string{"L-01", "L-02", "A-01", "A-02"},
			Observe: func(e Event) {
				if e.Result != nil {
					ended++
					if ended == 2 {
						c.Fake().Close()
					}
				}
			},
		})
		require.NoError(t, err)
		require.NotEmpty(t, report.Left)
		for _, r := range report.Results[2:] {
			require.Contains(t, []Outcome{Inconclusive, Skip}, r.Outcome, r.ID)
		}
		require.False(t, report.Judge(Terms{}).Judged())
	})
}

func TestRunFailsOnNonKafkaServer(t *testing.T) {
	for name, response := range map[string]string{"garbage": "HTTP/1.1 400 Bad Request\r\n\r\n", "silence": ""} {
		t.Run(name, func(t *testing.T) {
			kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
				listener, err := c.Listen()
				require.NoError(t, err)
				defer listener.Close()
				go func() {
					for {
						conn, err := listener.Accept()
						if err != nil {
							return
						}
						go func() {
							_, _ = conn.Read(make([]byte, 1024))
							_, _ = conn.Write([]byte(response))
						}()
					}
				}()
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
				defer cancel()
				report, err := Run(ctx, Config{Options: []kgo.Opt{kgo.SeedBrokers(listener.Addr().String()), kgo.Dialer(c.Dial)}, RunID: NewRunID()})
				require.Error(t, err)
				require.Nil(t, report)
			})
		})
	}
}

// Detail is set for a missing cluster prerequisite. For a missing Config
// setting, the reason code is enough.
func TestSkipDetailNamesPrerequisite(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report, err := Run(t.Context(), Config{Options: c.Options(), RunID: NewRunID(), Select: []string{"R-04", "R-02"}, AllowAdmin: true})
		require.NoError(t, err)
		for _, r := range report.Results {
			if r.Reason == ReasonNoHook {
				require.Empty(t, r.Detail)
			}
			if r.Reason == ReasonFewBrokers {
				require.Regexp(t, `^requires \d brokers$`, r.Detail)
			}
			require.Equal(t, Skip, r.Outcome, r.ID)
		}
	})
}

// Without CreateTopics and DeleteTopics, the run relies on topic auto-creation
// and reports the topics as leftovers.
func TestTopicAutoCreationFallback(t *testing.T) {
	t.Parallel()
	fault := harnesstest.WithoutAPIs(kmsg.CreateTopics, kmsg.DeleteTopics)
	t.Run("enabled", func(t *testing.T) {
		config := kafkatest.Config{Fake: []kfake.Opt{kfake.AllowAutoTopicCreation(), kfake.DefaultNumPartitions(3)}}
		kafkatest.Virtual(t, config, func(t *testing.T, c *kafkatest.Cluster) {
			report := runProxiedConfig(t, c, fault, Config{Select: []string{"A-01", "M-02"}})
			require.Equal(t, Pass, Find("A-01").resultIn(report).Outcome, Find("A-01").resultIn(report).Reason)
			require.NotEmpty(t, report.Left)
			skipped := Find("M-02").resultIn(report) // needs 12 partitions
			require.Equal(t, Skip, skipped.Outcome)
			require.Equal(t, ReasonAbsent, skipped.Reason)
		})
	})
	t.Run("disabled", func(t *testing.T) {
		r, _ := runWithFault(t, fault, nil, "A-01")
		require.Equal(t, Skip, r.Outcome)
		require.Equal(t, ReasonAbsent, r.Reason)
	})
}

package harness_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/conformance/internal/mutant"
)

// The coordinator starts the transaction timeout when the first partition is
// added, not when a batch is acknowledged. After the timeout, the transaction no
// longer constrains the LSO.
func TestTxnExpiryIsMeasuredFromStart(t *testing.T) {
	for _, version := range []harness.TxnVersion{harness.TV1, harness.TV2} {
		result := harnesstest.RunOnce(t, version, func(tr *harness.T) {
			ps, w := tr.NewPartitions(2), tr.NewProducerWithID(tr.NewTransactionalID(), time.Minute)
			w.Write(ps[0], 1)
			began := time.Now()
			tr.Sleep(100*time.Millisecond, "the next batch")
			w.Write(ps[1], 1)
			for _, p := range ps {
				require.WithinRange(t, tr.TxnExpiry(p, 0), began.Add(30*time.Second), began.Add(time.Minute))
			}
			w.Commit()
			tr.Sleep(10*time.Millisecond, "the next transaction")
			began = time.Now()
			w.Write(ps[0], 1)
			require.WithinRange(t, tr.TxnExpiry(ps[0], 1), began.Add(30*time.Second), time.Now().Add(time.Minute))
			w.Commit()
		})
		require.Equal(t, harness.Pass, result.Outcome, "%s %s", version, result.Reason)
	}
}

// Once the abort marker of a timed-out transaction is observed, the partition is
// idle again and its end offsets are checked.
func TestPartitionIsIdleAfterTimeoutAbort(t *testing.T) {
	result := harnesstest.RunOnce(t, harness.TV1, func(tr *harness.T) {
		p, w := tr.NewPartition(), tr.NewProducerWithID(tr.NewTransactionalID(), 200*time.Millisecond)
		w.Write(p, 1)
		_, idle := tr.IdleState(p)
		require.True(t, idle, "before the timeout")
		tr.Sleep(210*time.Millisecond, "the timeout")
		_, idle = tr.IdleState(p)
		require.False(t, idle, "while the coordinator may abort")
		tr.WaitTimeoutAbort(w)
		_, idle = tr.IdleState(p)
		require.True(t, idle, "after the marker")
		require.True(t, tr.TryWaitStable(p))
	})
	require.Equal(t, harness.Pass, result.Outcome, result.Reason)
	require.Equal(t, 1, result.Judged["U12"])
}

// If the log lacks a transaction's records, an abort cannot be verified. Missing
// committed records are a failure.
func TestWantTxnOutcomeWithoutRecords(t *testing.T) {
	for want, outcome := range map[model.TxnOutcome]harness.Outcome{model.Aborted: harness.Inconclusive, model.Committed: harness.Fail} {
		result := harnesstest.RunOnce(t, harness.TV1, func(tr *harness.T) {
			p := tr.NewPartition()
			tr.WantTxnOutcome(tr.ReadLog(p), harness.ProducerIdentity{ID: 7, Epoch: 0}, want)
		})
		require.Equal(t, outcome, result.Outcome, "%s: %s", want, result.Reason)
	}
}

// Receiving no aborted records proves nothing unless the LSO has advanced past
// them.
func TestLSOMustAdvanceAfterAbort(t *testing.T) {
	t.Parallel()
	for name, body := range map[string]func(*harness.T, model.Partition){
		"stable":    func(t *harness.T, p model.Partition) { t.WantEventuallyStable(p) },
		"committed": func(t *harness.T, p model.Partition) { t.WantCommitted(p, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			aborts := func(t *harness.T) {
				p, w := t.NewPartition(), t.NewProducer()
				t.WriteNonTransactional(p, 1)
				w.Write(p, 2)
				w.Abort()
				t.PreconditionMet()
				body(t, p)
			}
			r, _ := harnesstest.RunWithFault(t, laggingLSO(time.Hour), nil, harnesstest.NewCase(aborts))
			require.Equal(t, harness.Fail, r.Outcome, r.Reason)
			r, _ = harnesstest.RunWithFault(t, laggingLSO(4*time.Second), nil, harnesstest.NewCase(aborts))
			require.Equal(t, harness.Pass, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
		})
	}
}

// maxTxnTimeout returns a fault that rejects transaction timeouts above limit
// and disables DescribeConfigs, which hides the limit. It appends the timeout of
// each InitProducerId request to requested.
func maxTxnTimeout(limit time.Duration, requested *[]time.Duration) mutant.Fault {
	fault := harnesstest.WithoutAPIs(kmsg.DescribeConfigs)
	editAPIVersions := fault.Response
	fault.Keys = append(fault.Keys, kmsg.InitProducerID)
	fault.Response = func(c *mutant.Call) {
		if _, ok := c.Response.(*kmsg.ApiVersionsResponse); ok {
			editAPIVersions(c)
		}
	}
	fault.Request = func(c *mutant.Call) {
		req, ok := c.Request.(*kmsg.InitProducerIDRequest)
		if !ok {
			return
		}
		timeout := time.Duration(req.TransactionTimeoutMillis) * time.Millisecond
		*requested = append(*requested, timeout)
		if timeout > limit {
			resp := req.ResponseKind().(*kmsg.InitProducerIDResponse)
			resp.ErrorCode = kerr.InvalidTransactionTimeout.Code
			c.Response = resp
		}
	}
	return fault
}

func TestRejectedTxnTimeoutIsLowered(t *testing.T) {
	for limit, requested := range map[time.Duration][]time.Duration{
		time.Minute:      {5 * time.Minute, time.Minute, time.Minute, time.Minute, time.Minute},
		20 * time.Second: {5 * time.Minute, time.Minute, 30 * time.Second, 15 * time.Second, 15 * time.Second, time.Minute, 30 * time.Second, 15 * time.Second},
	} {
		t.Run(limit.String(), func(t *testing.T) {
			var all []time.Duration
			r, report := harnesstest.RunWithFault(t, maxTxnTimeout(limit, &all), nil, harnesstest.NewCase(func(tr *harness.T) {
				tr.PreconditionMet()
				w := tr.NewProducer()
				require.True(t, tr.NewUninitializedProducer(w.TransactionalID, harness.DefaultTxnTimeout).TryInit().OK(), "TryInit must also use an accepted timeout")
				p := tr.NewPartition()
				w = tr.NewProducerWithID(w.TransactionalID, harness.DefaultTxnTimeout)
				w.Write(p, 1)
				w.Commit()
			}))
			require.Equal(t, harness.Pass, r.Outcome, r.Reason)
			require.Empty(t, report.Left)
			require.ElementsMatch(t, requested, all[:len(requested)], "%v", all)
		})
	}
}

// If the cluster allows a shorter transaction timeout than the scenario
// requested, the coordinator may abort a transaction early. A failed assertion
// is then inconclusive.
func TestTxnOutlivesLoweredTimeout(t *testing.T) {
	t.Parallel()
	for name, k := range map[string]struct {
		timeout time.Duration // transaction timeout that the scenario requests
		fails   bool
		want    harness.Outcome
	}{
		"assertion fails":         {harness.DefaultTxnTimeout, true, harness.Inconclusive},
		"assertion holds":         {harness.DefaultTxnTimeout, false, harness.Pass},
		"timeout was not lowered": {cluster.MinTxnTimeout, true, harness.Fail},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var all []time.Duration
			r, _ := harnesstest.RunWithFault(t, maxTxnTimeout(cluster.MinTxnTimeout, &all), nil, harnesstest.NewCase(func(tr *harness.T) {
				tr.PreconditionMet()
				p, w := tr.NewPartition(), tr.NewProducerWithID(tr.NewTransactionalID(), k.timeout)
				w.Write(p, 1)
				tr.Sleep(cluster.MinTxnTimeout, "the transaction timeout")
				tr.Expect(!k.fails, p, -1, "e", "o")
			}))
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
		})
	}
}

// denyDescribeConfigs returns a fault that fails DescribeConfigs with
// CLUSTER_AUTHORIZATION_FAILED.
func denyDescribeConfigs() mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Request: func(c *mutant.Call) {
		resp := c.Request.(*kmsg.DescribeConfigsRequest).ResponseKind().(*kmsg.DescribeConfigsResponse)
		resource := kmsg.NewDescribeConfigsResponseResource()
		resource.ErrorCode = kerr.ClusterAuthorizationFailed.Code
		resp.Resources = append(resp.Resources, resource)
		c.Response = resp
	}}
}

// reportAbortInterval returns a fault that makes DescribeConfigs report the
// given interval between scans for timed-out transactions. An empty interval
// omits the config.
func reportAbortInterval(interval string) mutant.Fault {
	return mutant.Fault{Keys: []kmsg.Key{kmsg.DescribeConfigs}, Request: func(c *mutant.Call) {
		req := c.Request.(*kmsg.DescribeConfigsRequest)
		resp := req.ResponseKind().(*kmsg.DescribeConfigsResponse)
		resource := kmsg.NewDescribeConfigsResponseResource()
		resource.ResourceType = req.Resources[0].ResourceType
		resource.ResourceName = req.Resources[0].ResourceName
		if interval != "" {
			config := kmsg.NewDescribeConfigsResponseResourceConfig()
			config.Name = harness.AbortIntervalConfig
			config.Value = &interval
			resource.Configs = append(resource.Configs, config)
		}
		resp.Resources = append(resp.Resources, resource)
		c.Response = resp
	}}
}

// intervalDenied marks a test case in which the client lacks the ACL to read the
// abort interval.
const intervalDenied = "withheld"

// The wait for a timeout abort grows with the coordinator's abort interval, as
// long as it fits the scenario's time limit.
func TestWaitTxnTimeoutUsesAbortInterval(t *testing.T) {
	t.Parallel()
	const timeout = 10 * time.Millisecond
	for name, k := range map[string]struct {
		interval string        // abort interval in milliseconds, or intervalDenied
		after    time.Duration // delay until the abort is observed
		want     harness.Outcome
		message  string
	}{
		"DescribeConfigs denied":          {intervalDenied, time.Hour, harness.Inconclusive, "requires DescribeConfigs"},
		"DescribeConfigs denied, in time": {intervalDenied, 10 * time.Second, harness.Pass, ""},
		"in time":                         {"10000", 10 * time.Second, harness.Pass, ""},
		"late":                            {"10000", time.Hour, harness.Fail, "20s after the timeout of 10ms"},
		"by the next scan":                {"12000", 21 * time.Second, harness.Pass, ""},
		"after the next scan":             {"10500", time.Hour, harness.Fail, "20.5s after the timeout of 10ms, with a cleanup interval of 10.5s"},
		"interval exceeds the time limit": {"600000", time.Hour, harness.Inconclusive, "every 10m0s (" + harness.AbortIntervalConfig + ")"},
		"interval not reported":           {"", time.Hour, harness.Fail, "(the cluster does not report " + harness.AbortIntervalConfig + ")"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := harnesstest.NewCase(func(tr *harness.T) {
				tr.PreconditionMet()
				w, began := tr.NewUninitializedProducer(tr.NewTransactionalID(), timeout), time.Now()
				late := tr.WaitTxnTimeout(w, began, func() bool { return time.Since(began) >= k.after })
				tr.Expect(late == "", noPartition, -1, "an abort by "+late, "none")
			})
			s.Limit = 2 * time.Minute
			settings := reportAbortInterval(k.interval)
			if k.interval == intervalDenied {
				settings = denyDescribeConfigs()
			}
			r, _ := harnesstest.RunWithFault(t, settings, nil, s)
			require.Equal(t, k.want, r.Outcome, "%s\n%s", r.Reason, harnesstest.FormatFindings(r))
			require.Contains(t, r.Reason+harnesstest.FormatFindings(r), k.message)
		})
	}
}

package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// runCheck runs rcc check in this process.
func runCheck(ctx context.Context, args ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	code = run(ctx, append([]string{"check"}, args...), nil, &out, &errs)
	return code, out.String(), errs.String()
}

func newKfake(t *testing.T, opts ...kfake.Opt) *kfake.Cluster {
	t.Helper()
	cluster, err := kfake.NewCluster(append([]kfake.Opt{kfake.NumBrokers(1)}, opts...)...)
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	return cluster
}

// commitAborts makes the cluster commit the transactions that producers abort.
func commitAborts(cluster *kfake.Cluster) {
	cluster.ControlKey(int16(kmsg.EndTxn), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		req.(*kmsg.EndTxnRequest).Commit = true
		return nil, nil, false
	})
}

// A failing cluster gives exit code 3, or 0 if the failure is listed in
// --known-failing.
func TestCheckFailsBrokenCluster(t *testing.T) {
	t.Parallel()
	cluster := newKfake(t)
	commitAborts(cluster)
	dir := t.TempDir()
	known, report, junit := filepath.Join(dir, "known.txt"), filepath.Join(dir, "r.json"), filepath.Join(dir, "r.xml")
	require.NoError(t, os.WriteFile(known, []byte("A-01 # never aborts\n"), 0o600))
	args := []string{"run", "A-01", "--yes", "-b", cluster.ListenAddrs()[0], "--slow", "2"}

	code, stdout, stderr := runCheck(t.Context(), append(args, "--report", report, "--report", junit)...)
	require.Equal(t, cli.ExitFindings, code, stdout+stderr)
	require.Contains(t, stdout, "FAIL A-01 single-abort  MUST")
	require.Contains(t, stdout, ": FAILED, A-01 failed; 0 pass, 1 fail")
	require.Contains(t, stdout, "repeat       rcc check run A-01 -b "+cluster.ListenAddrs()[0]+" --slow 2 --seed ")
	require.NotContains(t, stderr, "error")
	text, err := os.ReadFile(junit)
	require.NoError(t, err)
	require.Contains(t, string(text), `failures="1"`)
	text, err = os.ReadFile(report)
	require.NoError(t, err)
	var got checkreport.Report
	require.NoError(t, json.Unmarshal(text, &got))
	require.Equal(t, []string{"A-01"}, got.Judgement.Failed)

	code, stdout, stderr = runCheck(t.Context(), append(args, "--known-failing", known)...)
	require.Equal(t, cli.ExitOK, code, stdout+stderr)
	require.Contains(t, stdout, "known to fail: never aborts")
	require.Contains(t, stdout, ": PASSED; known failures: A-01; ")
	require.Empty(t, topicNames(t, cluster))
}

// An interrupted run deletes its resources and writes a partial report.
func TestInterruptedCheckCleansUp(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.CreateTopics, kmsg.InitProducerID, kmsg.Produce, kmsg.EndTxn, kmsg.Fetch} {
		t.Run(key.Name(), func(t *testing.T) {
			cluster := newKfake(t)
			seen := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Count: -1, Observe: true})
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				_ = seen.Wait(ctx, 2)
				cancel()
			}()
			report := filepath.Join(t.TempDir(), "r.json")
			code, stdout, stderr := runCheck(ctx, "run", "--yes", "-b", cluster.ListenAddrs()[0], "--report", report)
			require.Equal(t, cli.ExitInterrupted, code, stdout+stderr)
			require.Contains(t, stdout, ": INTERRUPTED")
			require.Contains(t, stderr, "rcc: interrupted\n")
			require.Empty(t, topicNames(t, cluster))
			require.Empty(t, groupNames(t, cluster))
			text, err := os.ReadFile(report)
			require.NoError(t, err)
			require.Contains(t, string(text), `"verdict": "interrupted"`)
		})
	}
}

// interruptDuringCreateTopics cancels the returned context when the first CreateTopics
// request arrives. The broker applies that request after a delay.
func interruptDuringCreateTopics(t *testing.T, cluster *kfake.Cluster, delay time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	cluster.ControlKey(int16(kmsg.CreateTopics), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.DropControl()
		cancel()
		cluster.SleepControl(func() {
			select {
			case <-time.After(delay):
			case <-t.Context().Done():
			}
		})
		return nil, nil, false
	})
	return ctx
}

// The cleanup must not overtake a request that the broker has not applied yet.
func TestInterruptWaitsForCreateTopics(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"check", "run", "L-01", "--yes"}, {"demo"}} {
		t.Run(args[0], func(t *testing.T) {
			t.Parallel()
			cluster := newKfake(t)
			ctx := interruptDuringCreateTopics(t, cluster, 200*time.Millisecond)
			var out bytes.Buffer
			began := time.Now()
			require.Equal(t, cli.ExitInterrupted, run(ctx, append(args, "-b", cluster.ListenAddrs()[0]), nil, io.Discard, &out), out.String())
			require.GreaterOrEqual(t, time.Since(began), 200*time.Millisecond)
			require.Empty(t, topicNames(t, cluster))
			require.NotContains(t, out.String(), "may still create")
		})
	}
}

func TestInterruptedCheckNamesATopicThatMayStillAppear(t *testing.T) {
	t.Parallel()
	cluster := newKfake(t)
	code, _, stderr := runCheck(interruptDuringCreateTopics(t, cluster, time.Hour), "run", "L-01", "--yes", "-b", cluster.ListenAddrs()[0])
	require.Equal(t, cli.ExitInterrupted, code)
	require.Regexp(t, `left behind: topic \S+: not found, but an interrupted request`, stderr)
}

func TestCheckIsInconclusiveWhenClusterStops(t *testing.T) {
	t.Parallel()
	cluster := newKfake(t, kfake.Ports(kafkatest.ReservePort(t)))
	seen := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.EndTxn}, Count: -1, Observe: true})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		if seen.Wait(ctx, 3) == nil {
			cluster.Close()
		}
	}()
	code, stdout, stderr := runCheck(ctx, "run", "L-01", "L-02", "A-01", "A-02", "--yes", "-b", cluster.ListenAddrs()[0], "--slow", "0.2")
	require.Equal(t, cli.ExitUndecided, code, stdout+stderr)
	require.Contains(t, stdout, ": NOT JUDGED")
	require.Contains(t, stdout, "INCONCLUSIVE")
	require.Contains(t, stderr, "left behind: ")
	require.Regexp(t, `rcc: to clean up later, run: rcc check cleanup -b 127\.0\.0\.1:\d+ --older-than 0s\n`, stderr)
}

func TestCheckRejectsNonKafkaServer(t *testing.T) {
	for name, tt := range map[string]struct{ response, want string }{
		"garbage":    {"HTTP/1.1 400 Bad Request\r\n\r\n", "error: non-Kafka response from 127.0.0.1:"},
		"disconnect": {"", "error: cannot reach a broker at 127.0.0.1:"},
	} {
		t.Run(name, func(t *testing.T) {
			listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
			require.NoError(t, err)
			defer listener.Close()
			go func() {
				for {
					conn, err := listener.Accept()
					if err != nil {
						return
					}
					_, _ = conn.Read(make([]byte, 1024))
					_, _ = conn.Write([]byte(tt.response))
					_ = conn.Close()
				}
			}()
			code, stdout, stderr := runCheck(t.Context(), "run", "--yes", "-b", listener.Addr().String())
			require.Equal(t, cli.ExitUndecided, code, stdout+stderr)
			require.Empty(t, stdout)
			require.Contains(t, stderr, tt.want)
			require.Contains(t, stderr, "\nrcc: check the port and security.protocol: ")
		})
	}
}

// malformedResponse encodes to bytes that cannot be parsed.
type malformedResponse struct{ kmsg.Response }

func (malformedResponse) AppendTo(dst []byte) []byte {
	return append(dst, "\xff\xff\xff\xffnonsense"...)
}

func TestCheckReportsMalformedResponseWithBytes(t *testing.T) {
	cluster := newKfake(t)
	cluster.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		return malformedResponse{req.ResponseKind()}, nil, true
	})
	code, stdout, stderr := runCheck(t.Context(), "run", "L-01", "--yes", "-b", cluster.ListenAddrs()[0])
	require.Equal(t, cli.ExitFindings, code, stdout+stderr)
	require.Contains(t, stdout, "every response conforms to the Kafka protocol")
	require.Regexp(t, `bytes +\d+, beginning with [0-9a-f]*ffffffff6e6f6e73656e7365`, stdout)
	require.Empty(t, topicNames(t, cluster))
}

func TestCheckWithoutCreateACLHasNoVerdict(t *testing.T) {
	cluster := newKfake(t)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: kerr.TopicAuthorizationFailed, Count: -1})
	code, stdout, stderr := runCheck(t.Context(), "run", "A", "--yes", "-b", cluster.ListenAddrs()[0])
	require.Equal(t, cli.ExitUndecided, code, stdout+stderr)
	require.Contains(t, stdout, "not-authorised")
	require.Contains(t, stdout, "no scenario was decided")
}

// If a cluster advertises the transaction APIs but rejects the requests, a
// passing INFO scenario must not make the run pass.
func TestCheckWithRejectedTransactionsHasNoVerdict(t *testing.T) {
	for _, key := range []kmsg.Key{kmsg.InitProducerID, kmsg.EndTxn} {
		cluster := newKfake(t)
		cluster.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: kerr.UnsupportedVersion, Count: -1})
		code, stdout, stderr := runCheck(t.Context(), "run", "P-01", "L-01", "A-01", "--yes", "-b", cluster.ListenAddrs()[0])
		require.Equal(t, cli.ExitUndecided, code, stdout+stderr)
		require.Contains(t, stdout, "UNSUPPORTED_VERSION")
		require.Contains(t, stdout, ": NOT JUDGED, L-01 A-01 undecided, no scenario of class MUST or LIVE was decided; 1 pass")
	}
}

func TestCheckFailsIfReportCannotBeSaved(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "gone")
	require.NoError(t, os.Mkdir(dir, 0o700))
	cluster := newKfake(t)
	seen := cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Count: -1, Observe: true})
	go func() {
		if seen.Wait(t.Context(), 1) == nil {
			_ = os.Remove(dir)
		}
	}()
	code, stdout, stderr := runCheck(t.Context(), "run", "A-01", "--yes", "-b", cluster.ListenAddrs()[0], "--report", filepath.Join(dir, "r.json"))
	require.Equal(t, cli.ExitError, code, stdout+stderr)
	require.Contains(t, stderr, "rcc: error: saving report: ")
	require.Contains(t, stdout, ": PASSED")
}

// The reason includes the hook's output.
func TestFailingHookIsInconclusive(t *testing.T) {
	code, stdout, stderr := runCheck(t.Context(), "run", "R-08", "--local", "kfake", "--local-nodes", "3", "--yes",
		"--hook", "echo no machine {broker} >&2; test {action} = start")
	require.Equal(t, cli.ExitUndecided, code, stdout+stderr)
	require.Regexp(t, `INCONCLUSIVE +R-08 .* the hook could not stop broker \d: .*: exit status 1: no machine \d`, stdout)
	require.NotContains(t, stderr, "left behind")
}

// --local needs neither an address nor confirmation. Family C and X-01 check the
// built-in consumers; package conformance runs the whole standard profile.
func TestRealCheckLocalCluster(t *testing.T) {
	kafkatest.LocalTier(t, "starts brokers")
	version := cmp.Or(os.Getenv("KAFKA_VERSION"), localkafka.DefaultVersion)
	report := filepath.Join(t.TempDir(), "r.json")
	selection := []string{"--profile", "smoke", "--require", "C", "--require", "X-01"}
	if kafkatest.Sampling() {
		selection = []string{"A-01", "C-01"}
	}
	begin := time.Now()
	code, stdout, stderr := runCheck(t.Context(), append([]string{"run", "--local", version, "--report", report}, selection...)...)
	t.Logf("%s\n%s%s", time.Since(begin), stdout, stderr)
	require.Equal(t, cli.ExitOK, code)
	require.Contains(t, stdout, ": PASSED")
}

func TestCheckNamesUnreachableBroker(t *testing.T) {
	cluster := newKfake(t, kfake.NumBrokers(2))
	cluster.ControlKey(int16(kmsg.Metadata), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		resp := req.ResponseKind().(*kmsg.MetadataResponse)
		resp.Brokers = []kmsg.MetadataResponseBroker{{NodeID: 7, Host: "127.0.0.1", Port: 1}}
		return resp, nil, true
	})
	code, stdout, stderr := runCheck(t.Context(), "run", "--yes", "-b", cluster.ListenAddrs()[0])
	require.Equal(t, cli.ExitUndecided, code, stdout+stderr)
	require.Contains(t, stderr, "error: broker 7 advertised at 127.0.0.1:1: unreachable: ")
	require.Contains(t, stderr, "refused\nrcc: check advertised.listeners of broker 7")
}

func TestCheckWithWrongPassword(t *testing.T) {
	cluster := newKfake(t, kfake.EnableSASL(), kfake.Superuser("PLAIN", "alice", "right"))
	code, stdout, stderr := runCheck(t.Context(), asAlice(cluster, "run", "--yes")...)
	require.Equal(t, cli.ExitUndecided, code, stdout+stderr)
	require.Contains(t, stderr, "error: SASL authentication failed at 127.0.0.1:")
	require.Contains(t, stderr, "check the username and password of user alice")
	require.NotContains(t, stderr, "secret")
}

func TestReuseTopicsCreatesOneTopic(t *testing.T) {
	kafkatest.Slow(t)
	t.Parallel()
	cluster := newKfake(t, kfake.NumBrokers(2))
	var created []string
	cluster.ControlKey(int16(kmsg.CreateTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		for _, topic := range req.(*kmsg.CreateTopicsRequest).Topics {
			created = append(created, topic.Topic)
		}
		return nil, nil, false
	})
	code, stdout, stderr := runCheck(t.Context(), "run", "L-01", "A-01", "A-02", "P-07", "M-02", "F-03", "--yes", "--reuse-topics", "-b", cluster.ListenAddrs()[0])
	require.Equal(t, cli.ExitOK, code, stdout+stderr)
	require.Len(t, cli.Unique(created), 1, "%v", created)
	require.Empty(t, topicNames(t, cluster))
}

func TestTopicConfigAppliesToEveryTopic(t *testing.T) {
	cluster := newKfake(t)
	cluster.ControlKey(int16(kmsg.CreateTopics), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		for _, topic := range req.(*kmsg.CreateTopicsRequest).Topics {
			settings := map[string]string{}
			for _, c := range topic.Configs {
				settings[c.Name] = *c.Value
			}
			assert.Equal(t, "7777777", settings["retention.ms"])
			assert.Equal(t, "-1", settings["retention.bytes"], "other configs must keep the checker's defaults")
		}
		return nil, nil, false
	})
	code, stdout, stderr := runCheck(t.Context(), "run", "A-01", "--yes", "--topic-config", "retention.ms=7777777", "-b", cluster.ListenAddrs()[0])
	require.Equal(t, cli.ExitOK, code, stdout+stderr)
}

func TestCheckWithRateLimit(t *testing.T) {
	t.Parallel()
	cluster := newKfake(t)
	code, stdout, stderr := runCheck(t.Context(), "run", "A-02", "C-05", "--yes", "--rate", "1", "-b", cluster.ListenAddrs()[0])
	require.Equal(t, cli.ExitOK, code, stdout+stderr)
}

// A line-based server, such as an HTTP server, responds only after a newline.
// The check must not wait for a timeout.
func TestCheckDetectsLineBasedServerQuickly(t *testing.T) {
	port := rawServer(t, func(c net.Conn) {
		if _, err := bufio.NewReader(c).ReadString('\n'); err == nil {
			_, _ = c.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
		}
	})
	begin := time.Now()
	code, stdout, stderr := runCheck(t.Context(), "-b", port.address)
	require.Equal(t, cli.ExitUndecided, code, stdout+stderr)
	require.Contains(t, stderr, "error: non-Kafka response from "+port.address+`: malformed response: invalid frame size 1213486160 ("HTTP")`)
	require.Less(t, time.Since(begin), 5*time.Second)
}

func TestSkipReasonNamesDeniedOperation(t *testing.T) {
	cluster := newKfake(t)
	cluster.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.CreateTopics}, Err: kerr.TopicAuthorizationFailed, Count: -1})
	_, stdout, _ := runCheck(t.Context(), "run", "A-01", "--yes", "-b", cluster.ListenAddrs()[0])
	require.Regexp(t, `(?m)^SKIP +A-01 .* not-authorised: create topic rcconf-[0-9a-f]{12}-a-01-tv1-0: TOPIC_AUTHORIZATION_FAILED, needs Create on the topic$`, stdout)
}

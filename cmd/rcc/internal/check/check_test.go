package check

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/clitest"
	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/testkit/bubble"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/sizetest"
)

// TestRealCheckLocalCluster runs the client scenarios on real brokers.
func TestBothClientsPassClientScenarios(t *testing.T) {
	kafkatest.Slow(t)
	decompressor := newExternalDecompressor(t)
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		clients := clientsUnderTest(c.Options())
		for _, client := range clients {
			if k, ok := client.(*kgoClient); ok {
				k.opts = append(c.Options(), kgo.WithDecompressor(decompressor))
			}
		}
		report, err := conformance.Run(t.Context(), conformance.Config{
			Options: c.Options(), RunID: conformance.NewRunID(), Select: []string{"C"}, Clients: clients,
		})
		require.NoError(t, err)
		require.Empty(t, report.Left)
		for _, r := range report.Results {
			t.Log(r.ID, r.Outcome, r.Duration.Round(time.Millisecond), r.Reason, strings.Join(r.Facts, "\n  "))
		}
		for _, r := range report.Results {
			require.Equal(t, conformance.Pass, r.Outcome, "%s: %s %+v", r.ID, r.Reason, r.Findings)
		}
	})
}

// externalDecompressor runs kgo's default decompressor on a goroutine outside the
// synctest bubble, because its zstd decoders must not be created in one.
type externalDecompressor struct {
	inner kgo.Decompressor
	calls chan func()
	done  chan struct{}
}

// newExternalDecompressor must be called outside the bubble.
func newExternalDecompressor(t *testing.T) *externalDecompressor {
	t.Helper()
	d := &externalDecompressor{kgo.DefaultDecompressor(), make(chan func()), make(chan struct{})}
	go func() {
		for call := range d.calls {
			call()
			d.done <- struct{}{}
		}
	}()
	t.Cleanup(func() { close(d.calls) })
	return d
}

func (d *externalDecompressor) Decompress(src []byte, codec kgo.CompressionCodecType) (plain []byte, err error) {
	d.calls <- func() { plain, err = d.inner.Decompress(src, codec) }
	<-d.done
	return plain, err
}

func TestLeftoversAreGroupedByReason(t *testing.T) {
	var left []string
	for i := range 12 {
		left = append(left, fmt.Sprintf("topic t-%d: timed out: read tcp 127.0.0.1:%d->127.0.0.1:9092: i/o timeout", i, 40000+i))
	}
	left = append(left, "group g: NON_EMPTY_GROUP: it is not empty")
	var errs bytes.Buffer
	warnLeftovers(cli.NewApp(nil, nil, &errs), left)
	require.Equal(t, "rcc: left behind: topic t-0, topic t-1, topic t-2 and 9 others: timed out: read tcp 127.0.0.1:9092: i/o timeout\n"+
		"rcc: left behind: group g: NON_EMPTY_GROUP: it is not empty\n", errs.String())
}

func TestCleanupClientIDHasRunID(t *testing.T) {
	a := cli.NewApp(nil, io.Discard, io.Discard)
	a.Brokers = kafkatest.Fake(t, kafkatest.Config{}).Addrs()
	require.NoError(t, cleanup(t.Context(), a, defaultAge, false))
	client, err := kgo.NewClient(a.ClientOptions("check", a.Brokers)...)
	require.NoError(t, err)
	defer client.Close()
	require.Regexp(t, `^rcc-check-[0-9a-f]+$`, client.OptValue(kgo.ClientID))
}

func TestShellHook(t *testing.T) {
	file := filepath.Join(t.TempDir(), "out")
	hook := shellHook("echo {action} {broker} >> " + file)
	require.NoError(t, hook(t.Context(), "kill", 3))
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	require.Equal(t, "kill 3\n", string(text))
	require.ErrorContains(t, shellHook("echo no {broker} >&2; exit 3")(t.Context(), "kill", 3), "exit status 3: no 3")

	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	begin := time.Now()
	require.ErrorContains(t, shellHook("echo waiting; sleep 60; : {broker}")(ctx, "kill", 3), "timed out: context deadline exceeded: waiting")
	require.Less(t, time.Since(begin), hookWaitDelay, "child processes must be killed too")
}

func TestProgressOnTerminal(t *testing.T) {
	outline, err := conformance.Outline(conformance.Config{Select: []string{"A-01", "A-02", "L-01"}})
	require.NoError(t, err)
	var errs bytes.Buffer
	p := newRunProgress(cli.NewApp(nil, nil, &errs), outline, conformance.Terms{})
	p.mode = treeProgress
	a01, a02 := conformance.Find("A-01"), conformance.Find("A-02")
	p.observe(conformance.Event{Scenario: a01})
	p.observe(conformance.Event{Scenario: a02})
	p.observe(conformance.Event{Scenario: a01, Result: &conformance.Result{ID: "A-01", Outcome: conformance.Fail}})
	p.draw()
	lines := strings.Split(errs.String(), "\n")
	require.Equal(t, "L  last stable offset         ............   0/1", lines[0])
	require.Equal(t, "A  aborted transactions       ######......   1/2  1 FAIL  A-02", lines[1])
	require.Regexp(t, `^1 of 3 scenarios, 0\.\ds$`, lines[2])
	p.draw()
	require.Contains(t, errs.String(), "\x1b[3A\x1b[J")
}

func TestReadLimitIsSharedByConnections(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		limiter := newReadLimiter(1)
		begin := time.Now()
		var wg sync.WaitGroup
		for range 4 {
			client, server := net.Pipe()
			wg.Go(func() { _, _ = server.Write(make([]byte, 50_000)) })
			wg.Go(func() {
				_, err := io.ReadFull(&limitedConn{client, limiter}, make([]byte, 50_000))
				assert.NoError(t, err)
			})
		}
		wg.Wait()
		require.InDelta(t, 200, time.Since(begin).Milliseconds(), 1)
	})
}

func TestRepeatCommandKeepsRunSettings(t *testing.T) {
	a := cli.NewApp(nil, nil, nil)
	a.Brokers = []string{"kafka-1:9092"}
	f := &runFlags{planFlags: newPlanFlags()}
	f.slow = 1
	require.Equal(t, "rcc check run A-02 -b kafka-1:9092 --seed 7 --yes", newReport(a, clitest.SampleReport(), f, false).Repeat["A-02"])

	f.profile.Value = string(conformance.Extended)
	f.slow = 3
	f.topicConfig = []string{"retention.ms=-1"}
	require.Equal(t, "rcc check run A-02 --profile extended -b kafka-1:9092 --slow 3 --topic-config retention.ms=-1 --seed 7 --yes",
		newReport(a, clitest.SampleReport(), f, false).Repeat["A-02"])
}

func TestRepeatCommandOmitsImpliedAllowAdmin(t *testing.T) {
	a := cli.NewApp(nil, nil, nil)
	f := &runFlags{planFlags: newPlanFlags(), local: "kfake", localNodes: 1}
	f.slow = 1
	f.allowAdmin = true
	require.Equal(t, "rcc check run A-02 --seed 7 --local kfake", newReport(a, clitest.SampleReport(), f, false).Repeat["A-02"])
	f.allowAdmin = false
	require.Equal(t, "rcc check run A-02 --allow-admin=false --seed 7 --local kfake", newReport(a, clitest.SampleReport(), f, false).Repeat["A-02"])
}

func TestProgressWithoutTerminal(t *testing.T) {
	outline, err := conformance.Outline(conformance.Config{Select: []string{"A-01", "A-02"}})
	require.NoError(t, err)
	stderr := chanWriter{got: make(chan string, 1)}
	p := newRunProgress(cli.NewApp(nil, nil, stderr), outline, conformance.Terms{})
	require.Equal(t, time.Minute, p.interval)
	p.interval = time.Millisecond
	p.start()
	require.Regexp(t, `^rcc: 0 of 2 scenarios, \d+\.\ds\n$`, <-stderr.got)
	go func() { // drain, so that close does not block
		for range stderr.got {
		}
	}()
	p.close()
	close(stderr.got)

	quiet := cli.NewApp(nil, nil, stderr)
	quiet.Quiet = true
	require.Nil(t, newRunProgress(quiet, outline, conformance.Terms{}).update)
}

// chanWriter sends each write to a channel.
type chanWriter struct{ got chan string }

func (l chanWriter) Write(p []byte) (int, error) {
	l.got <- string(p)
	return len(p), nil
}

func TestLocalClusterHasOnlyTheStorageThatItNeeds(t *testing.T) {
	replicas := conformance.Config{Profile: conformance.Replicas, AllowAdmin: true}
	require.True(t, needsTiering(replicas, "4.4.0"))
	require.True(t, needsTwoLogDirs(replicas, "4.4.0"))
	require.False(t, needsTwoLogDirs(replicas, "3.6.2"))
	require.False(t, needsTwoLogDirs(replicas, "3.7.2"), "beside tiered storage")
	require.False(t, needsTwoLogDirs(conformance.Config{AllowAdmin: true}, "4.4.0"))

	extended := conformance.Config{Profile: conformance.Extended}
	require.True(t, needsTiering(extended, "4.0.1"))
	require.True(t, needsTiering(conformance.Config{Select: []string{"s"}}, "3.7.2"))
	require.False(t, needsTiering(extended, "3.5.2"))
	require.False(t, needsTiering(conformance.Config{}, "4.4.0"))
}

func TestSlowLocalBrokersGetAHintAboutLoad(t *testing.T) {
	timeout := fmt.Errorf("node 0: %w", context.DeadlineExceeded)
	var hinted *cli.HintError
	require.ErrorAs(t, localStartError(t.Context(), timeout), &hinted)
	require.Contains(t, hinted.Hint, "load")

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, localStartError(ctx, timeout), cli.ErrInterrupted)
}

func TestShellHookKeepsOnlyTheEndOfItsOutput(t *testing.T) {
	var err error
	allocated := sizetest.Allocated(func() { err = shellHook("head -c 20000000 /dev/zero; echo {action}ed; exit 1")(t.Context(), "kill", 3) })
	require.ErrorContains(t, err, "\x00killed")
	require.Less(t, allocated, uint64(10<<20))
}

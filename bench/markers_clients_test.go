package bench

import (
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/delay"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// The benchmarks of markers run each client in a process, so that it has a CPU time of its own.

var control = flag.String("control", "", "a checkout of another commit, which the benchmarks of markers and interfaces measure too")

var profiles = flag.String("profiles", "", "a directory for the CPU profile of each client's last run, in those benchmarks")

// timedClient is a way to read a topic. kgo is the first of each list.
type timedClient struct {
	name    string
	program string
	kind    string // the value of clients/timed's -client, or "rcc"
	poll    int    // the limit of its polls, or 0
}

// timedClients returns kgo and the given kinds, each followed by the control's.
func timedClients(b *testing.B, kinds ...string) []timedClient {
	source, err := filepath.Abs("clients/timed/main.go")
	require.NoError(b, err)
	build := func(root, kind string) string {
		program := filepath.Join(b.TempDir(), kind)
		module, err := filepath.Abs(filepath.Join(root, "bench"))
		require.NoError(b, err)
		overlay := program + ".json" // the control has an earlier client
		require.NoError(b, os.WriteFile(overlay, fmt.Appendf(nil, `{"Replace": {%q: %q}}`, filepath.Join(module, "clients/timed/main.go"), source), 0o600))
		args := []string{"-C", module, "build", "-overlay", overlay, "-o", program, "./clients/timed"}
		if kind == "rcc" {
			args = []string{"-C", root, "build", "-o", program, "./cmd/rcc"}
		}
		output, err := exec.CommandContext(b.Context(), "go", args...).CombinedOutput()
		require.NoError(b, err, "%s", output)
		return program
	}

	programs := make(map[string]string) // one serves all kinds of clients/timed
	clientOf := func(name, root, kind string) timedClient {
		key := fmt.Sprint(root, kind == "rcc")
		if programs[key] == "" {
			programs[key] = build(root, kind)
		}
		return timedClient{name: name, program: programs[key], kind: kind}
	}

	clients := []timedClient{clientOf("kgo", "..", "kgo")}
	for _, kind := range kinds {
		clients = append(clients, clientOf(kind, "..", kind))
		if *control != "" && kind != "required" && kind != "512MiB" {
			clients = append(clients, clientOf("control-"+kind, *control, kind))
		}
	}
	return clients
}

// timedRead is the task of a timedClient.
type timedRead struct {
	broker, topic, clientID string
	delay                   time.Duration // of each request; only the proxy counts rcc's download
	bandwidth               float64       // in bytes a second, or 0
	records                 int
	heapMiB                 int // not for rcc
	partitions              int32
	tails                   bool
	untilEnd                bool // rcc then pauses each partition at its end, instead of counting records
	warmUp                  int  // see clients/timed
}

// measures has a value for each unit.
type measures map[string]float64

func (c timedClient) command(b *testing.B, r timedRead) *exec.Cmd {
	if c.kind == "rcc" {
		end := fmt.Sprint("-n=", r.records)
		if r.untilEnd {
			end = "--until=stable"
		}
		return exec.CommandContext(b.Context(), c.program, "consume", r.topic, "-b", r.broker, "-q", end, "-f", `%p\n`)
	}
	args := []string{
		"-client", c.kind, "-broker", r.broker, "-topic", r.topic, "-id", cmp.Or(r.clientID, kafkatest.Name(b)), fmt.Sprint("-records=", r.records),
		fmt.Sprint("-ages=", r.tails), fmt.Sprint("-partitions=", r.partitions), fmt.Sprint("-heap=", r.heapMiB), fmt.Sprint("-poll=", c.poll), fmt.Sprint("-warm-up=", r.warmUp),
	}
	if *profiles != "" {
		args = append(args, "-cpuprofile", filepath.Join(*profiles, c.name+".pprof"))
	}
	return exec.CommandContext(b.Context(), c.program, args...)
}

// read may be called concurrently.
func (c timedClient) read(b *testing.B, r timedRead) measures {
	m := make(measures)
	var proxy *delay.Proxy
	if r.delay > 0 || r.bandwidth > 0 {
		var err error
		if proxy, err = delay.Start(r.broker, r.delay); !assert.NoError(b, err) {
			return m
		}
		defer proxy.Close()
		proxy.LimitBandwidth(r.bandwidth)
		r.broker = proxy.Addr()
	}
	cmd := c.command(b, r)
	cmd.Stderr = os.Stderr
	began := time.Now()
	output, err := cmd.Output()
	if !assert.NoError(b, err, c.name) {
		return m
	}

	m["cpu-s"] = (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
	if !r.tails {
		m["s"] = time.Since(began).Seconds()
	}
	if c.kind == "rcc" {
		assert.Equal(b, r.records, bytes.Count(output, []byte("\n")))
		if proxy != nil {
			m["MB"] = float64(proxy.Fetched()) / 1e6
		}
	} else {
		assert.NoError(b, json.Unmarshal(output, &m))
	}
	return m
}

// reportBesideKgo reports the medians of the rounds: kgo's values, and the others' ratios to them. Ages are
// differences, and the peak RSS is in MB.
func reportBesideKgo(b *testing.B, clients []timedClient, round func() []measures) {
	samples := make(map[string][]float64)
	for b.Loop() {
		addRound(samples, clients, round())
	}
	b.ReportMetric(0, "ns/op")
	for name, values := range samples {
		b.ReportMetric(stats.Percentile(values, 50), name)
	}
}

func addRound(samples map[string][]float64, clients []timedClient, results []measures) {
	for i, m := range results {
		for unit, value := range m {
			name := clients[i].name + "-" + unit
			switch {
			case i == 0, unit == "peak-RSS":
			case strings.HasSuffix(unit, "-ms"):
				name += "-kgo"
				value -= results[0][unit]
			default:
				name += "/kgo"
				value /= results[0][unit]
			}
			samples[name] = append(samples[name], value)
		}
	}
}

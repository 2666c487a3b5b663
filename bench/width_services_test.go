package bench

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// servicePair names two kinds of clients/service that do the same job.
type servicePair struct{ ours, kgo string }

var (
	consumingServices = []servicePair{{"Handle", "kgo-loop"}, {"HandleBatch", "kgo-loop"}, {"README", "kgo-print"}}
	copyingServices   = []servicePair{{"Produce", "kgo-copy"}, {"ProduceSync", "kgo-copy"}, {"Transform", "kgo-session"}}
	idleServices      = []servicePair{{"Handle", "kgo-loop"}, {"Transform", "kgo-session"}}
)

// BenchmarkWidthOfServices gives the CPU time of a group member's whole job by the number of partitions: to consume a backlog, or
// to copy it to another topic. It also gives the heap and the share of a core of a member that has then become idle.
func BenchmarkWidthOfServices(b *testing.B) {
	program := filepath.Join(b.TempDir(), "service")
	output, err := exec.CommandContext(b.Context(), "go", "build", "-o", program, "./clients/service").CombinedOutput()
	require.NoError(b, err, "%s", output)
	s := openWidthSite(b)

	for _, partitions := range []int32{6, 3000} {
		input := dataset.Shape{Partitions: partitions, Records: 2_160_000, BatchRecords: 60, ValueBytes: 200, Codec: "zstd", TxnBatches: 1}
		measure := func(name string, outputs int32, pairs []servicePair, flags ...string) {
			b.Run(fmt.Sprintf("%d/%s", partitions, name), func(b *testing.B) {
				require.NoError(b, s.Writer.Backlog(b.Context(), input))
				topic := kafkatest.Name(b)
				_, err := s.Writer.Open(b.Context(), topic, outputs)
				require.NoError(b, err)
				defer func() { require.NoError(b, s.Writer.Delete(b.Context(), topic)) }()
				reportServices(b, pairs, program, append(flags, "-broker", s.Brokers, "-topic", input.Topic(), "-output", topic, fmt.Sprint("-records=", input.Records)))
			})
		}
		measure("consume", 1, consumingServices, "-heap=100")
		measure("copy-to-6", 6, copyingServices, "-heap=100")
		measure("copy-to-1000", 1000, copyingServices, "-heap=100")
		measure("idle", 6, idleServices, "-idle=20s")
	}
}

// reportServices reports the medians of the rounds, each of which runs every kind once.
func reportServices(b *testing.B, pairs []servicePair, program string, flags []string) {
	selected := regexp.MustCompile(*widthClients)
	pairs = slices.DeleteFunc(slices.Clone(pairs), func(p servicePair) bool { return !selected.MatchString(p.ours) })
	samples := make(map[string][]float64)
	for b.Loop() {
		results := make(map[string]measures)
		var kinds []string
		for _, p := range pairs {
			kinds = append(kinds, p.ours, p.kgo)
		}
		for _, i := range rand.Perm(len(kinds)) {
			if kind := kinds[i]; results[kind] == nil {
				results[kind] = runService(b, program, kind, flags)
				for unit, value := range results[kind] {
					samples[kind+"-"+unit] = append(samples[kind+"-"+unit], value)
				}
			}
		}
		for _, p := range pairs {
			if theirs := results[p.kgo]["µs"]; theirs > 0 {
				samples[p.ours+"/kgo"] = append(samples[p.ours+"/kgo"], results[p.ours]["µs"]/theirs)
			}
		}
	}
	b.ReportMetric(0, "ns/op")
	for name, values := range samples {
		b.ReportMetric(stats.Percentile(values, 50), name)
	}
}

func runService(b *testing.B, program, kind string, flags []string) (m measures) {
	cmd := exec.CommandContext(b.Context(), program, append([]string{"-kind", kind, "-group", kafkatest.Name(b)}, flags...)...)
	if *profiles != "" {
		cmd.Args = append(cmd.Args, "-cpuprofile", filepath.Join(*profiles, kind+".pprof"))
	}
	cmd.Stderr = os.Stderr
	output, err := cmd.Output()
	require.NoError(b, err, kind)
	require.NoError(b, json.Unmarshal(output, &m))
	return m
}

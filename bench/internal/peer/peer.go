// Package peer builds the compared clients and runs each in its own process.
package peer

import (
	"context"
	"path/filepath"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/workload"
)

// Peer is a client in one configuration.
type Peer struct {
	Name     string
	Baseline string // the peer that its ratios refer to
	GoHeap   bool   // can keep application data live
	Lead     bool   // runs every round, and more than one over a link
	Minor    bool   // runs only with the first heap size
	Resident bool   // one process runs all jobs, after a warm-up for each workload

	large    bool     // can fetch more than 1 MiB from a partition
	parallel bool     // can fetch from a broker over several connections
	tuned    bool     // runs only the catch-up rows
	bare     bool     // has no groups, and runs only on loopback
	polls    bool     // has kgo's poll loop, and so runs the rows with a wait after each poll
	scales   bool     // runs the scaling rows
	slow     bool     // reads smaller backlogs
	needs    []string // programs on the PATH
	build    builder
	toolArgs func(job.Job) []string // set for command-line tools

	command []string
	process *process
}

// All returns the peers, not yet built.
func All() []*Peer {
	return []*Peer{
		{Name: "rc", Baseline: "kgo", GoHeap: true, Lead: true, large: true, parallel: true, polls: true, scales: true, build: goProgram(".", "./clients/rc")},
		{Name: "rc-reuse", Baseline: "kgo", GoHeap: true, large: true, parallel: true, polls: true, scales: true, build: goProgram(".", "./clients/rc", "-reuse")},
		{Name: "kgo", Baseline: "kgo", GoHeap: true, Lead: true, polls: true, scales: true, build: goProgram(".", "./clients/kgo")},
		{Name: "kgo-recycle", Baseline: "kgo", GoHeap: true, build: goProgram(".", "./clients/kgo", "-recycle")},
		{Name: "kgo-tuned", Baseline: "kgo", GoHeap: true, Lead: true, large: true, tuned: true, build: goProgram(".", "./clients/kgo", "-tuned")},
		{Name: "floor", Baseline: "kgo", GoHeap: true, bare: true, build: goProgram(".", "./clients/floor")},
		{Name: "sarama", Baseline: "kgo", Minor: true, GoHeap: true, build: goProgram(".", "./clients/sarama")},
		{Name: "confluent", Baseline: "kgo", Minor: true, GoHeap: true, slow: true, needs: []string{"cc"}, build: confluentProgram},
		{Name: "librdkafka", Baseline: "kgo", Minor: true, needs: []string{"cc"}, build: cProgram},
		{Name: "java", Baseline: "kgo", Minor: true, Resident: true, needs: []string{"javac"}, build: javaProgram},
		{Name: "rcc", Baseline: "kcat", toolArgs: rccArgs, build: goProgram("..", "./cmd/rcc", "consume")},
		{Name: "kcat", Baseline: "kcat", toolArgs: kcatArgs, needs: []string{"kcat"}, build: kcatProgram()},
		{Name: "rcc-json", Baseline: "kcat-json", toolArgs: rccArgs, build: goProgram("..", "./cmd/rcc", "consume", "-J")},
		{Name: "kcat-json", Baseline: "kcat-json", toolArgs: kcatArgs, needs: []string{"kcat"}, build: kcatProgram("-J")},
	}
}

// Control returns rc as another checkout builds it.
func Control(checkout string) *Peer {
	p := All()[0]
	p.Name = "control"
	p.build = func(ctx context.Context, dir string) ([]string, error) {
		return goProgram(filepath.Join(checkout, "bench"), "./clients/rc")(ctx, filepath.Join(dir, p.Name))
	}
	return p
}

// Runs reports whether the peer takes part in a workload.
func (p *Peer) Runs(w workload.Workload) bool {
	if p.bare && (w.Mode == job.Group || w.Network != workload.Loopback) {
		return false
	}
	if w.PollWait > 0 {
		return p.polls
	}
	return (p.toolArgs != nil) == (w.Mode == job.Print) && (w.Base == "" || p.scales) && (w.Mode == job.CatchUp || !p.tuned)
}

// Shape returns the topic that the peer reads. A slow peer reads a quarter as many
// small records, because it would otherwise take most of the benchmark's time.
//
// Over a link, a peer with one speed throughout reads a smaller topic. It could not stop
// early, because clients read the partitions in different orders.
func (p *Peer) Shape(w workload.Workload) dataset.Shape {
	switch {
	case w.Network == workload.TCP && !p.parallel, w.Network == workload.Autotuned && !p.large:
		return w.Shape.Scaled(w.Part)
	case p.slow && w.Mode != job.Tail && w.Shape.ValueBytes < 1000 && w.Shape.Aborted <= 50:
		return w.Shape.Scaled(0.25)
	}
	return w.Shape
}

// Reads returns the start of the topic up to where the peer stops. Where waits limit the
// speed, a peer with small fetches keeps one speed throughout, so a part is enough. The
// baseline reads more than the others, because every ratio depends on it.
func (p *Peer) Reads(w workload.Workload) dataset.Shape {
	switch {
	case w.Part == 0, w.Network != workload.Loopback, p.large && w.Mode == job.CatchUp:
		return p.Shape(w)
	case p.Name == p.Baseline, w.Mode == job.Slow:
		return w.Shape.Scaled(w.Part)
	}
	return w.Shape.Scaled(0.4 * w.Part)
}

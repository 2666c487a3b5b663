package audit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/broker"
)

// isrMaxAge limits the age of the metadata that selects a partition's replicas.
const isrMaxAge = 5 * time.Second

// auditReplicas audits the in-sync replicas of a partition concurrently, and then compares them.
func auditReplicas(ctx context.Context, s source) Result {
	total := Result{Window: s.window}
	progress := &passProgress{report: s.options.OnProgress, left: s.window.Until - s.window.From}
	defer progress.finish()
	if err := s.limitWindow(ctx); err != nil {
		total.undecided(total.From, total.Until, reasonOf(ctx, err))
		total.decide(false)
		return total
	}
	nodes := s.inSync()
	progress.passes = int64(len(nodes) + 1)
	auditors := make([]*auditor, len(nodes))
	var running sync.WaitGroup
	for i, node := range nodes {
		auditors[i] = newAuditor(s.pinned(node), progress.add)
		running.Go(func() { auditors[i].run(ctx) })
	}
	running.Wait()

	lead := &auditors[0].result
	total = Result{Window: lead.Window, Records: lead.Records, Committed: lead.Committed, Aborted: lead.Aborted, HeldBack: lead.HeldBack}
	if s.window.From >= s.window.Until {
		total.decide(true)
		return total
	}
	total.Replicas = nodes
	var readable []*replicaLog
	for _, a := range auditors {
		total.include(&a.result, fmt.Sprintf("broker %d", a.replica))
		if a.err == nil || errors.Is(a.err, errEnoughFindings) {
			tooHigh := slices.ContainsFunc(a.result.Findings, func(f Finding) bool { return f.Rule == model.RuleOpenTransactions })
			readable = append(readable, &replicaLog{source: a.pinned(a.replica), lsoTooHigh: tooHigh})
		}
	}
	total.include(compareReplicas(ctx, s.window, readable, progress.add), "comparison of the replicas")
	total.clearSuspects()
	for _, a := range auditors {
		// A transient finding says nothing against the replica.
		passed := a.result.Verdict != Empty && len(a.result.Undecided) == 0
		if passed && !slices.ContainsFunc(total.Findings, func(f Finding) bool { return f.names(a.replica) }) {
			total.PassedReplicas = append(total.PassedReplicas, a.replica)
		}
	}
	for _, node := range s.replicas.All {
		if !slices.Contains(nodes, node) {
			total.UncheckedReplicas++
			total.Undecided = append(total.Undecided, fmt.Sprintf("broker %d: the replica is not in sync; audit it once it has caught up", node))
		}
	}
	total.decide(lead.Verdict == Empty)
	return total
}

// limitWindow finds the replicas, and ends the window at one high watermark for all of them.
func (s *source) limitWindow(ctx context.Context) error {
	if s.window.From >= s.window.Until {
		return nil
	}
	if err := s.findLeader(ctx, isrMaxAge); err != nil {
		return err
	}
	if len(s.replicas.InSync) >= maxReplicas {
		return fmt.Errorf("the partition has more than %d replicas", maxReplicas-1)
	}
	high, err := s.highWatermark(ctx)
	if err == nil {
		s.window.Until = max(s.window.From, min(s.window.Until, high))
	}
	return err
}

// inSync returns the in-sync replicas, the leader first.
func (s *source) inSync() []int32 {
	nodes := []int32{s.leader}
	for _, node := range slices.Sorted(slices.Values(s.replicas.InSync)) {
		if node >= 0 && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// highWatermark lists the high watermark at whichever replica leads.
func (s *source) highWatermark(ctx context.Context) (high int64, err error) {
	err = acrossElections(func() error {
		high, err = s.listOffset(ctx, model.ReadUncommitted, broker.Latest)
		return err
	})
	return high, err
}

// acrossElections repeats a request after a leader change, for a caller whose earlier responses stay valid.
func acrossElections(request func() error) error {
	for attempt := 0; ; attempt++ {
		if err := request(); !errors.Is(err, errLeaderChanged) || attempt == maxRereads {
			return err
		}
	}
}

// passProgress reports several passes over a window as one.
type passProgress struct {
	report func(offsets int64)
	passes int64

	mu        sync.Mutex
	left      int64 // the offsets of the window that are not yet reported
	remainder int64 // less than passes
}

func (p *passProgress) add(offsets int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	offsets += p.remainder
	p.remainder = offsets % p.passes
	if n := min(p.left, offsets/p.passes); n > 0 {
		p.left -= n
		p.report(n)
	}
}

// finish reports the rest, after all passes have ended.
func (p *passProgress) finish() {
	if p.left > 0 {
		p.report(p.left)
	}
}

package checkreport

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/escape"
)

// faultyReplica is the findings of one partition on one broker.
type faultyReplica struct {
	broker    int32
	partition *audit.Result
	findings  []audit.Finding
}

// faultyReplicas gives each finding to the brokers that brokersOf returns. It sorts by broker, and then by partition.
func (r *Audit) faultyReplicas(brokersOf func(audit.Finding) []int32) (replicas []faultyReplica) {
	for i := range r.Partitions {
		p := &r.Partitions[i]
		byBroker := map[int32][]audit.Finding{}
		for _, f := range p.Findings {
			for _, broker := range brokersOf(f) {
				byBroker[broker] = append(byBroker[broker], f)
			}
		}
		for broker, findings := range byBroker {
			replicas = append(replicas, faultyReplica{broker, p, findings})
		}
	}
	slices.SortStableFunc(replicas, func(x, y faultyReplica) int { return cmp.Compare(x.broker, y.broker) })
	return replicas
}

func (r faultyReplica) role() string {
	switch leader := r.partition.Leader; {
	case leader == nil:
		return "unknown"
	case *leader == r.broker:
		return "leader"
	}
	return "follower"
}

// fault names the known faults, and the violated rules that none of them accounts for.
func (r faultyReplica) fault() string {
	var names []string
	for _, f := range r.findings {
		if f.KnownFault != "" {
			names = append(names, string(f.KnownFault))
		} else if !slices.ContainsFunc(r.findings, func(other audit.Finding) bool { return other.Rule == f.Rule && other.KnownFault != "" }) {
			names = append(names, f.Rule)
		}
	}
	return strings.Join(cli.Unique(names), ",")
}

// nextCommand reads the replica's files, because a command with -b would see only the leader.
// Verifying them shows wrong indexes and corrupt batches. Markers, LSOs and differences between
// replicas need the transaction at an offset instead. They come first, because no index repair mends them.
func (r faultyReplica) nextCommand() string {
	dir := fmt.Sprintf("%s-%d", r.partition.Topic, r.partition.Partition)
	for _, f := range r.findings {
		if slices.Contains([]string{"AU1", "AU2", "AU3", "U2b", "U9", "L-02"}, f.Rule) {
			return fmt.Sprintf("rcc explain LOG_DIR/%s@%d", escape.Shell(dir), f.Offset)
		}
	}
	return "rcc segment verify LOG_DIR/" + escape.Shell(dir)
}

// replicaTable formats a row for each faulty replica, or returns "".
func (r *Audit) replicaTable() string {
	replicas := r.faultyReplicas(func(f audit.Finding) []int32 {
		if len(f.Suspects) > 0 || isUnwritten(f) {
			return nil
		}
		return []int32{f.Broker}
	})
	return formatReplicas(cli.Plural(int64(len(replicas)), "faulty replica")+". ", replicas)
}

// suspectTable is like replicaTable for both sides of the differences that prove neither wrong.
func (r *Audit) suspectTable() string {
	replicas := r.faultyReplicas(func(f audit.Finding) []int32 { return f.Suspects })
	return formatReplicas("These replicas differ, and the audit cannot tell which side is right.\n", replicas)
}

func isUnwritten(f audit.Finding) bool { return f.KnownFault == audit.UnwrittenMarker }

// unwrittenList names the partitions whose replicas all lack a marker, or returns "".
func (r *Audit) unwrittenList() (list string) {
	for i := range r.Partitions {
		if p := &r.Partitions[i]; slices.ContainsFunc(p.Findings, isUnwritten) {
			list += "  rcc count " + escape.Shell(partitionName(p.Window)) + "\n"
		}
	}
	if list == "" {
		return ""
	}
	return "\nA marker was never written, so no replica needs a repair for it. List the transactions, and follow\n" +
		"\"Find the true outcome\" (docs/kafka-faults.md#find-the-true-outcome):\n" + list
}

func formatReplicas(heading string, replicas []faultyReplica) string {
	if len(replicas) == 0 {
		return ""
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\n%sRun each command on its broker, with LOG_DIR from log.dirs.\n", heading)
	rows := [][]string{{"BROKER", "PARTITION", "ROLE", "FAULT", "NEXT"}}
	for _, replica := range replicas {
		rows = append(rows, []string{fmt.Sprint(replica.broker), partitionName(replica.partition.Window), replica.role(), replica.fault(), replica.nextCommand()})
	}
	_ = cli.WriteTable(&b, rows) // a Builder cannot fail
	return b.String()
}

//go:build linux

package main

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
	"example.com/readcommitted/rcpostgres"
)

// Every program meets a marker that Kafka has never written. It finds the outcome, or an operator states it.
func TestRealProgramsGetPastAMissingMarker(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Control: true})
	db := servicetest.StartPostgres(t)
	db.Exec(rcpostgres.Schema + resultsTable)
	tests := []struct {
		name     string
		txn      *kafkatest.UnmarkedTxn
		scenario func(*incident)
	}{
		{"commit, commit", &kafkatest.UnmarkedTxn{Commits: true, NextCommits: true}, (*incident).restart},
		{"commit, abort", &kafkatest.UnmarkedTxn{Commits: true}, (*incident).restart},
		{"abort, commit", &kafkatest.UnmarkedTxn{NextCommits: true}, (*incident).restart},
		{"abort, abort", &kafkatest.UnmarkedTxn{}, (*incident).restart},
		{"exit within a commit", &kafkatest.UnmarkedTxn{Interleaved: true, Commits: true}, (*incident).exitInTheMiddle},
		{"exit within an abort", &kafkatest.UnmarkedTxn{Interleaved: true, NextCommits: true}, (*incident).exitInTheMiddle},
		{"three members, commit", &kafkatest.UnmarkedTxn{Interleaved: true, Commits: true}, (*incident).rebalance},
		{"three members, abort", &kafkatest.UnmarkedTxn{Interleaved: true, NextCommits: true}, (*incident).rebalance},
	}
	twice := []*kafkatest.UnmarkedTxn{{Twice: true, Commits: true}, {Twice: true, NextCommits: true, Interleaved: true}}
	txns := slices.Clone(twice)
	for _, test := range tests {
		txns = append(txns, test.txn)
	}
	c.LeaveUnmarked(t, c.Local().Node(2), txns...)

	for i, txn := range twice {
		t.Run(fmt.Sprint("two in a row ", i), func(t *testing.T) { newIncident(t, c, db, txn).findOutcomes() })
	}
	c.CompactHistory(t, txns...)
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			in := newIncident(t, c, db, test.txn)
			if !c.SkipsMarkers() { // this version has written the marker, so nothing needs an entry
				in.startEach()
				in.stopWith(in.txn.All())
				return
			}
			if want, got := valuesOf(in.txn.All()), in.readWithKgo(); in.txn.Commits == in.txn.NextCommits {
				require.Equal(t, want, got)
			} else {
				require.NotEqual(t, want, got, "kgo gives the transaction the outcome of the next one")
			}
			test.scenario(in)
		})
	}
}

// findOutcomes needs the history, and no variable.
func (in *incident) findOutcomes() {
	found := 0
	if in.c.SkipsMarkers() {
		found = 2
		require.NotEqual(in.t, valuesOf(in.txn.All()), in.readWithKgo(), "kgo gives both the outcome of the next transaction")
	}
	in.startEach()
	in.stopWith(in.txn.All())
	for _, s := range in.services {
		output := s.started[0].Output()
		require.Equal(in.t, found, strings.Count(output, "history has decided it"), "%s: %s", s.program, output)
		require.NotContains(in.t, output, "held", s.program)
	}
}

func (in *incident) restart() {
	in.hold()
	in.getPast()
}

// exitInTheMiddle has the entry from its second run on. The third starts between the transaction's batches.
func (in *incident) exitInTheMiddle() {
	in.hold()
	middle := in.txn.Committed[0][slices.IndexFunc(in.txn.Committed[0], func(r kafkatest.Written) bool { return r.Value == "0-other0-b" })]
	in.startEach(in.entry(), "REFUSED="+middle.Value)
	for _, s := range in.services {
		require.Equal(in.t, 1, s.members[0].ExitCode(), s.program)
		require.Contains(in.t, s.members[0].Output(), errRefused.Error(), s.program)
		require.Equal(in.t, middle.Offset, in.committed(s), s.program)
	}
	in.getPast()
}

// rebalance replaces the held member of each group twice, and then each member with one that has the entry.
func (in *incident) rebalance() {
	const size = 3
	for _, s := range in.services {
		s.mayRepeat = s.program != "transform" && s.program != "sink"
	}
	for round := range size {
		in.fillGroups(size)
		in.txn.WritePlain(in.t, in.c, fmt.Sprint("held", round))
		for _, s := range in.services {
			in.awaitResults(s, in.txn.Held())
			in.stop(s, in.awaitHold(s))
			require.LessOrEqual(in.t, in.committed(s), in.txn.Outcome.First, s.program)
		}
	}
	for round := range size {
		in.fillGroups(size, in.entry())
		in.txn.WritePlain(in.t, in.c, fmt.Sprint("rolling", round))
		for _, s := range in.services {
			in.stop(s, s.members[0])
		}
	}
	in.stopWith(in.txn.All())
}

// hold requires that each program reports the hold, and still gets new records of the other partitions.
func (in *incident) hold() {
	in.startEach()
	for _, s := range in.services {
		in.awaitHold(s)
	}
	in.txn.WritePlain(in.t, in.c, "held")
	in.stopWith(in.txn.Held())
	for _, s := range in.services {
		require.Equal(in.t, in.txn.Outcome.First, in.committed(s), s.program)
	}
}

func (in *incident) getPast() {
	in.startEach(in.entry())
	in.stopWith(in.txn.All())
	for _, s := range in.services {
		output := s.started[len(s.started)-1].Output()
		require.Equal(in.t, 1, strings.Count(output, stated.UsedMessage), "%s: %s", s.program, output)
		require.NotContains(in.t, output, "held at", s.program)
	}
}

// incident is a transaction without a marker, and a service of each program that reads its topic.
type incident struct {
	t        *testing.T
	c        *kafkatest.Cluster
	db       *servicetest.Postgres
	txn      *kafkatest.UnmarkedTxn
	services []*service
}

type service struct {
	program, group   string
	started, members []*servicetest.Process // all so far, and those that have not been stopped
	mayRepeat        bool
}

func newIncident(t *testing.T, c *kafkatest.Cluster, db *servicetest.Postgres, txn *kafkatest.UnmarkedTxn) *incident {
	in := &incident{t: t, c: c, db: db, txn: txn}
	for program := range programs {
		s := &service{program: program, group: kafkatest.Name(t)}
		if program == "transform" {
			s.group = c.Topic(t, kafkatest.TopicConfig{})
		}
		in.services = append(in.services, s)
	}
	return in
}

func (in *incident) entry() string { return stated.Variable + "=" + in.txn.Outcome.String() }

func (in *incident) start(s *service, env []string) {
	p := servicetest.Start(in.t, slices.Concat(env, []string{
		"PROGRAM=" + s.program, "BROKER=" + in.c.Addrs()[0], "TOPIC=" + in.txn.Topic, "GROUP=" + s.group, "DATABASE_URL=" + servicetest.URL(in.db),
	})...)
	s.started = append(s.started, p)
	s.members = append(s.members, p)
}

// startEach gives each group a single member, in place of any that has exited.
func (in *incident) startEach(env ...string) {
	for _, s := range in.services {
		s.members = nil
		in.start(s, env)
	}
}

// fillGroups starts members until each group has that size, and waits until each member has a partition.
func (in *incident) fillGroups(size int, env ...string) {
	for _, s := range in.services {
		for len(s.members) < size {
			in.start(s, env)
		}
	}
	for _, s := range in.services {
		kafkatest.Wait(in.t, "the rebalance of "+s.program, func(ctx context.Context) (string, bool) {
			groups, err := in.c.Admin().DescribeGroups(ctx, s.group)
			owners := 0
			for _, m := range groups[s.group].Members {
				if assigned, ok := m.Assigned.AsConsumer(); ok && len(assigned.Topics) > 0 {
					owners++
				}
			}
			return fmt.Sprint(owners, " owners, ", err), owners == size && groups[s.group].State == "Stable"
		})
	}
}

func (in *incident) stop(s *service, member *servicetest.Process) {
	member.Stop()
	s.members = slices.DeleteFunc(s.members, func(p *servicetest.Process) bool { return p == member })
}

// stopWith requires that the results become exactly those of the records, also after a clean stop.
func (in *incident) stopWith(records []kafkatest.Written) {
	for _, s := range in.services {
		in.awaitResults(s, records)
		for _, member := range s.members {
			member.Signal(syscall.SIGTERM)
		}
	}
	for _, s := range in.services {
		for _, member := range s.members {
			require.Zero(in.t, member.ExitCode(), s.program)
		}
		require.Equal(in.t, valuesOf(records), in.results(s), s.program)
	}
}

// awaitHold returns a member that has logged the hold.
func (in *incident) awaitHold(s *service) *servicetest.Process {
	o := in.txn.Outcome
	line := regexp.MustCompile(fmt.Sprintf(`WARN a partition is held.* partition 0 offset %d: .* producer %d .*rcc count %s/0.*%s`, o.First, o.ProducerID, o.Topic, stated.Variable))
	held := -1
	servicetest.Await(in.t, "the hold of "+s.program, func() bool {
		held = slices.IndexFunc(s.members, func(p *servicetest.Process) bool { return line.MatchString(p.Output()) })
		return held >= 0
	})
	return s.members[held]
}

func (in *incident) awaitResults(s *service, records []kafkatest.Written) {
	kafkatest.Wait(in.t, "the results of "+s.program, func(context.Context) (string, bool) {
		got := in.results(s)
		return fmt.Sprint(got), slices.Equal(valuesOf(records), got)
	})
}

var resultLine = regexp.MustCompile(resultPrefix + `(\S+)\n`)

// results returns the sorted results of all runs.
func (in *incident) results(s *service) (values []string) {
	switch s.program {
	case "transform":
		values = servicetest.Values(in.t, in.c, s.group)
	case "sink":
		values = strings.Fields(in.db.Exec("SELECT value FROM results WHERE consumer_group = '" + s.group + "'"))
	default:
		for _, p := range s.started {
			for _, match := range resultLine.FindAllStringSubmatch(p.Output(), -1) {
				values = append(values, match[1])
			}
		}
	}
	slices.Sort(values)
	if s.mayRepeat {
		return slices.Compact(values)
	}
	return values
}

// committed returns the group's offset of partition 0.
func (in *incident) committed(s *service) int64 {
	commits, err := in.c.Admin().FetchOffsets(in.t.Context(), s.group)
	require.NoError(in.t, err)
	return commits[in.txn.Topic][0].At
}

// readWithKgo returns the sorted values up to the last record of each partition, which is plain.
func (in *incident) readWithKgo() (values []string) {
	client := in.c.Client(in.t, kgo.ConsumeTopics(in.txn.Topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer client.Close()
	ctx, cancel := context.WithTimeout(in.t.Context(), kafkatest.Timeout)
	defer cancel()
	for _, records := range in.txn.Committed {
		for !slices.Contains(values, records[len(records)-1].Value) {
			fetches := client.PollFetches(ctx)
			require.NoError(in.t, fetches.Err())
			fetches.EachRecord(func(r *kgo.Record) { values = append(values, string(r.Value)) })
		}
	}
	slices.Sort(values)
	return values
}

func valuesOf(records []kafkatest.Written) (values []string) {
	for _, r := range records {
		values = append(values, r.Value)
	}
	slices.Sort(values)
	return values
}

package main

import (
	"fmt"
	"maps"
	"slices"

	"example.com/readcommitted/conformance"
)

// maxStatementSlow bounds how much the bounds on time of a report may be scaled that
// is to call something conformant: with more, a cluster passes that lets readers
// wait for minutes.
const maxStatementSlow = 4

// conditions are those that the report was made under, as flags, where they are
// not the usual.
func (r *Report) conditions() []string {
	var flags []string
	u := &r.Under
	if u.Slow != 1 && u.Slow != 0 {
		flags = append(flags, fmt.Sprintf("--slow %g", u.Slow))
	}
	for _, key := range slices.Sorted(maps.Keys(u.TopicConfig)) {
		flags = append(flags, fmt.Sprintf("--topic-config %s=%s", key, u.TopicConfig[key]))
	}
	if u.Parallel != conformance.DefaultParallel && u.Parallel != 0 {
		flags = append(flags, fmt.Sprintf("--parallel %d", u.Parallel))
	}
	if r.Rate > 0 {
		flags = append(flags, fmt.Sprintf("--rate %g", r.Rate))
	}
	if u.ReuseTopics {
		flags = append(flags, "--reuse-topics")
	}
	if u.MaxTime > 0 {
		flags = append(flags, "--max-time "+ShortDuration(u.MaxTime))
	}
	return flags
}

// disqualifiers are the conditions under which nothing can be called conformant.
func (r *Report) disqualifiers() []string {
	var reasons []string
	switch slow := r.Under.Slow; {
	case slow == 0:
		reasons = append(reasons, "the report does not say how its bounds on time were scaled")
	case slow > maxStatementSlow:
		reasons = append(reasons, fmt.Sprintf("bounds on time were scaled by %g, where %d is the most", slow, maxStatementSlow))
	}
	if len(r.Under.TopicConfig) > 0 {
		reasons = append(reasons, "topics had settings of --topic-config: "+abbreviate(slices.Sorted(maps.Keys(r.Under.TopicConfig))))
	}
	return reasons
}

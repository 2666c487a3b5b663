package conformance

import (
	"slices"

	"example.com/readcommitted/conformance/internal/harness"
)

// This file converts between the public types, whose names and JSON form are
// stable, and those of the harness, which cannot import this package.

func convertAll[From, To any](values []From, convert func(From) To) []To {
	out := slices.Grow([]To(nil), len(values))
	for _, v := range values {
		out = append(out, convert(v))
	}
	return out
}

func (c Config) harnessOptions() harness.Options {
	return harness.Options{
		ClientOpts: c.Options, Prefix: c.Prefix(), Profile: harness.Profile(c.Profile),
		Consumers: c.Clients,
		Seed:      c.Seed, TimeoutScale: c.Slow, Parallel: c.Parallel, MaxTime: c.MaxTime, SoakTime: c.SoakTime,
		Keep: c.Keep, TopicConfig: c.TopicConfig, AllowAdmin: c.AllowAdmin, ReuseTopics: c.ReuseTopics, Hook: c.Hook,
		AssertionsOnly: c.assertionsOnly, FailFast: c.failFast,
	}
}

func newScenario(c *harness.Case) *Scenario {
	return &Scenario{
		ID: c.ID, Name: c.Name, Class: Class(c.Class), Profile: Profile(c.Profile),
		Requirement: c.Requirement, Consequence: c.Consequence, Witness: c.Precondition, Log: c.Log, Known: c.KnownBugs,
		Typical: c.Typical, Limit: c.TimeLimit(), impl: *c,
	}
}

func newResult(r harness.Result) Result {
	return Result{
		ID: r.ID, Name: r.Name, Class: Class(r.Class), Outcome: Outcome(r.Outcome),
		Reason: r.Reason, Detail: r.Detail, Cause: r.Cause, Duration: r.Duration,
		Levels: r.Levels, Facts: r.Facts, Flaky: r.Flaky, TimedOut: r.TimedOut, Throttled: r.Throttled, Seed: r.Seed,
		Made: (*Footprint)(r.Made), Judged: r.Judged,
		Findings: convertAll(r.Findings, newFinding), Logs: convertAll(r.Logs, encodeLog),
	}
}

func newFinding(f harness.Finding) Finding {
	out := Finding{
		Subject: Subject(f.Subject), Outcome: Outcome(f.Outcome), Harm: Harm(f.Harm), Invariant: f.Invariant, Level: f.Level,
		Requirement: f.Requirement, Consequence: f.Consequence, Expected: f.Expected, Observed: f.Observed,
		Topic: f.Topic, Partition: f.Partition, Offset: f.Offset, Repeated: f.Repeated,
		Log: f.Log, Exchanges: f.Exchanges, Bytes: f.Bytes, Answers: convertAll(f.Fetches, encodeResponse),
	}
	if f.Ends != nil {
		out.Ends = &ListedEnds{Uncommitted: f.Ends.LatestUncommitted, Committed: f.Ends.LatestCommitted}
	}
	return out
}

package conformance

import (
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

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
		Consumers: convertAll(c.Clients, adaptClient),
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

// adaptClient wraps a client for the harness. The wrappers implement the optional
// Replayer and Seeker interfaces only if the wrapped values do.
func adaptClient(c Client) harness.Client {
	if replayer, ok := c.(Replayer); ok {
		return replayerAdapter{clientAdapter{c}, replayer}
	}
	return clientAdapter{c}
}

type clientAdapter struct{ Client }

func (a clientAdapter) Open(ctx context.Context, from harness.Assignment) (harness.Session, error) {
	session, err := a.Client.Open(ctx, Assignment(from))
	if err != nil {
		return nil, err
	}
	if seeker, ok := session.(Seeker); ok {
		return seekerAdapter{sessionAdapter{session}, seeker}, nil
	}
	return sessionAdapter{session}, nil
}

type replayerAdapter struct {
	clientAdapter
	replayer Replayer
}

func (a replayerAdapter) Replay(from harness.Assignment, resp *kmsg.FetchResponseTopicPartition) ([]harness.Delivered, error) {
	records, err := a.replayer.Replay(Assignment(from), resp)
	return convertAll(records, harnessRecord), err
}

type sessionAdapter struct{ Session }

func (a sessionAdapter) Next(ctx context.Context) ([]harness.Delivered, error) {
	records, err := a.Session.Next(ctx)
	return convertAll(records, harnessRecord), err
}

func (a sessionAdapter) State() harness.State {
	return harness.State(a.Session.State())
}

type seekerAdapter struct {
	sessionAdapter
	seeker Seeker
}

func (a seekerAdapter) SeekTo(offset int64) { a.seeker.SeekTo(offset) }

func harnessRecord(d Delivered) harness.Delivered { return harness.Delivered(d) }

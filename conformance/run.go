package conformance

import (
	"context"
	"errors"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/wire"
)

// Run runs the selected scenarios against the cluster. It returns an error and
// no report if config is invalid or the initial probe fails, for example because
// the cluster is unreachable or lacks a required API. If ctx is done after the
// probe, Run stops early, cleans up and returns the results so far.
func Run(ctx context.Context, config Config) (*Report, error) {
	config = config.withDefaults()
	r, err := connect(ctx, config)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	scenarios := config.selected()
	cases := convertAll(scenarios, func(s *Scenario) *harness.Case { return &s.impl })
	report := newReport(&config, r.Features)
	report.Results = make([]Result, len(scenarios))
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	report.Left = r.Run(ctx, cases, func(i int, result *Result) {
		event := Event{Scenario: scenarios[i]}
		if result != nil {
			report.Results[i] = *result
			event.Result = &report.Results[i]
			if terms := config.StopOnFailure; terms != nil && len((&Report{Results: report.Results[i : i+1]}).Judge(*terms).Failed) > 0 {
				stop(harness.ErrFailFast)
			}
		}
		config.Observe(event)
	})
	report.finish()
	return report, nil
}

// connect validates config and probes the cluster. Defaults must already be
// applied.
func connect(ctx context.Context, config Config) (*harness.Runner, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	return harness.NewRunner(ctx, config.harnessOptions())
}

// BrokerError reports a failed request to a broker that is listed in the cluster's metadata.
// It has the broker's ID and advertised Address (host:port), and wraps Err.
type BrokerError = cluster.BrokerError

// IsUnreachable reports whether an error from [Run] is a connection failure,
// disconnect or request timeout.
func IsUnreachable(err error) bool {
	return errors.Is(err, wire.ErrUnreachable) || errors.Is(err, wire.ErrTimeout) || errors.Is(err, wire.ErrDisconnected)
}

// IsUnreadable reports whether an error from [Run] was caused by a malformed
// response, which suggests that the server is not a Kafka broker.
func IsUnreadable(err error) bool { return errors.Is(err, wire.ErrMalformed) }

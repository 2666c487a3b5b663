package conformance

import (
	"context"
	"errors"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/wire"
)

// Run judges the cluster. The report is there, as far as it got, even with an
// error, which says why the cluster could not be judged at all: unreachable, or
// without what a judgement needs. A context that ends stops the run; what it
// made is removed all the same.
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
	report.Left = r.Run(ctx, cases, func(i int, result *harness.Result) {
		event := Event{Scenario: scenarios[i]}
		if result != nil {
			report.Results[i] = newResult(*result)
			event.Result = &report.Results[i]
		}
		config.Observe(event)
	})
	report.finish()
	return report, nil
}

// connect validates a configuration that has its defaults, and probes the cluster.
func connect(ctx context.Context, config Config) (*harness.Runner, error) {
	if err := config.validate(); err != nil {
		return nil, err
	}
	r, err := harness.NewRunner(ctx, config.harnessOptions())
	if broker, ok := errors.AsType[*cluster.BrokerError](err); ok {
		return nil, (*BrokerError)(broker)
	}
	return r, err
}

// BrokerError says that one broker of a cluster cannot be asked, while another
// one names it in its metadata.
type BrokerError struct {
	ID      int32
	Address string // host:port, as the cluster names it
	Err     error
}

func (e *BrokerError) Error() string {
	return (*cluster.BrokerError)(e).Error()
}

// Unwrap is for [errors.Is].
func (e *BrokerError) Unwrap() error { return e.Err }

// IsUnreachable reports whether an error of Run says that the cluster did not
// answer, rather than that it cannot be judged.
func IsUnreachable(err error) bool {
	return errors.Is(err, wire.ErrUnreachable) || errors.Is(err, wire.ErrTimeout) || errors.Is(err, wire.ErrDisconnected)
}

// IsUnreadable reports whether an error of Run says that what answered is no
// Kafka broker.
func IsUnreadable(err error) bool { return errors.Is(err, wire.ErrMalformed) }

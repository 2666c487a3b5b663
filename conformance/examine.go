package conformance

import (
	"context"
	"time"
)

// Examination is the result of a dry run. It lists the scenarios that would run
// or be skipped.
type Examination struct {
	Cluster   *Cluster // nil if the cluster was not probed
	Scenarios []Examined

	config Config
}

// Examined is a selected scenario in an [Examination].
type Examined struct {
	*Scenario
	Skipped string // skip reason, or "" if the scenario would run
}

// Outline is like [Examine] but does not contact the cluster, so it reports only
// the skip reasons that follow from config.
func Outline(config Config) (*Examination, error) {
	config = config.withDefaults()
	if err := config.validateSelectors(); err != nil {
		return nil, err
	}
	e := &Examination{config: config}
	options := config.harnessOptions()
	for _, s := range config.selected() {
		e.Scenarios = append(e.Scenarios, Examined{Scenario: s, Skipped: s.impl.SkipReason(&options)})
	}
	return e, nil
}

// Examine performs a dry run. It probes the cluster's features without modifying
// the cluster and reports which scenarios would run. It returns the same errors
// as [Run].
func Examine(ctx context.Context, config Config) (*Examination, error) {
	config = config.withDefaults()
	r, err := connect(ctx, config)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	cluster := describeCluster(r.Features)
	e := &Examination{Cluster: &cluster, config: config}
	for _, s := range config.selected() {
		e.Scenarios = append(e.Scenarios, Examined{Scenario: s, Skipped: r.SkipReason(&s.impl)})
	}
	return e, nil
}

// Running returns the scenarios that would not be skipped.
func (e *Examination) Running() []*Scenario {
	var out []*Scenario
	for _, x := range e.Scenarios {
		if x.Skipped == "" {
			out = append(out, x.Scenario)
		}
	}
	return out
}

// Time estimates the run's duration on a low-latency cluster, ignoring
// [Config.MaxTime].
func (e *Examination) Time() time.Duration {
	var concurrent, longest, exclusive time.Duration
	for _, s := range e.Running() {
		typical := s.Typical
		if len(s.impl.Repeats) > 0 {
			typical = e.config.SoakTime
		}
		if s.impl.Exclusive {
			exclusive += typical
			continue
		}
		concurrent += typical
		longest = max(longest, typical)
	}
	return exclusive + max(longest, concurrent/time.Duration(e.config.Parallel))
}

// Makes returns the total footprint of the run and the IDs of the scenarios
// whose footprint has not been measured.
func (e *Examination) Makes() (total Footprint, unmeasured []string) {
	for _, s := range e.Running() {
		f, ok := s.Footprint()
		if !ok {
			unmeasured = append(unmeasured, s.ID)
		}
		total.Add(f)
	}
	return total, unmeasured
}

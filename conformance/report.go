package conformance

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/cluster"
	"example.com/readcommitted/conformance/internal/harness"
)

// ReportSchema names the JSON form of Report. Within a major version fields are
// only added.
const ReportSchema = "readcommitted.check/1"

// SuiteVersion names this set of scenarios. It changes when a scenario is added
// or a requirement changes.
const SuiteVersion = "0.1"

// Report is what a run found.
type Report struct {
	Schema   string        `json:"schema"`
	Suite    string        `json:"suite_version"`
	RunID    string        `json:"run_id"`
	Profile  Profile       `json:"profile"`
	Seed     uint64        `json:"seed"`
	Started  time.Time     `json:"started"`
	Duration time.Duration `json:"duration_ns"`
	Under    Conditions    `json:"conditions"`
	Cluster  Cluster       `json:"cluster"`
	Results  []Result      `json:"results"`

	// Judged counts the answers that each invariant was held against.
	Judged map[string]int `json:"judged"`
	// Left is what the run made and could not remove.
	Left []string `json:"left_behind,omitempty"`
}

// Cluster is what a probe found the cluster to be.
type Cluster struct {
	ID       string           `json:"id"`
	Brokers  []int32          `json:"brokers"`
	Level    string           `json:"transaction_level"` // the newest, TV1 or TV2
	Versions map[string]Span  `json:"api_versions"`      // by request, what all brokers share
	Features map[string]int16 `json:"finalized_features,omitempty"`
	// ApiVersions is the version of that request which the brokers answered; a
	// low one says that they do not take newer ones as they should.
	ApiVersions int16 `json:"api_versions_version"`
}

// Span is a range of versions, both inclusive.
type Span struct {
	Min int16 `json:"min"`
	Max int16 `json:"max"`
}

func newReport(config *Config, f *cluster.Features) *Report {
	report := &Report{
		Schema: ReportSchema, Suite: SuiteVersion, RunID: config.RunID, Profile: config.Profile,
		Seed: config.Seed, Started: time.Now().UTC(), Under: config.conditions(),
		Cluster: describeCluster(f),
	}
	return report
}

func (r *Report) finish() {
	r.Duration = time.Since(r.Started)
	r.Judged = map[string]int{}
	for i := range r.Results {
		for name, n := range r.Results[i].Judged {
			r.Judged[name] += n
		}
	}
}

// Count is how many scenarios came to an outcome.
func (r *Report) Count(outcome Outcome) int {
	n := 0
	for i := range r.Results {
		if r.Results[i].Outcome == outcome {
			n++
		}
	}
	return n
}

// Invariants are the names of the invariants that were applied, in order.
func (r *Report) Invariants() []string { return slices.Sorted(maps.Keys(r.Judged)) }

// Conditions are what a report was made under: they decide what its verdicts are
// worth.
type Conditions struct {
	Slow        float64           `json:"slow"` // scales every bound on time
	Parallel    int               `json:"parallel"`
	MaxTime     time.Duration     `json:"max_time_ns,omitempty"`
	TopicConfig map[string]string `json:"topic_config,omitempty"`
	ReuseTopics bool              `json:"reuse_topics"`
	AllowAdmin  bool              `json:"allow_admin"`
	Hook        bool              `json:"hook"`
	Clients     []string          `json:"judged_clients,omitempty"` // by name
}

func (c *Config) conditions() Conditions {
	out := Conditions{
		Slow: c.Slow, Parallel: c.Parallel, MaxTime: c.MaxTime, TopicConfig: maps.Clone(c.TopicConfig),
		ReuseTopics: c.ReuseTopics, AllowAdmin: c.AllowAdmin, Hook: c.Hook != nil,
	}
	for _, client := range c.Clients {
		out.Clients = append(out.Clients, client.Name())
	}
	return out
}

// describeCluster is what reports say of the cluster.
func describeCluster(f *cluster.Features) Cluster {
	c := Cluster{
		ID: f.ClusterID, Brokers: f.Brokers, Level: harness.NewestTxnVersion(f).String(),
		Versions: map[string]Span{}, Features: f.Versions.Features, ApiVersions: f.Versions.RequestVersion,
	}
	for key, r := range f.Versions.Keys {
		c.Versions[kmsg.NameForKey(key)] = Span{r.Min, r.Max}
	}
	return c
}

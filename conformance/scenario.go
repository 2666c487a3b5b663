package conformance

import (
	"slices"
	"time"
)

// Scenario is one situation and what is required in it.
type Scenario struct {
	ID      string // A-02; the letter is the family
	Name    string // start-offset-sweep
	Class   Class
	Profile Profile // the smallest profile that runs it

	Requirement string // one sentence: what the cluster must do
	Consequence string // one sentence: what users suffer otherwise
	Witness     string // what proves that the situation existed
	Log         string // the situation, drawn; "" if there is no single one
	Known       string // bugs of this kind that real brokers had, "" for none known

	Typical time.Duration // on a local broker
	Limit   time.Duration // after which it is inconclusive; 0: 60 s

	needs  []Prerequisite
	levels TxnVersions
	// alone: it measures time, so that nothing runs beside it.
	alone bool
	// ownTopics: it does something to whole topics, such as deleting one, so that
	// it never shares one with others.
	ownTopics bool
	// faulty: its connections are those of a network that fails when told to.
	faulty bool
	run    func(*T)
}

// defaultLimit bounds a scenario that names no limit of its own.
const defaultLimit = time.Minute

// Family is the letter of the scenario's family.
func (s *Scenario) Family() string { return s.ID[:1] }

// Needs are what the cluster or the run must have, in words.
func (s *Scenario) Needs() []string {
	var out []string
	if s.levels == OnlyTV2 {
		out = append(out, needTV2.what)
	}
	for _, n := range s.needs {
		out = append(out, n.what)
	}
	return out
}

// TakesBrokersAway reports whether the scenario stops, kills or pauses brokers,
// for which it needs [Config.Hook].
func (s *Scenario) TakesBrokersAway() bool {
	return slices.ContainsFunc(s.needs, func(n Prerequisite) bool { return n.what == RequiresHook.what })
}

// NeedsAdmin reports whether the scenario needs [Config.AllowAdmin].
func (s *Scenario) NeedsAdmin() bool {
	return slices.ContainsFunc(s.needs, func(n Prerequisite) bool { return n.what == RequiresAdmin.what })
}

// Built reports whether the scenario can run anywhere, and is not only listed.
func (s *Scenario) Built() bool {
	return !slices.ContainsFunc(s.needs, func(n Prerequisite) bool { return n.missing(&Features{TV2: true}, &Config{}) == ReasonNotBuilt })
}

// TxnVersions says for which versions of the protocol a scenario runs.
type TxnVersions int8

const (
	EachTV TxnVersions = iota // once for each that the cluster has
	OnlyTV1
	OnlyTV2
	NewestTV // once, with the newest: it has no transactions, or the protocol does not matter
)

// of are the levels to run, given the newest that the cluster has.
func (l TxnVersions) of(newest Level) []Level {
	switch {
	case l == OnlyTV1:
		return []Level{TV1}
	case l == OnlyTV2:
		return []Level{TV2}
	case l == NewestTV:
		return []Level{newest}
	case newest >= TV2:
		return []Level{TV1, TV2}
	}
	return []Level{TV1}
}

// Prerequisite is something that a scenario cannot do without.
type Prerequisite struct {
	what    string
	api     string                                   // name of the required API, if any
	missing func(*Features, *Config) (reason string) // "" if it is there
}

// Reasons for which scenarios are skipped, as reports have them.
const (
	ReasonAbsent        = "api-absent"
	ReasonNotAuthorized = "not-authorised"
	ReasonRefused       = "config-refused"
	ReasonFewBrokers    = "too-few-brokers"
	ReasonNoFollower    = "no-preferred-replica"
	ReasonNoHook        = "no-hook"
	ReasonNoAdmin       = "no-allow-admin"
	ReasonNoLevel       = "tv-absent"
	ReasonProfile       = "profile"
	ReasonNoClient      = "no-client"
	ReasonMaxTime       = "max-time"
	ReasonNotBuilt      = "not-built" // the catalogue has it, this checker does not
)

// SkipReason returns the reason why the options alone rule the scenario out, or "".
func (s *Scenario) SkipReason(options *Config) string {
	for _, n := range s.needs {
		if reason := n.missing(&Features{TV2: true}, options); isOfConfig(reason) {
			return reason
		}
	}
	return ""
}

// RequiredAPIs returns the names of the APIs among the scenario's prerequisites.
func (s *Scenario) RequiredAPIs() (names []string) {
	for _, n := range s.needs {
		if n.api != "" {
			names = append(names, n.api)
		}
	}
	return names
}

// DescribedAs returns the same prerequisite with another description.
func (n Prerequisite) DescribedAs(description string) Prerequisite {
	n.what = description
	return n
}

// NewestTxnVersion returns the highest transaction version that the cluster supports.
func NewestTxnVersion(f *Features) Level {
	if f.TV2 {
		return TV2
	}
	return TV1
}

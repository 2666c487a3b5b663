package harness

import (
	"slices"
	"time"

	"example.com/readcommitted/conformance/internal/cluster"
)

// Case is one situation and what is required in it.
type Case struct {
	ID      string // A-02; the letter is the family
	Name    string // start-offset-sweep
	Class   Class
	Profile Profile // the smallest profile that runs it

	Requirement  string // one sentence: what the cluster must do
	Consequence  string // one sentence: what users suffer otherwise
	Precondition string // what proves that the situation existed
	Log          string // the situation, drawn; "" if there is no single one
	KnownBugs    string // bugs of this kind that real brokers had, "" for none known

	Typical time.Duration // on a local broker
	Limit   time.Duration // after which it is inconclusive; 0: 60 s

	Requires    []Prerequisite
	TxnVersions TxnVersions
	// Exclusive: it measures time, so that nothing runs beside it.
	Exclusive bool
	// DedicatedTopics: it does something to whole topics, such as deleting one, so that
	// it never shares one with others.
	DedicatedTopics bool
	// NetworkFaults: its connections are those of a network that fails when told to.
	NetworkFaults bool
	Run           func(*T)
}

// defaultLimit bounds a scenario that names no limit of its own.
const defaultLimit = time.Minute

// Family is the letter of the scenario's family.
func (s *Case) Family() string { return s.ID[:1] }

// DescribePrerequisites are what the cluster or the run must have, in words.
func (s *Case) DescribePrerequisites() []string {
	var out []string
	if s.TxnVersions == OnlyTV2 {
		out = append(out, needTV2.what)
	}
	for _, n := range s.Requires {
		out = append(out, n.what)
	}
	return out
}

// NeedsHook reports whether the scenario stops, kills or pauses brokers,
// for which it needs [Options.Hook].
func (s *Case) NeedsHook() bool {
	return slices.ContainsFunc(s.Requires, func(n Prerequisite) bool { return n.what == RequiresHook.what })
}

// NeedsAdmin reports whether the scenario needs [Options.AllowAdmin].
func (s *Case) NeedsAdmin() bool {
	return slices.ContainsFunc(s.Requires, func(n Prerequisite) bool { return n.what == RequiresAdmin.what })
}

// Implemented reports whether the scenario can run anywhere, and is not only listed.
func (s *Case) Implemented() bool {
	return !slices.ContainsFunc(s.Requires, func(n Prerequisite) bool {
		return n.missing(&cluster.Features{TV2: true}, &Options{}) == ReasonNotImplemented
	})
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
func (l TxnVersions) of(newest TxnVersion) []TxnVersion {
	switch {
	case l == OnlyTV1:
		return []TxnVersion{TV1}
	case l == OnlyTV2:
		return []TxnVersion{TV2}
	case l == NewestTV:
		return []TxnVersion{newest}
	case newest >= TV2:
		return []TxnVersion{TV1, TV2}
	}
	return []TxnVersion{TV1}
}

// SkipReason returns the reason why the options alone rule the scenario out, or "".
func (s *Case) SkipReason(options *Options) string {
	for _, n := range s.Requires {
		if reason := n.missing(&cluster.Features{TV2: true}, options); isOfConfig(reason) {
			return reason
		}
	}
	return ""
}

// RequiredAPIs returns the names of the APIs among the scenario's prerequisites.
func (s *Case) RequiredAPIs() (names []string) {
	for _, n := range s.Requires {
		if n.api != "" {
			names = append(names, n.api)
		}
	}
	return names
}

// NewestTxnVersion returns the highest transaction version that the cluster supports.
func NewestTxnVersion(f *cluster.Features) TxnVersion {
	if f.TV2 {
		return TV2
	}
	return TV1
}

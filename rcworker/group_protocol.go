package rcworker

import (
	"slices"
	"strings"

	"example.com/readcommitted/internal/kgovalue"
)

// balancerHint is the remedy for INCONSISTENT_GROUP_PROTOCOL. It suggests the most common strategy that
// the member does not offer yet.
func balancerHint(opts kgovalue.Source) string {
	var offered []string
	for _, b := range kgovalue.Balancers.Of(opts) {
		offered = append(offered, b.ProtocolName())
	}
	hint := "this member offers " + strings.Join(offered, ", ") + "; set kgo.Balancers to the other members' partition.assignment.strategy"
	switch {
	case !slices.Contains(offered, "range"):
		return hint + ": for the defaults of librdkafka and Sarama, kgo.Balancers(kgo.RangeBalancer())"
	case !slices.Contains(offered, "cooperative-sticky"):
		return hint + ": for kgo's default, kgo.Balancers(kgo.CooperativeStickyBalancer())"
	}
	return hint + ", which kafka-consumer-groups.sh --describe --state shows"
}

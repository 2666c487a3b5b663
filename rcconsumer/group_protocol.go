package rcconsumer

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// withBalancerHints adds the remedy to each INCONSISTENT_GROUP_PROTOCOL in kgo's group errors.
// The hint goes inside the *kgo.ErrGroupSession, because programs switch on that type.
func (c *Consumer) withBalancerHints(errs kgo.Fetches) kgo.Fetches {
	for _, fetch := range errs {
		for _, topic := range fetch.Topics {
			for i, p := range topic.Partitions {
				if session, ok := errors.AsType[*kgo.ErrGroupSession](p.Err); ok && errors.Is(session, kerr.InconsistentGroupProtocol) {
					topic.Partitions[i].Err = &kgo.ErrGroupSession{Err: fmt.Errorf("%w (%s)", session.Err, c.balancerHint())}
				}
			}
		}
	}
	return errs
}

// balancerHint suggests the most common strategy that the member does not offer yet.
func (c *Consumer) balancerHint() string {
	balancers, _ := c.cl.OptValue(kgo.Balancers).([]kgo.GroupBalancer)
	var offered []string
	for _, b := range balancers {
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

package consume

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
)

func TestStrategyHint(t *testing.T) {
	for want, group := range map[string]kadm.DescribedGroup{
		"-X partition.assignment.strategy=range":              {},
		"-X partition.assignment.strategy=cooperative-sticky": {ProtocolType: "consumer", Protocol: "cooperative-sticky"},
		`"stream", which rcc does not support`:                {ProtocolType: "consumer", Protocol: "stream"},
		`"RangeAssignor", which rcc does not support`:         {ProtocolType: "consumer", Protocol: "RangeAssignor"},
		`"connect", and is not for consumers`:                 {ProtocolType: "connect", Protocol: "sessioned"},
	} {
		require.Contains(t, strategyHint(group), want)
	}
}

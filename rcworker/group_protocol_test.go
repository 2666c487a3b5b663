package rcworker_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

func TestInconsistentGroupProtocolSuggestsABalancer(t *testing.T) {
	eager := kgo.Balancers(kgo.RangeBalancer())
	for name, test := range map[string]struct {
		group, member kgo.Opt
		want          string
	}{
		"default": {eager, kgo.WithHooks(), "kgo.Balancers(kgo.RangeBalancer())"},
		"range":   {kgo.WithHooks(), eager, "kgo.Balancers(kgo.CooperativeStickyBalancer())"},
		"both": {
			kgo.Balancers(kgo.RoundRobinBalancer()), kgo.Balancers(kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()),
			"offers range, cooperative-sticky; set kgo.Balancers",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, 1, func(t *testing.T, f *fixture) {
				cfg := rcworker.Config{Handle: new(journal).handle}
				f.produce(0, "a")
				f.start(cfg, test.group)
				f.awaitCommit(0, 1)
				err := f.start(cfg, test.member).wait()
				require.ErrorContains(t, err, test.want)
				require.ErrorIs(t, err, kerr.InconsistentGroupProtocol)
			})
		})
	}
}

package txncommit

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/kgoopt"
)

func TestRefreshDefaultsKeepTheMeaningOfTheApplicationsOptions(t *testing.T) {
	for name, tc := range map[string]struct {
		opt     kgo.Opt
		age     time.Duration
		retries int64
	}{
		"none":           {kgo.ClientID("c"), 250 * time.Millisecond, 48},
		"age":            {kgo.MetadataMinAge(time.Second), time.Second, 4},
		"kgo's age":      {kgo.MetadataMinAge(5 * time.Second), 5 * time.Second, 4},
		"some retries":   {kgo.UnknownTopicRetries(10), 5 * time.Second, 10},
		"no retries":     {kgo.UnknownTopicRetries(0), 250 * time.Millisecond, 0},
		"endless":        {kgo.UnknownTopicRetries(-1), 250 * time.Millisecond, -1},
		"record retries": {kgo.RecordRetries(10), 5 * time.Second, 4},
	} {
		require.NoError(t, kgoopt.Inspect(func(cl *kgo.Client) {
			require.Equal(t, tc.age, cl.OptValue(kgo.MetadataMinAge), name)
			require.Equal(t, tc.retries, cl.OptValue(kgo.UnknownTopicRetries), name)
		}, append(refreshDefaults([]kgo.Opt{tc.opt}), tc.opt)...))
	}
}

package rcworker

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker/internal/tracker"
)

func TestBytesAreCopiedOnlyIfTheyCanBeNeeded(t *testing.T) {
	for name, test := range map[string]struct {
		cfg    Config
		copies bool
	}{
		"default":    {Config{}, false},
		"no retries": {Config{Retries: -1, IsolateKeys: true}, false},
		"retries":    {Config{Retries: 1}, true},
		"read-only":  {Config{Retries: 1, ReadOnlyRecords: true}, false},
	} {
		r := &kgo.Record{Value: []byte("value")}
		s := snapshot{copiesBytes: test.cfg.needsCopies()}
		s.take([]*tracker.Job{{Records: []*kgo.Record{r}}})
		require.Equal(t, test.copies, &s.records[0].Value[0] != &r.Value[0], name)
	}
}

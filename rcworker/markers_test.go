package rcworker_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcworker"
)

func TestWorkerDropsAnUnlistedTransaction(t *testing.T) {
	trusting := []kgo.Opt{rcconsumer.TrustAbortedList()}
	for name, test := range map[string]struct {
		transforms bool
		opts       []kgo.Opt
		commit     int64 // before the marker is written
		want       []int64
	}{
		"Handle":                                {commit: 1, want: []int64{0, 2}},
		"Transform":                             {transforms: true, commit: 1, want: []int64{0, 2}},
		"Handle leaks with TrustAbortedList":    {opts: trusting, commit: 3, want: upTo(3)},
		"Transform leaks with TrustAbortedList": {transforms: true, opts: trusting, commit: 3, want: upTo(3)},
	} {
		t.Run(name, func(t *testing.T) {
			withOutput(t, 1, func(t *testing.T, f *fixture) {
				appendToLog := f.ForgeLog(t, topic, nil, batchtest.Data(0, 0), batchtest.Data(1, 1).Txn(7), batchtest.Data(2, 2))
				var handled journal
				if test.transforms {
					f.startTransform(rcworker.Config{Transform: copyAfter(handled.handle)}, test.opts...)
				} else {
					f.start(rcworker.Config{Handle: handled.handle}, test.opts...)
				}
				f.awaitCommit(0, test.commit)
				appendToLog(batchtest.Abort(3, 7))
				f.awaitCommit(0, 4)
				require.ElementsMatch(t, test.want, handled.of(0))
				if test.transforms {
					require.Len(t, strings.Fields(f.output()), len(test.want))
				}
			})
		})
	}
}

package lag

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/testkit/batchtest"
)

// The budget has sufficed only for the lower of two groups, and the log has grown since.
func TestServedTailYieldsToOneThatHasWaited(t *testing.T) {
	for name, turn := range map[string]func(*search){
		"response": func(s *search) {
			require.NoError(t, s.consume(&leader.Fetched{RecordBatches: batchtest.Commit(0, 7).Bytes()}))
		},
		"empty tail": func(s *search) { s.EmptyTail = true },
	} {
		collect := func(collection int, lso int64, tails ...*tail) *search {
			p := &leader.Partition{LSO: lso}
			s := newSearch(p, lso)
			for _, due := range tails {
				due.resume(p, collection)
				due.schedule(DefaultClassify)
				s.add(due)
			}
			s.takeTurns(true)
			return s
		}
		served, waiting := new(tail), &tail{next: 5, waitingSince: 1}
		s := collect(1, 10, served)
		turn(s)
		s.finish()
		require.Equal(t, []*tail{waiting}, collect(2, 20, served, waiting).tails, name)
	}
}

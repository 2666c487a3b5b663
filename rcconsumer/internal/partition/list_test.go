package partition

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"example.com/readcommitted/internal/testkit/testseed"
)

func TestPartitionListIsASet(t *testing.T) {
	all := []*State{{id: 0}, {id: 1}, {id: 2}, {id: 3}, {id: 4}}
	testseed.Rapid(t)
	rapid.Check(t, func(t *rapid.T) {
		var l List
		model := make(map[*State]bool)
		pick := func() *State { return all[rapid.IntRange(0, len(all)-1).Draw(t, "partition")] }
		t.Repeat(map[string]func(*rapid.T){
			"add": func(t *rapid.T) {
				p := pick()
				require.Equal(t, !model[p], l.Add(p))
				model[p] = true
			},
			"remove": func(*rapid.T) {
				p := pick()
				l.Remove(p)
				delete(model, p)
			},
			"pop": func(t *rapid.T) {
				p := l.Pop()
				require.Equal(t, len(model) > 0, model[p])
				delete(model, p)
			},
			"all": func(t *rapid.T) {
				require.Len(t, l.All(), len(model))
				require.False(t, slices.ContainsFunc(l.All(), func(p *State) bool { return !model[p] }))
			},
			"": func(t *rapid.T) { require.Equal(t, len(model), l.Len()) },
		})
	})
}

package testseed

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

type errorList struct {
	testing.TB
	errors []string
}

func (l *errorList) Errorf(format string, args ...any) {
	l.errors = append(l.errors, fmt.Sprintf(format, args...))
}

func TestInvariantBelowItsFloorFails(t *testing.T) {
	c := &Coverage{floors: map[string]int{"often": 10, "rarely": 10, "never": 1}}
	for i := range 20 {
		each := c.NewCase()
		require.Equal(t, i < 2, each.Applies("often", i < 2))
		each.Applies("rarely", i == 0)
		each.Applies("rarely", i == 0)
		each.Applies("unlisted", true)
	}
	l := &errorList{TB: t}
	c.check(l)
	require.Equal(t, []string{
		`"never" has applied to 0 of 20 cases; its floor is 1 %`,
		`"rarely" has applied to 1 of 20 cases; its floor is 10 %`,
		`"unlisted" has applied to 20 of 20 cases; its floor is 0 %`,
	}, l.errors)
}

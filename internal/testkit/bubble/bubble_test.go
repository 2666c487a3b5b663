package bubble_test

import (
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/bubble"
)

// With synctest.Test, this crashes the race detector.
func TestDueTimersOfManyGoroutines(t *testing.T) {
	threads := runtime.GOMAXPROCS(0)
	t.Cleanup(func() { require.Equal(t, threads, runtime.GOMAXPROCS(0)) })
	for range 10 {
		t.Run("", func(t *testing.T) {
			t.Parallel()
			bubble.Test(t, func(*testing.T) {
				var goroutines sync.WaitGroup
				for range 8 {
					goroutines.Go(func() {
						for range 3000 {
							<-time.After(0)
						}
					})
				}
				goroutines.Wait()
			})
		})
	}
}

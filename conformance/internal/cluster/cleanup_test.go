package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/conformance/internal/wire"
)

// fakeDeleter simulates a cluster's handling of delete requests and records the
// size of each request.
type fakeDeleter struct {
	mu       sync.Mutex
	existing map[string]bool
	requests []int
	respond  func(d *fakeDeleter, names []string) (map[string]int16, error)
}

func (d *fakeDeleter) handle(_ context.Context, _ string, names []string) (map[string]int16, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.requests = append(d.requests, len(names))
	return d.respond(d, names)
}

func (d *fakeDeleter) delete(names ...string) map[string]int16 {
	codes := map[string]int16{}
	for _, name := range names {
		codes[name] = 0
		delete(d.existing, name)
	}
	return codes
}

func TestDeleteAllBatchesRequests(t *testing.T) {
	for _, c := range []struct {
		name     string
		respond  func(d *fakeDeleter, names []string) (map[string]int16, error)
		left     map[string]error
		requests int // upper bound
	}{
		{"all", func(d *fakeDeleter, names []string) (map[string]int16, error) { return d.delete(names...), nil }, nil, 3},
		{"one unauthorized", func(d *fakeDeleter, names []string) (map[string]int16, error) {
			codes := d.delete(names...)
			if slices.Contains(names, "n-007") {
				codes["n-007"] = kerr.TopicAuthorizationFailed.Code
				d.existing["n-007"] = true
			}
			return codes, nil
		}, map[string]error{"n-007": kerr.TopicAuthorizationFailed}, 3},
		{"one succeeds on retry", func(d *fakeDeleter, names []string) (map[string]int16, error) {
			first := slices.Contains(names, "n-006")
			codes := d.delete(names...)
			if first {
				codes["n-007"] = kerr.NonEmptyGroup.Code
				d.existing["n-007"] = true
			}
			return codes, nil
		}, nil, 4},
		{"one fails every retry", func(d *fakeDeleter, names []string) (map[string]int16, error) {
			codes := d.delete(names...)
			if slices.Contains(names, "n-007") {
				codes["n-007"] = kerr.NonEmptyGroup.Code
				d.existing["n-007"] = true
			}
			return codes, nil
		}, map[string]error{"n-007": kerr.NonEmptyGroup}, 1000},
		{"large batches time out", func(d *fakeDeleter, names []string) (map[string]int16, error) {
			d.delete(names[0]) // takes effect even if the request times out
			if len(names) > 10 {
				return nil, fmt.Errorf("request: %w", wire.ErrTimeout)
			}
			return d.delete(names...), nil
		}, nil, 50},
		{"broker deletes only the first name", func(d *fakeDeleter, names []string) (map[string]int16, error) { return d.delete(names[0]), nil }, nil, 130},
		{"empty responses", func(d *fakeDeleter, names []string) (map[string]int16, error) {
			d.delete(names...)
			return nil, nil
		}, nil, 130},
		{"unsupported API", func(*fakeDeleter, []string) (map[string]int16, error) {
			return nil, wire.ErrUnsupported
		}, map[string]error{"n-000": wire.ErrUnsupported, "n-119": wire.ErrUnsupported}, 3},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			d := &fakeDeleter{existing: map[string]bool{}, respond: c.respond}
			for i := range 120 {
				d.existing[fmt.Sprintf("n-%03d", i)] = true
			}
			r := &Admin{timeoutScale: 0.02}
			left := r.deleteAll(t.Context(), slices.Sorted(maps.Keys(d.existing)), d.handle)
			require.Equal(t, slices.Sorted(maps.Keys(d.existing)), slices.Sorted(maps.Keys(left)), "reported leftovers must match the remaining resources")
			for name, want := range c.left {
				require.ErrorIs(t, left[name], want)
			}
			require.LessOrEqual(t, len(d.requests), c.requests, "%v", d.requests)
		})
	}
}

func TestDeleteAllReportsLeftoversOnCancel(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	d := &fakeDeleter{existing: map[string]bool{"a": true, "b": true}, respond: func(*fakeDeleter, []string) (map[string]int16, error) {
		cancel()
		return nil, wire.ErrTimeout
	}}
	r := &Admin{timeoutScale: 1}
	require.Len(t, r.deleteAll(ctx, []string{"a", "b"}, d.handle), 2)
	require.Len(t, d.requests, 1)
}

func TestCleanupTimeoutScaling(t *testing.T) {
	slow := &Admin{timeoutScale: 3}
	require.Equal(t, 3*(time.Minute+100*time.Second), slow.cleanupTimeout(200))
	fast := &Admin{timeoutScale: 0.1}
	require.Equal(t, time.Minute, fast.cleanupTimeout(0))
}

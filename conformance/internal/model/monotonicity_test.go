package model_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
)

// response is a Fetch response and the violations it is expected to cause.
type response struct {
	start, lso, hw int64
	conn           uint64
	broker         int32
	epoch          int32
	isolation      int8
	code           int16
	follower       bool
	elected        bool
	want           string
}

func TestOffsetsAreMonotonic(t *testing.T) {
	const committed, uncommitted = model.ReadCommitted, model.ReadUncommitted
	for _, c := range []struct {
		name      string
		responses []response
	}{
		{"growing", []response{
			{lso: 1, hw: 3, isolation: committed}, {lso: 3, hw: 3, isolation: committed}, {start: 2, lso: 3, hw: 9, isolation: committed},
		}},
		{"unchanged", []response{{lso: 1, hw: 3, isolation: committed}, {lso: 1, hw: 3, isolation: committed}}},
		{"HW decreases", []response{{lso: 3, hw: 5, isolation: committed}, {lso: 3, hw: 4, isolation: committed, want: "U10"}}},
		{"new leader recomputes its LSO", []response{
			{lso: 5, hw: 5, isolation: committed, elected: true},
			{lso: 3, hw: 5, isolation: committed, elected: true},
			{lso: 6, hw: 6, isolation: committed, elected: true},
			{lso: 5, hw: 6, isolation: committed, elected: true, want: "U10"},
		}},
		{"new leader's HW decreases", []response{{lso: 5, hw: 5, isolation: committed, elected: true}, {lso: 4, hw: 4, isolation: committed, elected: true, want: "U10, U1"}}},
		{"follower truncates", []response{{lso: 3, hw: 5, isolation: committed, follower: true}, {lso: 2, hw: 5, isolation: committed, follower: true}}},
		{"follower response between leader responses", []response{{hw: 5, broker: 1}, {hw: 3, broker: 2, follower: true}, {hw: 4, broker: 1, want: "U10"}}},
		{"HW decreases at read_uncommitted", []response{{hw: 5}, {hw: 4, want: "U10"}}},
		{"LSO decreases", []response{{lso: 3, hw: 5, isolation: committed}, {lso: 2, hw: 5, isolation: committed, want: "U10"}}},
		{"LSO decreases at read_uncommitted", []response{{lso: 5, hw: 5}, {lso: -1, hw: 5}}},
		{"log start offset decreases", []response{{start: 2, lso: 3, hw: 5, isolation: committed}, {start: 1, lso: 3, hw: 5, isolation: committed, want: "U10"}}},
		{"version without log start offset", []response{{start: 2, hw: 5}, {start: -1, hw: 5}, {start: 2, hw: 5}}},
		{"LSO above the HW of the same response", []response{{lso: 4, hw: 3, isolation: committed}, {lso: 4, hw: 4, isolation: committed}}},
		{"LSO above the HW of the next response", []response{{lso: 5, hw: 3, isolation: committed}, {lso: 5, hw: 4, isolation: committed, want: "U1"}}},
		{"HW advances while the LSO is computed", []response{
			{lso: 12, hw: 10, isolation: committed}, {lso: 10, hw: 12, isolation: committed}, {lso: 9, hw: 12, isolation: committed, want: "U10"},
		}},
		{"LSO falls below the previous LSO and HW", []response{{lso: 12, hw: 10, isolation: committed}, {lso: 9, hw: 12, isolation: committed, want: "U10"}}},
		{"isolation levels are independent", []response{{lso: 3, hw: 5, isolation: committed}, {hw: 4}}},
		{"connections are independent", []response{{hw: 5, conn: 1}, {hw: 4, conn: 2}, {hw: 5, conn: 1}}},
		{"error resets the baseline", []response{{hw: 5}, {hw: -1, code: 6}, {hw: 4}}},
		{"leadership moves and returns", []response{{hw: 5, conn: 1, broker: 1}, {hw: 4, conn: 2, broker: 2}, {hw: 4, conn: 1, broker: 1}}},
		{"same leader in a new epoch", []response{{hw: 5, conn: 1, broker: 1, epoch: 3}, {hw: 4, conn: 1, broker: 1, epoch: 5}}},
		{"checks resume after leadership returns", []response{
			{hw: 5, conn: 1, broker: 1}, {hw: 4, conn: 2, broker: 2}, {hw: 4, conn: 1, broker: 1}, {hw: 3, conn: 1, broker: 1, want: "U10"},
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var h model.MonotonicityChecker
			for i, a := range c.responses {
				got, _ := h.Check(&model.FetchObservation{
					Partition: partition, Conn: a.conn, Broker: a.broker, LeaderEpoch: a.epoch, Isolation: a.isolation, ErrorCode: a.code, Follower: a.follower, NewLeader: a.elected,
					LogStartOffset: a.start, LastStableOffset: a.lso, HighWatermark: a.hw,
				})
				require.Equal(t, a.want, strings.Join(names(got), ", "), "response %d", i)
			}
		})
	}
}

func TestMonotonicityIsPerPartition(t *testing.T) {
	var h model.MonotonicityChecker
	_, compared := h.Check(&model.FetchObservation{Partition: partition, HighWatermark: 5})
	require.False(t, compared)
	other := model.Partition{Topic: "t", Index: 1}
	got, compared := h.Check(&model.FetchObservation{Partition: other, HighWatermark: 1, Broker: 2})
	require.False(t, compared)
	require.Empty(t, got)
	_, compared = h.Check(&model.FetchObservation{Partition: partition, HighWatermark: 5})
	require.True(t, compared)
}

package batchdecode

import (
	"encoding/binary"
	"math"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testseed"
)

// randomSection returns count encoded records with occasional invalid or unusual
// fields. Their offsets are stride apart.
func randomSection(random *rand.Rand, count, stride int) []byte {
	var section []byte
	rare := func() bool { return random.IntN(60) == 0 }
	number := func(b []byte, n int64) []byte {
		if rare() {
			n = int64(random.Uint64()) >> random.IntN(64)
		}
		return binary.AppendVarint(b, n)
	}
	bytes := func(b []byte) []byte {
		n := random.IntN(4) - 1
		if random.IntN(4) == 0 { // around the limits of one and two bytes
			n += []int{62, 62, 62, 8190}[random.IntN(4)]
		}
		b = number(b, int64(n))
		return append(b, make([]byte, max(n, 0))...)
	}
	for i := range count {
		r := number([]byte{byte(random.IntN(2))}, (random.Int64N(1<<30)-1<<29)>>random.IntN(30))
		r = number(r, int64(i*stride))
		r = bytes(bytes(r))
		headers := max(0, random.IntN(6)-2)
		r = number(r, int64(headers))
		for range headers {
			r = bytes(append(number(r, 1), 'k'))
		}
		if rare() {
			r = append(r, 0)
		}
		section = append(number(section, int64(len(r))), r...)
	}
	if rare() {
		section = append(section, 0)
	}
	if rare() {
		section = section[:random.IntN(len(section)+1)]
	}
	return section
}

// Both paths must produce the same record and the same iterator state.
func TestFastPathMatchesSlowPath(t *testing.T) {
	random := rand.New(rand.NewPCG(testseed.Add(t, 3), 4))
	fastCount, failed := 0, 0
	for range 20_000 {
		count, stride := 1+random.IntN(6), 1<<random.IntN(14)
		fast := Records{
			section: randomSection(random, count, stride), count: count, previousDelta: -1,
			baseOffset: 100, baseTimestamp: 1000, lastDelta: int32((count - 1) * stride), logAppendTime: random.IntN(4) == 0, appendTime: 7,
		}
		slow := fast
		for {
			var r, want Record
			ok := fast.Next(&r)
			require.Equal(t, slow.read < slow.count && slow.nextSlow(&want), ok)
			require.Equal(t, slow, fast)
			if !ok {
				break
			}
			if r.headers == nil { // the slow path leaves an empty slice
				fastCount++
				require.Empty(t, want.headers)
				want.headers = nil
			}
			require.Equal(t, want, r)
			require.Equal(t, []int{len(r.Key), len(r.Value), len(r.headers)}, []int{cap(r.Key), cap(r.Value), cap(r.headers)})
		}
		if fast.err != nil {
			failed++
		}
	}
	require.Greater(t, fastCount, 10_000, "records without headers on the fast path")
	require.Greater(t, failed, 1_000)
}

// eachByteChange calls f with every input that differs from b in at most one byte.
func eachByteChange(b []byte, f func()) {
	for i, original := range b {
		for value := range 256 {
			b[i] = byte(value)
			f()
		}
		b[i] = original
	}
}

func TestNextBatchMatchesSlowPath(t *testing.T) {
	for _, base := range []int64{0, math.MaxInt64 - 200} {
		b := batchtest.Data(base, base).Txn(7).Bytes()
		eachByteChange(b[:HeaderLen], func() {
			for _, checkCRC := range []bool{false, true} {
				got, rest, err := nextBatch(b, checkCRC)
				want, wantRest, wantErr := nextBatchSlow(b, checkCRC)
				if (err == nil) != (wantErr == nil) || cap(got.data) != cap(want.data) || len(rest) != len(wantRest) {
					t.Fatalf("%x: got %d bytes and %v, want %d bytes and %v", b, len(got.data), err, len(want.data), wantErr)
				}
			}
		})
	}
}

func TestMarkerFastMatchesSlowPath(t *testing.T) {
	for _, marker := range [][]byte{batchtest.Abort(5, 7).Bytes(), batchtest.Commit(5, 7).Bytes()} {
		_, ok := Batch{marker}.markerFast()
		require.True(t, ok, "an ordinary marker takes the fast path")
		eachByteChange(marker, func() {
			b, _, err := NextUnchecked(marker)
			if err != nil {
				return
			}
			if got, ok := b.markerFast(); ok {
				if want, ok, err := b.controlSlow(nil, 0); !ok || got != want {
					t.Fatalf("%x: got %+v, want %+v, %v", marker, got, want, err)
				}
			}
		})
	}
}

func TestNextHeaderMatchesSlowPath(t *testing.T) {
	header := append([]byte{4, 'k', 'k', 6, 'v', 'v', 'v'}, make([]byte, 70)...)
	eachByteChange(header, func() {
		for size := range len(header) + 1 {
			b := header[:size]
			c := cursor{b: b}
			wantKey, wantValue := c.bytes("key"), c.bytes("value")
			key, value, next := nextHeader(b, 0)
			if c.err != nil {
				wantKey = nil
				wantValue = nil
				c.at = -1
			}
			if next != c.at || !reflect.DeepEqual([][]byte{key, value}, [][]byte{wantKey, wantValue}) || cap(key)+cap(value) != len(key)+len(value) {
				require.Fail(t, "the paths differ", "%x: got %q, %q and %d", b, key, value, next)
			}
		}
	})
}

func TestRestore(t *testing.T) {
	message := append(make([]byte, logOverhead+minLengthV0), 0)[:logOverhead+minLengthV0]
	message[logOverhead-1] = minLengthV0
	want, _, err := NextUnchecked(message)
	require.NoError(t, err)
	require.Equal(t, want, Restore(message))
	require.Equal(t, len(message), cap(Restore(message).Bytes()))
	require.Zero(t, Restore(message[1:]))
}

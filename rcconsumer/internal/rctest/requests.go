package rctest

import (
	"slices"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// RecordedFetch is a Fetch request that a broker received.
type RecordedFetch struct {
	Req   kmsg.FetchRequest
	Node  int32
	At    time.Duration // time since the Env was created
	Bytes int           // record bytes in the stubbed response
}

// PartitionFetch is one partition of a Fetch request.
type PartitionFetch struct {
	Partition int32
	Offset    int64
	Epoch     int32
	Node      int32
	Version   int16
	MaxWait   int32 // WaitOf, in milliseconds
	Isolation int8
	Nth       int  // number of earlier fetches of this partition
	Alone     bool // whether the request has no other partition
	Rack      string
	At        time.Duration // time since the Env was created
}

// FetchCount returns the number of Fetch requests received so far.
func (env *Env) FetchCount() int {
	env.mu.Lock()
	defer env.mu.Unlock()
	return len(env.Fetches)
}

// FetchesSince returns the Fetch requests after the first n.
func (env *Env) FetchesSince(n int) []*RecordedFetch {
	env.Lock()
	defer env.Unlock()
	return slices.Clone(env.Fetches[n:])
}

// FetchesDuring waits for d and returns the number of Fetch requests received in
// that time.
func (env *Env) FetchesDuring(d time.Duration) int {
	before := env.FetchCount()
	time.Sleep(d)
	return env.FetchCount() - before
}

// FetchesOf returns the fetches of a stub partition so far.
func (env *Env) FetchesOf(stub *StubPartition) []PartitionFetch {
	env.mu.Lock()
	defer env.mu.Unlock()
	return slices.Clone(stub.fetches)
}

// FetchesAt returns the fetches of a stub partition that one broker received.
func (env *Env) FetchesAt(stub *StubPartition, node int32) []PartitionFetch {
	return slices.DeleteFunc(env.FetchesOf(stub), func(pf PartitionFetch) bool { return pf.Node != node })
}

// FetchInFlight reports whether a stubbed Fetch is awaiting its response.
func (env *Env) FetchInFlight() bool {
	synctest.Wait()
	env.Lock()
	defer env.Unlock()
	return env.inFlight > 0
}

// PartitionLimits returns the limits of partition 0 in the requests after the first n.
func (env *Env) PartitionLimits(n int) (limits []int32) {
	for _, f := range env.FetchesSince(n) {
		for _, t := range f.Req.Topics {
			for _, p := range t.Partitions {
				if p.Partition == 0 {
					limits = append(limits, p.PartitionMaxBytes)
				}
			}
		}
	}
	return limits
}

// ForgetFetches discards the record of Fetch requests.
func (env *Env) ForgetFetches() {
	env.mu.Lock()
	defer env.mu.Unlock()
	env.Fetches = nil
	for _, stub := range env.Stubs {
		stub.fetches = nil
	}
}

// ListOffsetsCount returns the number of ListOffsets requests received so far.
func (env *Env) ListOffsetsCount() (n int) {
	env.Locked(func() { n = len(env.ListOffsets) })
	return n
}

// PartitionsIn returns the number of partitions in req.
func PartitionsIn(req *kmsg.FetchRequest) (n int) {
	for _, t := range req.Topics {
		n += len(t.Partitions)
	}
	return n
}

// RecordBytes returns the size of the record batches in resp.
func RecordBytes(resp *kmsg.FetchResponse) (n int) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			n += len(p.RecordBatches)
		}
	}
	return n
}

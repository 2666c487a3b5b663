package rcconsumer_test

import (
	"slices"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// recordedFetch is a Fetch request that a broker received.
type recordedFetch struct {
	req   kmsg.FetchRequest
	node  int32
	at    time.Duration // time since the testEnv was created
	bytes int           // record bytes in the stubbed response
}

// partitionFetch is one partition of a Fetch request.
type partitionFetch struct {
	partition int32
	offset    int64
	epoch     int32
	node      int32
	version   int16
	maxWait   int32 // milliseconds
	isolation int8
	nth       int  // number of earlier fetches of this partition
	alone     bool // whether the request has no other partition
	rack      string
	at        time.Duration // time since the testEnv was created
}

// fetchCount returns the number of Fetch requests received so far.
func (env *testEnv) fetchCount() int {
	env.mu.Lock()
	defer env.mu.Unlock()
	return len(env.fetches)
}

// fetchesSince returns the Fetch requests after the first n.
func (env *testEnv) fetchesSince(n int) []*recordedFetch {
	env.Lock()
	defer env.Unlock()
	return slices.Clone(env.fetches[n:])
}

// fetchesDuring waits for d and returns the number of Fetch requests received in
// that time.
func (env *testEnv) fetchesDuring(d time.Duration) int {
	before := env.fetchCount()
	time.Sleep(d)
	return env.fetchCount() - before
}

// fetchesOf returns the fetches of a stub partition so far.
func (env *testEnv) fetchesOf(stub *stubPartition) []partitionFetch {
	env.mu.Lock()
	defer env.mu.Unlock()
	return slices.Clone(stub.fetches)
}

// fetchesAt returns the fetches of a stub partition that one broker received.
func (env *testEnv) fetchesAt(stub *stubPartition, node int32) []partitionFetch {
	return slices.DeleteFunc(env.fetchesOf(stub), func(pf partitionFetch) bool { return pf.node != node })
}

// fetchInFlight reports whether a stubbed Fetch is awaiting its response.
func (env *testEnv) fetchInFlight() bool {
	synctest.Wait()
	env.Lock()
	defer env.Unlock()
	return env.inFlight > 0
}

// partitionLimits returns the limits of partition 0 in the requests after the first n.
func (env *testEnv) partitionLimits(n int) (limits []int32) {
	for _, f := range env.fetchesSince(n) {
		for _, t := range f.req.Topics {
			for _, p := range t.Partitions {
				if p.Partition == 0 {
					limits = append(limits, p.PartitionMaxBytes)
				}
			}
		}
	}
	return limits
}

// forgetFetches discards the record of Fetch requests.
func (env *testEnv) forgetFetches() {
	env.mu.Lock()
	defer env.mu.Unlock()
	env.fetches = nil
	for _, stub := range env.stubs {
		stub.fetches = nil
	}
}

// listOffsetsCount returns the number of ListOffsets requests received so far.
func (env *testEnv) listOffsetsCount() (n int) {
	env.locked(func() { n = len(env.listOffsets) })
	return n
}

// partitionsIn returns the number of partitions in req.
func partitionsIn(req *kmsg.FetchRequest) (n int) {
	for _, t := range req.Topics {
		n += len(t.Partitions)
	}
	return n
}

func recordBytes(resp *kmsg.FetchResponse) (n int) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			n += len(p.RecordBatches)
		}
	}
	return n
}

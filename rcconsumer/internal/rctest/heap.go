package rctest

import (
	"runtime"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/testnet"
)

// HeapMeter measures the live heap that a client adds to an Env.
type HeapMeter struct {
	env  *Env
	Link *testnet.Link
	Base int64
}

// StubAll stubs each partition with a log, and returns a HeapMeter that excludes
// the logs.
func StubAll(env *Env, partitions int32, log func(partition int32) batchtest.Log) *HeapMeter {
	for p := range partitions {
		env.Stub(p, log(p)...)
	}
	meter := &HeapMeter{env: env, Link: env.NewLink()}
	meter.Base = meter.Live()
	return meter
}

// Opts returns the options of a client that the meter can disconnect.
func (meter *HeapMeter) Opts(more ...kgo.Opt) []kgo.Opt {
	return append(more, kgo.ConsumeTopics(Topic), meter.Link.Option())
}

// Live lets the client fill its buffer and returns the live bytes. It
// disconnects while measuring, because kfake keeps a write buffer per connection.
func (meter *HeapMeter) Live() int64 {
	meter.env.Sleep(10 * time.Second)
	meter.Link.Disconnect()
	defer meter.Link.Restore()
	meter.env.Sleep(time.Second)
	meter.env.UpdateOffsets(func() { // the brokers' copies of requests grow with the partitions
		meter.env.Fetches = nil
		meter.env.ListOffsets = nil
	})
	meter.env.EncodeLogs() // Base includes the encodings, which an Update may have dropped
	live, _ := HeapNow()
	return live - meter.Base
}

// HeapNow returns the live bytes, and the bytes that have been allocated so far.
func HeapNow() (live, allocated int64) {
	runtime.GC()
	runtime.GC() // empties the sync.Pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc), int64(m.TotalAlloc)
}

package apitest

import (
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kgotest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// allKindsPool implements every pool interface of kgo and counts the calls.
type allKindsPool struct{ bytes, records, kRecords poolCalls }

type poolCalls struct{ gets, puts atomic.Int64 }

func (c *poolCalls) load() [2]int64 { return [2]int64{c.gets.Load(), c.puts.Load()} }

func (p *allKindsPool) GetDecompressBytes([]byte, kgo.CompressionCodecType) []byte {
	p.bytes.gets.Add(1)
	return make([]byte, 1024)
}

func (p *allKindsPool) GetRecords(n int) []kgo.Record {
	p.records.gets.Add(1)
	return make([]kgo.Record, n)
}

func (p *allKindsPool) GetKRecords(n int) []kmsg.Record {
	p.kRecords.gets.Add(1)
	return make([]kmsg.Record, n)
}

func (p *allKindsPool) PutDecompressBytes([]byte) { p.bytes.puts.Add(1) }
func (p *allKindsPool) PutRecords([]kgo.Record)   { p.records.puts.Add(1) }
func (p *allKindsPool) PutKRecords([]kmsg.Record) { p.kRecords.puts.Add(1) }

func TestPoolCallsMatchKgo(t *testing.T) {
	const batches = 50
	// zstd is tested in internal/pass: kgo closes its decoder in a finalizer,
	// which is fatal for a decoder created inside a synctest bubble.
	codecs := []batchtest.Codec{batchtest.Gzip, batchtest.Snappy, batchtest.Xerial, batchtest.LZ4Bare}
	var log batchtest.Log
	for i := range int64(batches) {
		log = append(log, batchtest.Data(2*i, 2*i+1).Codec(codecs[int(i)%len(codecs)]))
	}
	for name, decompressor := range map[string]func(kgo.Pool) kgo.Decompressor{
		"unset":   func(kgo.Pool) kgo.Decompressor { return nil },
		"default": func(p kgo.Pool) kgo.Decompressor { return kgo.DefaultDecompressor(p) },
		"custom":  func(p kgo.Pool) kgo.Decompressor { return struct{ kgo.Decompressor }{kgo.DefaultDecompressor(p)} },
	} {
		for client, open := range map[string]func(*rctest.Env, ...kgo.Opt) rctest.Poller{
			"kgo":        func(env *rctest.Env, opts ...kgo.Opt) rctest.Poller { return env.KgoClient(opts...) },
			"rcconsumer": func(env *rctest.Env, opts ...kgo.Opt) rctest.Poller { return env.Consumer(opts...) },
		} {
			t.Run(name+"/"+client, func(t *testing.T) {
				kgotest.SkipControl(t, client)
				rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
					env.Stub(0, log...)
					p := new(allKindsPool)
					c := open(env, rctest.StartAt(0), kgo.WithPools(p), kgo.WithDecompressor(decompressor(p)))
					for next := int64(0); next < 2*batches; {
						fs := rctest.Poll(c, rctest.Timeout)
						require.NoError(t, fs.Err())
						for _, r := range fs.Records() {
							require.Equal(t, batchtest.Value(next), r.Value)
							r.Recycle()
							next++
						}
					}
					require.Equal(t, [2]int64{batches, batches}, p.bytes.load())
					require.Equal(t, [2]int64{batches, batches}, p.records.load())
					require.Zero(t, p.kRecords.load(), "deprecated and unused in kgo")
				})
			})
		}
	}
}

type recordPool struct{ out atomic.Int32 }

func (p *recordPool) GetRecords(n int) []kgo.Record { p.out.Add(1); return make([]kgo.Record, n) }

func (p *recordPool) PutRecords([]kgo.Record) { p.out.Add(-1) }

func TestDiscardedRecordsReturnToTheirPool(t *testing.T) {
	for name, hooks := range map[string][]kgo.Hook{"no hook": nil, "record hooks": {new(rctest.CountingHook)}} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 1, func(t *testing.T, env *rctest.Env) {
				env.Stub(0, batchtest.Data(0, 9))
				var pool recordPool
				c := env.Consumer(rctest.StartAt(0), kgo.WithPools(&pool), kgo.WithHooks(hooks...))
				c.PollRecords(t.Context(), 3).EachRecord((*kgo.Record).Recycle)
				require.EqualValues(t, 1, pool.out.Load())
				rctest.Seek(c, 10)
				require.Zero(t, pool.out.Load())
			})
		})
	}
}

package fetchtest

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// fetchQuota models Kafka's consumer_byte_rate for all clients. TestRealReadAheadUnderAQuota
// checks the same on a broker. It is guarded by the lock of the Env.
type fetchQuota struct {
	rate      float64 // bytes per second
	samples   []quotaSample
	throttles []time.Time
}

// quotaSample holds the bytes of one second.
type quotaSample struct {
	start time.Time
	bytes int
}

func limitFetchRate(env *rctest.Env, rate float64) *fetchQuota {
	q := &fetchQuota{rate: rate}
	env.Update(func() {
		fill := env.EditFetch
		env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			fill(req, resp)
			q.apply(resp, time.Now())
		}
	})
	return q
}

// apply withholds a response that would exceed the quota. Its bytes then do not count.
func (q *fetchQuota) apply(resp *kmsg.FetchResponse, now time.Time) {
	bytes := rctest.RecordBytes(resp)
	if bytes == 0 {
		return
	}
	for len(q.samples) > 0 && now.Sub(q.samples[0].start) >= 11*time.Second {
		q.samples = q.samples[1:]
	}
	if len(q.samples) == 0 || now.Sub(q.samples[len(q.samples)-1].start) >= time.Second {
		q.samples = append(q.samples, quotaSample{start: now})
	}
	total := bytes
	for _, s := range q.samples {
		total += s.bytes
	}
	window := 10*time.Second + now.Sub(q.samples[0].start)%time.Second
	if excess := float64(total)/q.rate - window.Seconds(); excess > 0 {
		resp.Topics = nil
		resp.ThrottleMillis = int32(max(1, 1000*excess))
		q.throttles = append(q.throttles, now)
		return
	}
	q.samples[len(q.samples)-1].bytes += bytes
}

func TestReadAheadStaysBelowAQuotaAfterTheFirstThrottle(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	const recordBytes, ordinaryRate = 1024, 1.4 * rctest.Megabyte
	for name, test := range map[string]struct {
		quota, minRate float64
	}{
		"little above one connection": {2.2 * rctest.Megabyte, 0.9 * ordinaryRate},
		"room for several":            {6 * rctest.Megabyte, 2 * ordinaryRate},
	} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				rctest.NewBulkBroker(env, recordBytes)
				quota := limitFetchRate(env, test.quota)
				throttles := func() (n int) {
					env.Locked(func() { n = len(quota.throttles) })
					return n
				}
				var log aheadLog
				process := rctest.SeparateProcess()
				b, c := rctest.NewBacklog(env, rctest.TCP(100*time.Millisecond), process, kgo.WithLogger(&log))
				readFor := func(d time.Duration) (rate float64, longest time.Duration) {
					began, before := time.Now(), b.Total
					for time.Since(began) < d {
						_, waited := b.ReadTo(b.Total + 1)
						longest = max(longest, waited)
					}
					return float64((b.Total-before)*recordBytes) / time.Since(began).Seconds(), longest
				}
				for throttles() == 0 {
					b.ReadTo(b.Total + 1)
				}
				_, longest := readFor(12 * time.Second)
				require.Less(t, longest, 2500*time.Millisecond, "while the burst is in the quota's window")

				first := throttles()
				readFor(5 * time.Second)
				rate, longest := readFor(35 * time.Second)
				require.Greater(t, rate, test.minRate)
				require.Less(t, longest, 1500*time.Millisecond, "a range takes 1.3 s")
				require.Len(t, log.Lines(), 1)
				require.Contains(t, log.Lines()[0], "quota")

				c.Close()
				b, _ = rctest.NewBacklog(env, rctest.TCP(100*time.Millisecond), process)
				readFor(15 * time.Second)
				require.Equal(t, first, throttles(), "the process remembers")
			})
		})
	}
}

func TestConsumersUnderAQuotaAreNoSlowerThanWithoutReadAhead(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	t.Parallel()
	const recordBytes, ordinaryRate = 1024, 1.2 * rctest.Megabyte
	for name, delay := range map[string]time.Duration{"together": 0, "the others start later": 40 * time.Second} {
		t.Run(name, func(t *testing.T) {
			rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
				rctest.NewBulkBroker(env, recordBytes)
				limitFetchRate(env, 6*rctest.Megabyte)
				process := rctest.SeparateProcess()
				all := make([]drain, 4)
				for i := range all {
					b, _ := rctest.NewBacklog(env, rctest.TCP(100*time.Millisecond), process)
					all[i].start(t, b.DirectClient)
					if i == 0 {
						env.Sleep(delay)
					}
				}
				env.Sleep(25 * time.Second)
				var before []int64
				for i := range all {
					before = append(before, all[i].records.Load())
				}
				const seconds = 20
				env.Sleep(seconds * time.Second)
				for i := range all {
					require.Greater(t, float64(all[i].records.Load()-before[i])*recordBytes/seconds, 0.9*ordinaryRate)
				}
			})
		})
	}
}

func TestSingleThrottleCostsLittle(t *testing.T) {
	rctest.SkipLargeBacklog(t)
	rctest.WithEnv(t, 1, 2, func(t *testing.T, env *rctest.Env) {
		rctest.NewBulkBroker(env, 1024)
		b, _ := rctest.NewBacklog(env, rctest.TCP(100*time.Millisecond))
		b.ReadTo(10_000)
		env.Update(func() {
			fill := env.EditFetch
			env.EditFetch = func(_ *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
				resp.Topics = nil
				resp.ThrottleMillis = 1
				env.EditFetch = fill
			}
		})
		took, _ := b.ReadTo(b.Total + 20_000)
		require.Less(t, took, 17*time.Second, "as with one connection")
		b.ReadTo(b.Total + 50_000)
		took, _ = b.ReadTo(b.Total + 20_000)
		require.Less(t, took, 4*time.Second)
	})
}

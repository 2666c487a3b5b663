package job

import (
	"encoding/binary"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
)

// Meter is the record handler of the Go clients. Only CountFetch and Traffic are safe for
// concurrent use.
type Meter struct {
	Traffic Traffic

	job         Job
	tails       bool
	wait        time.Duration // of the handler
	fetches     atomic.Int64
	start       time.Time
	startCPU    time.Duration
	startMemory usage.Memory
	latencies   []time.Duration
	report      Report
}

func startMeter(j Job) *Meter {
	m := &Meter{job: j, tails: j.Mode == Tail, wait: map[Mode]time.Duration{Handler: HandlerWait, Slow: SlowWait}[j.Mode]}
	m.restart()
	return m
}

func (m *Meter) restart() {
	m.startMemory = usage.ReadMemory()
	m.start = time.Now()
	m.startCPU = usage.CPU()
	m.fetches.Store(0)
}

// CountFetch counts a Fetch request.
func (m *Meter) CountFetch() { m.fetches.Add(1) }

// Add handles a record. The job's last record stops the clocks, and later ones are ignored.
func (m *Meter) Add(partition int32, offset int64, value []byte, c checksum.Content) {
	if m.Done() {
		return
	}
	m.report.Add(partition, offset, c)
	if m.tails {
		m.tail(value)
	} else if m.wait > 0 && m.report.Records%HandlerRecords == 0 {
		time.Sleep(m.wait)
	}
	if m.report.Records == m.job.Records {
		m.stop()
	}
}

// Done reports whether all records have arrived.
func (m *Meter) Done() bool { return m.report.Records >= m.job.Records }

func (m *Meter) tail(value []byte) {
	switch live := m.report.Records - int64(m.job.Partitions); {
	case live == 0:
		fmt.Println(Ready)
	case live == Settling:
		m.restart()
	case live > Settling:
		sent := time.Unix(0, int64(binary.LittleEndian.Uint64(value[SentAt:])))
		m.latencies = append(m.latencies, time.Since(sent))
	}
}

func (m *Meter) stop() {
	m.report.CPU = usage.CPU() - m.startCPU
	m.report.Wall = time.Since(m.start)
	m.report.Memory = usage.ReadMemory().Since(m.startMemory)
	m.report.Fetches = m.fetches.Load()
	m.report.Received = m.Traffic.Received()
	m.report.Connections = m.Traffic.PeakConnections()
	m.report.PeakKiB = usage.PeakKiB(os.Getpid())
	m.report.Median = stats.Percentile(m.latencies, 50)
	m.report.P99 = stats.Percentile(m.latencies, 99)
}

package job

import (
	"encoding/binary"
	"fmt"
	"os"
	"time"

	"example.com/readcommitted/bench/internal/checksum"
	"example.com/readcommitted/bench/internal/stats"
	"example.com/readcommitted/bench/internal/usage"
)

// Meter is the record handler of the Go clients. It is not safe for concurrent use.
type Meter struct {
	job          Job
	tails, waits bool
	start        time.Time
	startCPU     time.Duration
	latencies    []time.Duration
	report       Report
}

func startMeter(j Job) *Meter {
	return &Meter{job: j, tails: j.Mode == Tail, waits: j.Mode == Handler, start: time.Now(), startCPU: usage.CPU()}
}

// Add handles a record. The job's last record stops the clocks.
func (m *Meter) Add(partition int32, offset int64, value []byte, c checksum.Content) {
	m.report.Add(partition, offset, c)
	if m.tails {
		m.tail(value)
	} else if m.waits && m.report.Records%HandlerRecords == 0 {
		time.Sleep(HandlerWait)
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
	case live > 0:
		sent := time.Unix(0, int64(binary.LittleEndian.Uint64(value[SentAt:])))
		m.latencies = append(m.latencies, time.Since(sent))
	}
}

func (m *Meter) stop() {
	m.report.CPU, m.report.Wall = usage.CPU()-m.startCPU, time.Since(m.start)
	m.report.PeakKiB = usage.PeakKiB(os.Getpid())
	m.report.Median, m.report.P99 = stats.Percentile(m.latencies, 50), stats.Percentile(m.latencies, 99)
}

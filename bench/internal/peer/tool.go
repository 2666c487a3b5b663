package peer

import (
	"fmt"
	"time"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/usage"
)

// sampleLines is the number of lines between readings of a tool's peak memory, which
// is gone once the tool has exited.
const sampleLines = 10_000

func rccArgs(j job.Job) []string {
	return []string{j.Topic, "-q", "-b", j.Brokers, "-n", fmt.Sprint(j.Records)}
}

func kcatArgs(j job.Job) []string {
	return []string{"-t", j.Topic, "-q", "-b", j.Brokers, "-o", "0", "-c", fmt.Sprint(j.Records)}
}

// observe measures a command-line tool from outside: the CPU time of the whole
// process, and the time until its output ends.
func (p *process) observe() (report job.Report, err error) {
	start := time.Now()
	for p.lines.Scan() {
		if report.Records%sampleLines == 0 {
			report.PeakKiB = max(report.PeakKiB, usage.PeakKiB(p.cmd.Process.Pid))
		}
		report.AddLine(p.lines.Bytes())
	}
	report.Wall = time.Since(start)
	if err := p.lines.Err(); err != nil {
		return report, err
	}
	if err := p.cmd.Wait(); err != nil {
		return report, err
	}
	report.CPU = p.cmd.ProcessState.UserTime() + p.cmd.ProcessState.SystemTime()
	return report, nil
}

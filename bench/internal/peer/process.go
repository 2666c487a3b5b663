package peer

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os/exec"
	"strings"

	"example.com/readcommitted/bench/internal/job"
	"example.com/readcommitted/bench/internal/link"
)

// process is a running client.
type process struct {
	cmd    *exec.Cmd
	stdin  io.Writer
	lines  *bufio.Scanner
	stderr bytes.Buffer
}

func start(command []string, in *link.Namespace) (*process, error) {
	p := &process{cmd: exec.Command(command[0], command[1:]...)}
	p.cmd.Stderr = &p.stderr
	stdout, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	p.lines = bufio.NewScanner(stdout)
	p.lines.Buffer(make([]byte, 1<<20), 1<<20)
	if p.stdin, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	return p, in.Do(p.cmd.Start)
}

func (p *process) kill() { _ = p.cmd.Process.Kill() } // fails only if the process has exited

// exchange sends the job and waits for the report.
func (p *process) exchange(ctx context.Context, r Run) (report job.Report, err error) {
	if _, err := io.WriteString(p.stdin, r.Job.Line()); err != nil {
		return report, err
	}
	for p.lines.Scan() {
		switch line := p.lines.Text(); {
		case line == job.Ready:
			if err := r.Send(ctx); err != nil {
				return report, err
			}
		case strings.HasPrefix(line, "{"): // the JVM also logs to standard output
			err := json.Unmarshal([]byte(line), &report)
			return report, err
		}
	}
	return report, errors.New("exited without a report")
}

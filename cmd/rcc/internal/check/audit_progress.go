package check

import (
	"context"
	"sync"
	"time"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance/audit"
	"example.com/readcommitted/internal/contexts"
)

const (
	// An audit may take seconds or hours, so the time between progress lines doubles.
	minProgressInterval, maxProgressInterval = 5 * time.Second, 5 * time.Minute
	// A dead broker stalls each of its partitions, so only the first stalls are logged.
	maxStallLines = 10
)

// auditProgress shows an audit's progress and stalls on stderr.
type auditProgress struct {
	app   *cli.App
	total int64

	mu     sync.Mutex
	bar    *cli.ProgressBar
	done   int64
	stalls int
}

// start shows a bar. If there can be none and orLines is set, it logs lines instead.
func (p *auditProgress) start(ctx context.Context, orLines bool) (stop func()) {
	p.bar = p.app.NewProgressBar(p.total, "offsets")
	if p.bar != nil || !orLines || p.total == 0 {
		return p.bar.Close
	}
	ctx, cancel := context.WithCancel(ctx)
	var logging sync.WaitGroup
	logging.Go(func() {
		for interval := minProgressInterval; contexts.Sleep(ctx, interval); interval = min(2*interval, maxProgressInterval) {
			p.log()
		}
	})
	return func() {
		cancel()
		logging.Wait()
	}
}

func (p *auditProgress) log() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.app.Infof("progress: %d%% of %s", 100*p.done/p.total, cli.Plural(p.total, "offset"))
}

func (p *auditProgress) add(offsets int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.done += offsets
	p.bar.Set(p.done)
}

func (p *auditProgress) stall(w audit.Window, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bar.Close()
	p.stalls++
	if p.stalls <= maxStallLines {
		p.app.Infof("%s/%d: retrying: %v", w.Topic, w.Partition, err)
	} else if p.stalls == maxStallLines+1 {
		p.app.Infof("further retries are not logged; the report has the partitions that fail")
	}
	p.app.WarnUnreachable()
}

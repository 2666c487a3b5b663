package rcworker

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker/internal/detach"
	"example.com/readcommitted/rcworker/internal/tracker"
)

// snapshot keeps the records of a call as they were before it. A handler may pass them to kgo's Produce, which
// rewrites all fields but the key, the value and the headers. A commit needs only what the tracker has kept, but a
// retry, OnFailure and a dead letter need the record.
//
// Each handler's goroutine reuses one snapshot, so a call that succeeds allocates nothing for it.
type snapshot struct {
	records []kgo.Record // one for each entry of the jobs' Records, in order
}

func (s *snapshot) take(jobs []*tracker.Job) {
	for _, j := range jobs {
		for _, r := range j.Records {
			if r == nil { // given up
				s.records = append(s.records, kgo.Record{})
			} else {
				s.records = append(s.records, *r)
			}
		}
	}
}

// release keeps the storage, but no Fetch response reachable.
func (s *snapshot) release() {
	clear(s.records)
	s.records = s.records[:0]
}

// restoreRecords gives running jobs new records in place of those that the application has had.
func (w *Worker) restoreRecords(jobs []*tracker.Job, before *snapshot) {
	if w.replay != nil { // the application has had copies, and the letters' contexts say which are settled
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	saved := before.records
	for _, j := range jobs {
		for i, r := range j.Records {
			if r != nil {
				j.Records[i] = detach.Restore(&saved[i], r)
			}
		}
		saved = saved[len(j.Records):]
	}
}

package clientcheck

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/clientcase"
)

const (
	// waitsAtEnd is the number of empty responses after which a client counts as waiting.
	waitsAtEnd = 3
	// loopingFetches is the number of Fetches without progress after which it counts as looping.
	loopingFetches = 50
	// maxFetchOffsets is the number of fetch offsets that a report shows for a partition.
	maxFetchOffsets = 12
	// maxTopicName is the longest legal topic name.
	maxTopicName = 249
	noCommit     = -1
)

// activity is a broker's record of a program's requests. Its size is bounded.
type activity struct {
	held bool // the log has a second phase, which is not yet released

	requestAt time.Time // of the latest request; zero if there was none
	// progressAt is the latest of the first Fetch, a higher fetch offset, the first few empty
	// responses there, and the release. It is zero before the first Fetch.
	progressAt   time.Time
	otherTopic   string // a topic that the program looked for, and that does not exist
	grouped      bool   // it has looked for a group coordinator
	fetchVersion int16
	uncommitted  bool // a Fetch had the isolation level read_uncommitted
	partitions   []partitionActivity
	omission     *omission // the first, or nil; never modified
}

// omission is a response whose list lacked an aborted transaction.
type omission struct {
	fetchOffset int64
	response    clientcase.Response
}

type partitionActivity struct {
	offsets        []int64 // the latest fetch offsets without immediate repeats; empty if never fetched
	omitted        bool    // there were earlier ones
	first, highest int64
	repeats        int       // Fetches below the end since highest rose
	waits          int       // Fetches at the end since then, or since the release
	waitingSince   time.Time // of the first of those

	// The base offsets of the highest batch that was served, and of the lowest that was served again:
	served, servedTwice int64

	commit     int64 // the latest, or noCommit
	heldCommit int64 // the highest before the release, or noCommit
}

func newActivity(recording *clientcase.Recording) activity {
	a := activity{held: len(recording.Partitions[0].Phases) > 1}
	for range recording.Partitions {
		a.partitions = append(a.partitions, partitionActivity{served: -1, servedTwice: math.MaxInt64, commit: noCommit, heldCommit: noCommit})
	}
	return a
}

func (a *activity) clone() activity {
	c := *a
	c.partitions = slices.Clone(a.partitions)
	for i := range c.partitions {
		c.partitions[i].offsets = slices.Clone(c.partitions[i].offsets)
	}
	return c
}

func (a *activity) request(request kmsg.Request, now time.Time) {
	a.requestAt = now
	switch req := request.(type) {
	case *kmsg.MetadataRequest:
		for _, t := range req.Topics {
			if t.Topic != nil && *t.Topic != topic && len(*t.Topic) <= maxTopicName {
				a.otherTopic = *t.Topic
			}
		}
	case *kmsg.FindCoordinatorRequest:
		a.grouped = true
	case *kmsg.OffsetCommitRequest:
		for _, t := range req.Topics {
			for _, p := range t.Partitions {
				a.commit(t.Topic, p.Partition, p.Offset)
			}
		}
	}
}

// commit records a commit in any group. name is empty in a request with topic IDs.
func (a *activity) commit(name string, partition int32, offset int64) {
	if name != topic && name != "" || partition < 0 || int(partition) >= len(a.partitions) {
		return
	}
	p := &a.partitions[partition]
	p.commit = offset
	if a.held {
		p.heldCommit = max(p.heldCommit, offset)
	}
}

func (a *activity) fetch(req *kmsg.FetchRequest, want *kmsg.FetchRequestTopicPartition, atEnd bool, now time.Time) {
	a.fetchVersion = req.Version
	a.uncommitted = a.uncommitted || req.IsolationLevel == 0
	if a.partitions[want.Partition].fetch(want.FetchOffset, atEnd, now) {
		a.progressAt = now
	}
}

// fetch records a Fetch. Only the highest offset is progress, because a client can loop over several.
func (p *partitionActivity) fetch(offset int64, atEnd bool, now time.Time) (progress bool) {
	if !p.fetched() {
		p.first = offset
	}
	if !p.fetched() || offset > p.highest {
		progress = true
		p.highest = offset
		p.repeats = 0
		p.waits = 0
	}
	if !p.fetched() || offset != p.offsets[len(p.offsets)-1] {
		p.offsets = append(p.offsets, offset)
	}
	if len(p.offsets) > maxFetchOffsets {
		p.offsets = p.offsets[1:]
		p.omitted = true
	}
	if !atEnd {
		p.repeats++
		return progress
	}
	if p.waits == 0 {
		p.waitingSince = now
	}
	p.waits++
	return progress || p.waits <= waitsAtEnd
}

// serve records the base offsets of the batches in a response.
func (p *partitionActivity) serve(batches []int64) {
	if batches[0] <= p.served {
		p.servedTwice = min(p.servedTwice, batches[0])
	}
	p.served = max(p.served, batches[len(batches)-1])
}

// servedAgain reports whether an offset may have been in more than one response.
func (p *partitionActivity) servedAgain(offset int64) bool { return offset >= p.servedTwice }

func (a *activity) omit(fetchOffset int64, response clientcase.Response) {
	if a.omission == nil {
		a.omission = &omission{fetchOffset, response}
	}
}

func (a *activity) release(now time.Time) {
	a.held = false
	a.progressAt = now
	for i := range a.partitions {
		a.partitions[i].waits = 0
	}
}

func (p *partitionActivity) fetched() bool { return len(p.offsets) > 0 }

// fetchOffsetOf returns the highest known fetch offset that is not above an offset, or -1.
func (p *partitionActivity) fetchOffsetOf(offset int64) int64 {
	found := int64(-1)
	for _, o := range p.offsets {
		if o <= offset {
			found = max(found, o)
		}
	}
	return found
}

// started reports whether the program has fetched.
func (a *activity) started() bool { return !a.progressAt.IsZero() }

// waiting reports whether the program waits at the end of each partition that it fetches.
func (a *activity) waiting() bool {
	return a.started() && !slices.ContainsFunc(a.partitions, func(p partitionActivity) bool { return p.fetched() && p.waits < waitsAtEnd })
}

// looping reports whether the program keeps fetching records that it already has.
func (a *activity) looping() bool {
	return slices.ContainsFunc(a.partitions, func(p partitionActivity) bool { return p.repeats >= loopingFetches })
}

// describe returns a line for each partition that was fetched.
func (a *activity) describe() (lines []string) {
	isolation := "read_committed"
	if a.uncommitted {
		isolation = "read_uncommitted"
	}
	for i, p := range a.partitions {
		if !p.fetched() {
			continue
		}
		line := fmt.Sprintf("Fetch v%d at %s, partition %d, offsets", a.fetchVersion, isolation, i)
		if p.omitted {
			line += " ..."
		}
		for _, offset := range p.offsets {
			line += fmt.Sprint(" ", offset)
		}
		if p.repeats >= loopingFetches {
			line += ", again and again"
		}
		if p.commit != noCommit {
			line += fmt.Sprint("; last commit ", p.commit)
		}
		lines = append(lines, line)
	}
	return lines
}

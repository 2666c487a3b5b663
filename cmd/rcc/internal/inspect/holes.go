package inspect

import (
	"context"
	"fmt"
	"sync"

	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/segment"
)

// cleanupPolicy is what a topic's config says about compaction.
type cleanupPolicy struct{ known, compact bool }

// lazyPolicy requests the policy when the first hole needs it.
func lazyPolicy(ctx context.Context, client *leader.Client, topic string) func() cleanupPolicy {
	return sync.OnceValue(func() cleanupPolicy {
		storage, known := client.DescribeStorage(ctx, topic)
		return cleanupPolicy{known, storage.Compacted}
	})
}

// holeCheck classifies fetched batches, and looks for the cause of the offsets between
// them. A broker skips a missing segment, or the batches before a wrong index entry,
// just as it skips compacted offsets.
type holeCheck struct {
	classifier *segment.Classifier
	visitor    segment.Visitor
	partition  string
	policy     func() cleanupPolicy

	next        int64            // the offset after the latest batch
	cleaned     bool             // a batch has lost records, which only the cleaner causes
	unexplained *segment.Problem // the first such hole

	fences        *fenceLedger
	assumedFences bool // it has passed a hole as fences
}

func (l *live) newHoleCheck(from int64, v segment.Visitor) *holeCheck {
	fences := newFenceLedger(from)
	fences.refuted = l.notFences[l.at]
	return &holeCheck{classifier: segment.NewClassifier(from, v), visitor: v, partition: l.at.String(), policy: l.policy, next: from, fences: fences}
}

func (h *holeCheck) add(b *segment.Batch) error {
	h.fences.add(b)
	if b.Compacted() { // the cleaner has passed any hole before it
		h.cleaned = true
	} else if err := h.reach(b.FirstOffset); err != nil {
		return err
	}
	h.next = b.LastOffset() + 1
	return h.classifier.Add(b)
}

func (h *holeCheck) finish(end int64) (segment.Summary, error) {
	h.fences.reach(end)
	if err := h.reach(end); err != nil {
		return segment.Summary{}, err
	}
	return h.classifier.Finish(end)
}

// reach makes the open transactions unknown at an unexplained hole, which may have
// held their markers.
func (h *holeCheck) reach(offset int64) error {
	if offset <= h.next {
		return nil
	}
	cause := "the topic is not compacted; unless it once was, they are lost or an index is wrong"
	switch policy := h.policy(); {
	case policy.compact, !policy.known && h.cleaned:
		return nil
	case !h.fences.refuted:
		h.assumedFences = true
		return nil
	case h.assumedFences:
		return errNotFences
	case !policy.known:
		cause = "the topic's cleanup.policy could not be read; that needs the DESCRIBE_CONFIGS ACL"
	}
	p := segment.Problem{
		File: h.partition, Position: -1, Doubt: segment.MissingData,
		Reason: fmt.Sprintf("the broker skips offsets %d to %d, but %s", h.next, offset-1, cause),
	}
	if h.unexplained == nil {
		h.unexplained = &p
	}
	if h.visitor.Problem != nil {
		h.visitor.Problem(p)
	}
	return h.classifier.Skip(offset)
}

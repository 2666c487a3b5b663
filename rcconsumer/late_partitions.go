package rcconsumer

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/progress"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// A start at the end is meant to skip the records from before a consumer or its group. A partition that is created
// later has none, and by the time it is found it has new ones. So such a late partition starts at its log start.
//
// Kafka stores the age of neither a partition nor a group. The consumer therefore remembers a topic's first count:
// the number of partitions that it first saw, which first_counts.go finds. The usual growth adds a partition and then
// a member, so commits pass that count on in their metadata. Without a count, no partition is late.

// firstCountKey precedes the count in the metadata of a commit. This is a stored format.
const firstCountKey = ";partitions="

// groupHasLatePartitions includes a start by time, because the next member may take a later time from its clock.
func (c *config) groupHasLatePartitions() bool { return c.start.IsMoving() || c.start.ByTime }

// lowerFirstCount sets the first count, unless a lower one is known.
func (t *groupTopic) lowerFirstCount(n int32) {
	if t.firstCount == nil || n < *t.firstCount {
		t.firstCount = &n
	}
}

func (t *groupTopic) isLate(partition int32) bool {
	return t.firstCount != nil && partition >= *t.firstCount
}

// forgetFirstCount precedes a new subscription, to which all existing partitions are old.
func (gt *groupTopics) forgetFirstCount(topic string) {
	if gt.get(topic).firstCount != nil {
		gt.update(topic, func(t *groupTopic) { t.firstCount = nil })
	}
}

// withFirstCount adds a topic's first count to the metadata of a commit, if that is only the member ID or a worker's
// description. The application's own metadata may have a format that allows no suffix.
func (g *group) withFirstCount(topic string, metadata *string, memberID string) *string {
	if !g.c.cfg.groupHasLatePartitions() || metadata == nil {
		return metadata
	}
	// A commit that only passes markers keeps the earlier description, which may have the count.
	bareDescription := progress.IsDescription(*metadata) && !strings.Contains(*metadata, firstCountKey)
	if *metadata != memberID && !bareDescription {
		return metadata
	}
	if n := g.get(topic).firstCount; n != nil {
		return new(fmt.Sprint(*metadata, firstCountKey, *n))
	}
	return metadata
}

// inheritFirstCount reads the metadata of a commit, which may be nil.
func (g *group) inheritFirstCount(topic string, metadata *string) {
	if metadata == nil {
		return
	}
	_, text, _ := strings.Cut(*metadata, firstCountKey)
	if n, err := strconv.ParseUint(text, 10, 31); err == nil {
		g.update(topic, func(t *groupTopic) { t.lowerFirstCount(int32(n)) })
	}
}

// inheritFirstCounts precedes the start of the assigned partitions, which have the given commits.
func (g *group) inheritFirstCounts(ctx context.Context, offsets map[string]map[int32]kgo.Offset) error {
	if !g.c.cfg.groupHasLatePartitions() {
		return nil
	}
	for k, commit := range g.fetchedCommits {
		g.inheritFirstCount(k.Topic, commit.metadata)
	}

	var undecided []string // topics with a partition that would start at the end
	names := make(map[topicid.ID]string)
	for topic, ps := range offsets {
		t := g.get(topic)
		for id, o := range ps {
			if o.EpochOffset().Offset < 0 && !t.isLate(id) {
				undecided = append(undecided, topic)
				names[t.id] = topic
				break
			}
		}
	}
	if len(undecided) == 0 {
		return nil
	}

	// The count may be only in the commits of other members' partitions.
	commits, err := g.fetchCommits(ctx, nil, names)
	if err != nil { // a guess could skip records; kgo rejoins
		return fmt.Errorf("reading the group's other commits: %w", err)
	}
	for k, commit := range commits {
		if slices.Contains(undecided, k.Topic) {
			g.inheritFirstCount(k.Topic, commit.Metadata)
		}
	}
	if g.c.cfg.adjust != nil {
		// That function may commit a start before the metadata goroutine has the count, which the next member then lacks.
		if resp, err := g.c.cl.RequestCachedMetadata(ctx, newMetadataRequest(undecided), g.c.cfg.metadataMaxAge); err == nil {
			g.c.meta.observeFirstCounts(ctx, resp, false)
		}
	}
	return nil
}

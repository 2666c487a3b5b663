package leader

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

const (
	// probesNeeded is the number of empty responses that confirm a compacted tail after
	// tiered storage was ruled out.
	probesNeeded = 2
	// checkInterval is the number of empty responses between checks that find no evidence.
	checkInterval = 8

	configCleanupPolicy = "cleanup.policy"
	configRemoteStorage = "remote.storage.enable"
)

var (
	errNoData       = errors.New("the broker returns no data below the end offset; tiered storage may be slow or throttled")
	errLost         = &cli.UndecidedError{Err: errors.New("the broker returns no data below the end offset, although the topic is neither compacted nor tiered")}
	errLeaderBehind = errors.New("the end offset moved back; the log may have been truncated")
)

// tailState is what empty responses have shown about the offsets after a cursor.
type tailState struct {
	empties int   // before the evidence
	cause   error // of the empty responses, as far as it is known
	local   bool  // the broker would have returned any remaining record
	probes  int   // empty responses after the evidence
}

// explainEmpty handles the cursors of a response without any records. Tiered storage
// sends such responses when it is slow or over quota, so they prove a compacted tail
// only together with other evidence. This is the rule of rcconsumer.
func (r *reader) explainEmpty(ctx context.Context, broker int32, empty []*Cursor, fetched map[key]*Fetched, began time.Time) {
	var unexplained, due []*Cursor
	for _, cur := range empty {
		f := fetched[key{cur.Topic, cur.Index}]
		end := f.HighWatermark
		if r.isolation == ReadCommitted {
			end = f.LastStableOffset
		}
		cur.skipped = true
		switch t := &cur.tail; {
		case end < cur.End:
			cur.fail(errLeaderBehind, time.Since(began))
		case t.local:
			t.probes++
			cur.CompactedTail = t.probes >= probesNeeded
		default:
			if unexplained = append(unexplained, cur); t.empties%checkInterval == 0 {
				due = append(due, cur)
			}
			t.empties++
		}
	}
	r.checkTails(ctx, broker, due)
	for _, cur := range unexplained {
		if !cur.tail.local {
			cur.fail(cur.tail.cause, time.Since(began))
		}
	}
}

// checkTails decides from the topic configs whether empty responses are due to
// compaction. If they may not be read, or a topic is both compacted and tiered, it
// compares the fetch offset with the local log start offset.
func (c *Client) checkTails(ctx context.Context, broker int32, cursors []*Cursor) {
	partitions := make([]*Partition, len(cursors))
	for i, cur := range cursors {
		partitions[i] = cur.Partition
	}
	storage := c.DescribeStorage(ctx, topicNames(partitions)...)
	var queries []*Partition
	byQuery := map[*Partition]*Cursor{}
	for _, cur := range cursors {
		s, known := storage[cur.Topic]
		cur.tail.local, cur.tail.cause = s.Compacted && !s.Tiered, errNoData
		if known && s == (Storage{}) {
			cur.tail.cause = errLost
		} else if !known || s.Compacted && s.Tiered {
			query := new(*cur.Partition) // a failure is no evidence, and no error of the partition
			queries, byQuery[query] = append(queries, query), cur
		}
	}
	if len(queries) > 0 {
		c.listOffsets(ctx, broker, queries, offsetQuery{timestamp: earliestLocal, set: func(query *Partition, start int64) {
			byQuery[query].tail.local = start <= byQuery[query].Next
		}})
	}
}

// Storage is the part of a topic's config that explains missing records.
type Storage struct{ Compacted, Tiered bool }

// DescribeStorage returns the storage of the topics whose configs could be read.
func (c *Client) DescribeStorage(ctx context.Context, topics ...string) map[string]Storage {
	if len(topics) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cli.RequestTimeout)
	defer cancel()
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, topic := range topics {
		req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic, ConfigNames: []string{configCleanupPolicy, configRemoteStorage},
		})
	}
	resp, err := req.RequestWith(ctx, c.Kgo)
	if err != nil {
		return nil
	}
	storage := map[string]Storage{}
	for _, r := range resp.Resources {
		values := map[string]string{}
		for _, config := range r.Configs {
			if config.Value != nil {
				values[config.Name] = *config.Value
			}
		}
		if policy, ok := values[configCleanupPolicy]; ok && r.ErrorCode == 0 {
			storage[r.ResourceName] = Storage{strings.Contains(policy, "compact"), strings.EqualFold(values[configRemoteStorage], "true")}
		}
	}
	return storage
}

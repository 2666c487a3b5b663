package rcconsumer

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/rcconsumer/internal/notify"
	"example.com/readcommitted/rcconsumer/internal/partition"
	"example.com/readcommitted/rcconsumer/internal/topicid"
)

// resetter runs offset resets, offset validations and tail checks. It sends each
// leader's requests in a separate goroutine, so that an unresponsive broker does
// not delay the others.
type resetter struct {
	c    *Consumer
	wake chan struct{} // capacity 1
}

func newResetter(c *Consumer) *resetter {
	return &resetter{c: c, wake: make(chan struct{}, 1)}
}

func (r *resetter) wakeup() {
	notify.Signal(r.wake)
}

func (r *resetter) run(ctx context.Context) {
	for ctx.Err() == nil {
		contexts.SleepUnless(ctx, r.startLookups(time.Now()), r.wake)
	}
}

// startLookups starts the lookups that are due, and returns the delay until more are.
func (r *resetter) startLookups(now time.Time) (next time.Duration) {
	next = time.Hour
	resets, validations, tailChecks := map[int32][]*partition.ResetJob{}, map[int32][]*partition.Validation{}, map[int32][]*partition.TailCheck{}
	for _, p := range r.c.allPartitions() {
		due := p.NextLookups(now, &r.c.listThrottles)
		addLookup(resets, due.Leader, due.Reset)
		addLookup(validations, due.Leader, due.Validation)
		addLookup(tailChecks, due.Leader, due.TailCheck)
		if due.Wait > 0 {
			next = min(next, due.Wait)
		}
	}
	sendLookups(r.c, resets, r.resolve)
	sendLookups(r.c, validations, r.validate)
	sendLookups(r.c, tailChecks, r.c.checkTails)
	return next
}

type lookup interface {
	partition.ResetJob | partition.Validation | partition.TailCheck
}

func addLookup[L lookup](byLeader map[int32][]*L, leader int32, l *L) {
	if l != nil {
		byLeader[leader] = append(byLeader[leader], l)
	}
}

func sendLookups[L lookup](c *Consumer, byLeader map[int32][]*L, send func(context.Context, int32, []*L)) {
	for leader, batch := range byLeader {
		c.spawn(func(ctx context.Context) { send(ctx, leader, batch) })
	}
}

// resolve sends one ListOffsets request per kind of query. A job is applied as
// soon as it is complete, so a slow search by timestamp delays no other job.
func (r *resetter) resolve(ctx context.Context, leader int32, jobs []*partition.ResetJob) {
	r.verifyTopics(ctx, leader, jobs)
	for q := range partition.NumQueryKinds {
		r.c.runResetQuery(ctx, leader, q, jobs)
		if ctx.Err() != nil {
			return
		}
		jobs = slices.DeleteFunc(jobs, func(j *partition.ResetJob) bool {
			done := !j.NeedsAfter(q)
			if done {
				j.Partition.ApplyReset(j)
			}
			return done
		})
		r.wakeup() // for failed and outdated jobs
	}
}

// verifyTopics fails the jobs whose offset is out of range because the topic was
// recreated, which a Fetch by name does not show. A reset within the new log could skip
// its first records. Only the leader knows which log it serves.
func (r *resetter) verifyTopics(ctx context.Context, leader int32, jobs []*partition.ResetJob) {
	var topics []string
	for _, j := range jobs {
		if j.UnverifiedID != topicid.None {
			topics = append(topics, j.Partition.Key().Topic)
		}
	}
	verdicts, err := r.c.verifyTopicIDsWith(topics, func(topics []string) (*kmsg.MetadataResponse, error) {
		defer r.c.meta.refreshWhileWaiting(time.Time{})()
		return newMetadataRequest(topics).RequestWith(ctx, r.c.cl.Broker(int(leader)))
	})
	for _, j := range jobs {
		switch verdict := verdicts[j.Partition.Key().Topic]; {
		case j.UnverifiedID == topicid.None:
		case err != nil:
			j.SetResult(partition.QueryStart, partition.ListedOffset{Err: listError(j.Partition.Key(), err)})
		case verdict.err != nil:
			j.SetResult(partition.QueryStart, partition.ListedOffset{Err: listError(j.Partition.Key(), verdict.err)})
		case topicid.Differ(verdict.id, j.UnverifiedID):
			j.SetResult(partition.QueryStart, partition.ListedOffset{Err: j.Partition.Key().RecreatedError()})
		}
	}
}

// runResetQuery sends q for the jobs that need it and stores the results in them.
func (c *Consumer) runResetQuery(ctx context.Context, leader int32, q partition.QueryKind, jobs []*partition.ResetJob) {
	var queries []listQuery
	var failingSince time.Time
	for _, j := range jobs {
		if j.Needs(q) {
			queries = append(queries, listQuery{key: j.Partition.Key(), epoch: j.LeaderEpoch, timestamp: j.Timestamp(q)})
			failingSince = later(failingSince, j.FailingSince)
		}
	}
	if len(queries) == 0 {
		return
	}
	isolation := isolationCommitted
	if c.cfg.readUncommitted || q == partition.QueryHighWatermark {
		isolation = isolationUncommitted
	}
	defer c.listThrottles.Acquire(ctx, leader, true)()
	if q < partition.QueryNewest { // a search by timestamp may be slow on a healthy leader
		defer c.meta.refreshWhileWaiting(failingSince)()
	}
	results, err := c.listOffsets(ctx, leader, isolation, queries)
	for _, j := range jobs {
		switch {
		case !j.Needs(q):
		case err != nil:
			j.SetResult(q, partition.ListedOffset{Err: listError(j.Partition.Key(), err)})
		default:
			j.SetResult(q, results[j.Partition.Key()])
		}
	}
}

// minEpochVersion is the first OffsetForLeaderEpoch version that needs no
// cluster ACL. Like the Java client, the consumer skips validation with older
// brokers.
const minEpochVersion = 3

// validate validates the fetch offsets of one leader's partitions.
func (r *resetter) validate(ctx context.Context, leader int32, validations []*partition.Validation) {
	var failingSince time.Time
	for _, v := range validations {
		failingSince = later(failingSince, v.FailingSince)
	}
	stop := r.c.meta.refreshWhileWaiting(failingSince) // the leader may have moved or died
	r.c.requestEpochEnds(ctx, leader, validations)
	stop()
	if ctx.Err() != nil {
		return
	}
	for _, v := range validations {
		v.Partition.ApplyValidation(v)
	}
	r.wakeup() // for failed and outdated validations
}

// requestEpochEnds sends OffsetForLeaderEpoch and stores each result in its
// validation.
func (c *Consumer) requestEpochEnds(ctx context.Context, leader int32, validations []*partition.Validation) {
	kresp, err := c.cl.Broker(int(leader)).Request(ctx, epochRequest(validations))
	resp, _ := kresp.(*kmsg.OffsetForLeaderEpochResponse) // nil only with an error
	all := partition.EpochEnd{Err: err}
	switch {
	case err != nil && broker.IsUnsupported(err), err == nil && resp.Version < minEpochVersion:
		all = partition.EpochEnd{Skipped: true}
	case err == nil:
		storeEpochEnds(resp, validations)
		return
	}
	for _, v := range validations {
		v.Result = all
	}
}

func epochRequest(validations []*partition.Validation) *kmsg.OffsetForLeaderEpochRequest {
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.ReplicaID = -1
	topics := make(map[string]int)
	for _, v := range validations {
		k := v.Partition.Key()
		i, ok := topics[k.Topic]
		if !ok {
			i = len(req.Topics)
			topics[k.Topic] = i
			t := kmsg.NewOffsetForLeaderEpochRequestTopic()
			t.Topic = k.Topic
			req.Topics = append(req.Topics, t)
		}
		p := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
		p.Partition = k.Partition
		p.CurrentLeaderEpoch = v.LeaderEpoch
		p.LeaderEpoch = v.FetchEpoch
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, p)
	}
	return req
}

func storeEpochEnds(resp *kmsg.OffsetForLeaderEpochResponse, validations []*partition.Validation) {
	byKey := make(map[partition.Key]*partition.Validation, len(validations))
	for _, v := range validations {
		byKey[v.Partition.Key()] = v
	}
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			p := &resp.Topics[i].Partitions[k]
			if v := byKey[partition.Key{Topic: resp.Topics[i].Topic, Partition: p.Partition}]; v != nil {
				v.Result = partition.EpochEnd{Epoch: p.LeaderEpoch, End: p.EndOffset, Err: kerr.ErrorForCode(p.ErrorCode)}
			}
		}
	}
}

// checkTails decides whether empty responses can be due to compaction. If a request
// fails, there is no evidence, and Health reports the wait.
func (c *Consumer) checkTails(ctx context.Context, leader int32, checks []*partition.TailCheck) {
	queries := make([]broker.TailQuery, len(checks))
	for i, t := range checks {
		queries[i] = broker.TailQuery{TopicPartition: topicPartition(t.Partition.Key()), LeaderEpoch: -1, Offset: t.Offset}
	}
	for i, tail := range broker.CheckTails(ctx, backgroundRequestor{c, leader}, queries) {
		checks[i].Partition.ApplyTailCheck(checks[i], tail)
	}
}

// backgroundRequestor sends requests to one broker, and yields to offset resets if the
// broker throttles.
type backgroundRequestor struct {
	c    *Consumer
	node int32
}

func (b backgroundRequestor) Request(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	defer b.c.listThrottles.Acquire(ctx, b.node, false)()
	resp, err := b.c.cl.Broker(int(b.node)).Request(ctx, req)
	if err != nil {
		b.c.report.log(kgo.LogLevelDebug, kmsg.NameForKey(req.Key())+" failed", "broker", b.node, "err", err)
		return nil, err
	}
	if throttled, ok := resp.(kmsg.ThrottleResponse); ok {
		millis, _ := throttled.Throttle()
		b.c.listThrottles.Record(b.node, time.Duration(millis)*time.Millisecond)
	}
	return resp, nil
}

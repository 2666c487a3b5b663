package rcworker

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
)

// ReplayStats counts the letters of one call of [Replay]. Later versions may add fields.
type ReplayStats struct {
	Handled      int64 // the handler has returned nil
	DeadLettered int64 // they have failed again, and were appended for the next run
	OtherGroups  int64 // passed, because another group has written them
	Unknown      int64 // passed, because their headers name no group
}

const (
	replayGroupSuffix = ".replay"
	maxReplayRetries  = 3
)

// Replay runs a service's handler on its own dead letters, at least once. cfg and opts are those of [New]. It can run
// beside the service, and writes nothing to the input topic. It reads cfg.DeadLetterTopic in the group GROUP.replay,
// which it leaves at the end. It replaces the subscription, the start and reset offsets and kgo.InstanceID.
//
// It starts at the letters written since the given time, or at that group's commit if that is later. The time is
// required because Kafka expires an idle group's commits. The commit passes the earlier letters too, so
// choose the time generously. It ends once the group has committed the topic's last stable offsets as of the call.
//
// The handler, Key and BadRecords see each record's original topic, partition, offset, timestamp and headers. A
// replayed record follows newer ones of its key, which the service may be handling at that moment. Letters keep their
// order only within a partition of the dead-letter topic. Batches do not wait for BatchWait, and
// ordered batches and the order ByPartition run one call at a time.
//
// A record gets Retries, but at most three. It is then appended again, with its first origin and the new error.
// That is no error of Replay; see [ReplayStats.DeadLettered].
//
// Replay returns an error if ctx or a failure ends it early; the next run with the same time continues there. It also
// does if letters expire during the run, or lack their group, as a large one can; the log has their offsets. It refuses a
// compacted topic, Transform, kgo.AdjustFetchOffsetsFn and rebalance callbacks.
func Replay(ctx context.Context, cfg Config, since time.Time, opts ...kgo.Opt) (ReplayStats, error) {
	values, err := rcconsumer.ReadOpts(opts...)
	if err != nil {
		return ReplayStats{}, err
	}
	if err := errors.Join(checkReplay(&cfg, since, values), cfg.validate(drainLimitOf(values))); err != nil {
		return ReplayStats{}, fmt.Errorf("rcworker: Replay: %w", err)
	}
	handler := &letterHandler{cfg: cfg, group: optValue[string](values, "ConsumerGroup"), log: newLogger(values)}
	r := &replay{topic: cfg.DeadLetterTopic, group: handler.group + replayGroupSuffix, since: since, log: handler.log, planned: make(chan struct{})}
	w, err := newWorker(handler.workerConfig(), r, r.options(opts))
	if err != nil {
		return ReplayStats{}, err
	}

	err = r.run(ctx, w)
	stats := ReplayStats{
		Handled: handler.handled.Load(), DeadLettered: w.Stats().DeadLettered, OtherGroups: handler.otherGroups.Load(), Unknown: handler.unknown.Load(),
	}
	if stats.Unknown > 0 {
		err = errors.Join(err, fmt.Errorf("letters that name no group were passed: %d; the log has their offsets", stats.Unknown))
	}
	// Nobody scrapes a replay's metrics, so no alert would report this.
	if losses := w.consumer.Metrics().LossEvents; losses[rcconsumer.LossDeleted]+losses[rcconsumer.LossSkipped]+losses[rcconsumer.LossOneOffsetAtStart] > 0 {
		err = errors.Join(err, errors.New("letters were deleted before they could be read, as by retention; the log has their offsets"))
	}
	if err != nil {
		return stats, fmt.Errorf("rcworker: Replay of %s: %w", r.topic, err)
	}
	return stats, nil
}

func checkReplay(cfg *Config, since time.Time, opts *rcconsumer.Options) error {
	hasCallback := func(name string) bool { return optValue[groupCallback](opts, name) != nil }
	switch {
	case cfg.DeadLetterTopic == "":
		return errors.New("DeadLetterTopic is required")
	case optValue[string](opts, "ConsumerGroup") == "":
		return errors.New("kgo.ConsumerGroup is required: pass the service's own")
	case since.IsZero():
		return errors.New("a start time is required, because Kafka expires an idle group's commits")
	case since.After(time.Now()):
		return fmt.Errorf("the start time %s is in the future, so all letters would be passed", since.Format(time.RFC3339))
	case cfg.Transform != nil:
		return errors.New("a Transform cannot be replayed: its kgo.TransactionalID would fence the live service, and a replay is only at least once")
	case adjustsOffsets(opts):
		return errors.New("kgo.AdjustFetchOffsetsFn: a handler that stores its offsets would skip the old records, or move those offsets back")
	case slices.ContainsFunc([]string{"OnPartitionsAssigned", "OnPartitionsRevoked", "OnPartitionsLost"}, hasCallback),
		optValue[offsetsCallback](opts, "OnOffsetsFetched") != nil:
		return errors.New("rebalance callbacks would get the partitions of the dead-letter topic, so the handler would lack their state")
	default:
		return nil
	}
}

// options turns the service's options into those of the replay.
func (r *replay) options(opts []kgo.Opt) []kgo.Opt {
	start := kgo.NewOffset().AfterMilli(r.sinceMillis())
	return append(slices.DeleteFunc(slices.Clone(opts), cannotBeOverridden),
		kgo.ConsumerGroup(r.group), kgo.ConsumeTopics(r.topic), kgo.ConsumeStartOffset(start), kgo.ConsumeResetOffset(start), kgo.AdjustFetchOffsetsFn(r.chooseStarts),
		// The commits decide the end, so they must reach it soon, also where no letter is left.
		rcconsumer.CommitStartOffset(true), rcconsumer.CommitThroughMarkers(true), kgo.AutoCommitInterval(replayCheckInterval),
	)
}

// cannotBeOverridden recognizes the options of a subscription or a membership that no later option can unset.
// Options are opaque, so it tries each one alone.
func cannotBeOverridden(opt kgo.Opt) bool {
	base := []kgo.Opt{kgo.ConsumerGroup("probe"), kgo.ConsumeTopics("probe"), opt}
	if values, err := rcconsumer.ReadOpts(base...); err == nil {
		return optValue[bool](values, "ConsumeRegex") || optValue[string](values, "InstanceID") != ""
	}
	return rcconsumer.ValidateOpts(append(base, kgo.ConsumeRegex())...) == nil // only kgo.ConsumeExcludeTopics needs that
}

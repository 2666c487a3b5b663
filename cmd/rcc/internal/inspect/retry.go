package inspect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
)

const (
	maxReads     = 3 // of a partition whose log changes
	retryBackoff = 250 * time.Millisecond
	stallWarning = 5 * time.Second
	stallTimeout = time.Minute
)

var (
	errEmpty        = errors.New("the broker returns no data below the high watermark; tiered storage may be slow or throttled")
	errLeaderBehind = errors.New("the high watermark moved back; the log may have been truncated")
	errRewritten    = errors.New("a new leader rewrote the log")
	errRecreated    = errors.New("the topic was recreated")
)

// visit samples the offsets and calls f. It starts over after retention or
// truncation, because skipping offsets could pair records with the wrong marker.
func (l *live) visit(ctx context.Context, f func(source) error) error {
	for reads := 1; ; reads++ {
		err := l.retry(ctx, l.sample)
		if err == nil {
			err = f(l)
		}
		if !errors.Is(err, kerr.OffsetOutOfRange) && !errors.Is(err, errRewritten) {
			return err
		}
		if reads == maxReads {
			return fmt.Errorf("retention or truncation overtook %d reads: %w", reads, err)
		}
		l.app.Infof("%s/%d: retention or truncation overtook the read; starting again", l.at.Topic, l.at.Index)
		l.at.Err = err // look up the leader again
	}
}

// retry repeats a request at the current leader until it succeeds or stalls.
func (l *live) retry(ctx context.Context, request func(context.Context) error) error {
	began, warned := time.Now(), false
	for {
		err := l.attempt(ctx, request)
		switch waited := time.Since(began); {
		case ctx.Err() != nil:
			return ctx.Err()
		case !isRetriable(err):
			return err
		case waited >= stallTimeout:
			return fmt.Errorf("no progress for %s: %w", stallTimeout, err)
		case waited >= stallWarning && !warned:
			warned = true
			l.app.Infof("%s/%d: retrying: %v", l.at.Topic, l.at.Index, err)
		}
		l.at.Err = err
		cli.Sleep(ctx, retryBackoff)
	}
}

// attempt looks up the leader first if the previous request failed.
func (l *live) attempt(ctx context.Context, request func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout/3)
	defer cancel()
	if l.at.Err != nil {
		topic := leader.Describe(ctx, l.client, []string{l.at.Topic})[l.at.Topic]
		p := topic.Partitions[l.at.Index]
		if p == nil {
			return cmp.Or[error](topic.Err, kerr.UnknownTopicOrPartition)
		}
		if p.TopicID != l.at.TopicID {
			return errRecreated
		}
		if l.at = p; p.Err != nil {
			return p.Err
		}
	}
	return request(ctx)
}

// isRetriable includes unknown errors, because kgo does not export those for a lost broker.
func isRetriable(err error) bool {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return code.Retriable
	}
	return err != nil && !errors.Is(err, errRecreated) && !cli.IsSASLError(err) && !cli.IsTLSError(err)
}

package rckafkago

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/rcconsumer"
)

// errorQueue holds the errors of a poll until calls have returned them one by one. Some never repeat, such as that
// of a stopped partition.
type errorQueue []error

// add ignores nil, and a further partition's error with the same code.
func (q *errorQueue) add(err error) {
	if err != nil && !slices.ContainsFunc(*q, func(queued error) bool { return errors.Is(queued, err) }) {
		*q = append(*q, err)
	}
}

// take returns nil if the queue is empty.
func (q *errorQueue) take() error {
	if len(*q) == 0 {
		return nil
	}
	err := (*q)[0]
	*q = (*q)[1:]
	return err
}

// toKafkaError replaces an error that has a Kafka error code with kafka-go's value for it.
func toKafkaError(err error) error {
	if code, ok := errors.AsType[*kerr.Error](err); ok {
		return kafka.Error(code.Code)
	}
	if errors.Is(err, io.EOF) { // callers take it for a closed reader
		return fmt.Errorf("%w: %s", io.ErrUnexpectedEOF, err.Error())
	}
	return err
}

// toCommitError is like toKafkaError, for a commit whose context has not ended. The caller must not
// take a timeout of the consumer for its own.
func toCommitError(err error) error {
	if errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w: %s", kafka.RequestTimedOut, err.Error())
	}
	return toKafkaError(err)
}

func isMissingTopic(err error) bool {
	err = toKafkaError(err)
	return errors.Is(err, kafka.UnknownTopicID) || errors.Is(err, kafka.UnknownTopicOrPartition)
}

func isOutage(err error) bool {
	return broker.IsRetriable(err) && !isMissingTopic(err) || isRecentRejection(err)
}

// isRecentRejection reports whether a poll or a commit has met a rejected login that may be part of a rotation.
func isRecentRejection(err error) bool {
	return broker.IsRejectedLogin(err) && !rcconsumer.NeedsAction(err)
}

// isRefusedOffset reports whether the leader refuses an offset of its log, which the consumer retries.
func isRefusedOffset(err error) bool {
	return errors.Is(err, kerr.OffsetOutOfRange) && !rcconsumer.NeedsAction(err)
}

func isRebalance(err error) bool {
	return errors.Is(err, kerr.RebalanceInProgress) || errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.UnknownMemberID)
}

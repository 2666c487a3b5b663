package rcconsumer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/rcconsumer/internal/monitor"
)

// BatchError is handed out when a batch cannot be read: it is damaged, in a
// format or codec that is not known, or decompresses to more than
// kgo.MaxDecompressBatchBytes. Records in front of it were handed out before;
// the position stays in front of it. To go on behind it, call SetOffsets with
// LastOffset+1 (if LastOffset is not -1; it is what the damaged header says).
//
// It unwraps to the cause, a *batchdecode.Error of class ErrCorrupt,
// ErrUnsupported or ErrTooLarge, and in the last case also to a
// *kgo.ErrDecompressTooLarge, which kgo returns there.
type BatchError struct {
	Topic      string
	Partition  int32
	BaseOffset int64 // first offset of the batch, inclusive, or last of a message set of format v0 or v1; -1 if unknown
	LastOffset int64 // last offset of the batch, inclusive; -1 if unknown

	errs []error
}

func (e *BatchError) Error() string {
	msg := fmt.Sprintf("topic %s partition %d: batch at offset %d: %v", e.Topic, e.Partition, e.BaseOffset, e.errs[0])
	for _, err := range e.errs[1:] {
		if _, ok := err.(*kgo.ErrDecompressTooLarge); ok { //nolint:errorlint // our own element, never wrapped
			msg += " (limit set by MaxDecompressBatchBytes)"
		}
	}
	return msg
}

func (e *BatchError) Unwrap() []error { return e.errs }

// batchError names the batch of a decoding error.
func batchError(topic string, partition, leaderEpoch int32, err error) error {
	base, last := pass.BatchOf(err)
	e := &BatchError{Topic: topic, Partition: partition, BaseOffset: base, LastOffset: last, errs: []error{err}}
	if pass.IsTooLarge(err) {
		e.errs = append(e.errs, &kgo.ErrDecompressTooLarge{
			Topic: topic, Partition: partition, Offset: base, Epoch: leaderEpoch, NextOffset: last + 1,
		})
	}
	return e
}

// OffsetOutOfRangeError is handed out, once, when the offset to read is not in
// the log and kgo.NoResetOffset forbids to move. The partition then rests until
// SetOffsets. It unwraps to kerr.OffsetOutOfRange.
type OffsetOutOfRangeError struct {
	Topic     string
	Partition int32
	Offset    int64 // the offset that was to be read
	Start     int64 // log start offset, inclusive
	End       int64 // high watermark, exclusive
}

func (e *OffsetOutOfRangeError) Error() string {
	return fmt.Sprintf("topic %s partition %d: offset %d is out of range: the log has %d up to %d, exclusive",
		e.Topic, e.Partition, e.Offset, e.Start, e.End)
}

func (*OffsetOutOfRangeError) Unwrap() error { return kerr.OffsetOutOfRange }

// LogTruncationError is handed out, once, when the log was truncated somewhere
// in front of the offset to read, the leader cannot say where, and
// kgo.NoResetOffset forbids to move. The partition then rests until SetOffsets.
// It unwraps to kerr.OffsetOutOfRange, as which other reset policies treat it.
// A truncation at a known place is told by a *kgo.ErrDataLoss instead.
type LogTruncationError struct {
	Topic     string
	Partition int32
	Offset    int64 // the offset that was to be read
	Epoch     int32 // leader epoch of the record in front of it
}

func (e *LogTruncationError) Error() string {
	return fmt.Sprintf("topic %s partition %d: the log was truncated in front of offset %d, at a place that is not known: the leader has no record of leader epoch %d",
		e.Topic, e.Partition, e.Offset, e.Epoch)
}

func (*LogTruncationError) Unwrap() error { return kerr.OffsetOutOfRange }

// NoProgressError is handed out when a broker keeps answering a Fetch with
// bytes that hold no complete batch at or above the fetch offset. The consumer
// goes on asking, seldom.
type NoProgressError struct {
	Topic     string
	Partition int32
	Offset    int64 // fetch offset
	Bytes     int   // record bytes in the answer
}

func (e *NoProgressError) Error() string {
	return fmt.Sprintf("topic %s partition %d: the broker answered a fetch at offset %d with %d bytes that hold no complete batch at or above it",
		e.Topic, e.Partition, e.Offset, e.Bytes)
}

// VersionError is handed out when a broker answered with a version of a request
// that cannot carry the isolation level.
type VersionError struct {
	Request   string
	Got, Need int16
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("the broker speaks %s version %d; at least %d is needed, below it the isolation level is lost", e.Request, e.Got, e.Need)
}

// AnomalyError is handed out under [AnomalyFail].
type AnomalyError struct{ Anomaly Anomaly }

func (e *AnomalyError) Error() string {
	a := e.Anomaly
	return fmt.Sprintf("topic %s partition %d offset %d: %s entry in the list of aborted transactions, producer %d: %s",
		a.Topic, a.Partition, a.Offset, a.Kind, a.ProducerID, a.Detail)
}

// isRetriable reports whether an error of a request or an answer may go away by
// itself, so that it is retried in silence.
func isRetriable(err error) bool {
	var netErr net.Error
	return kerr.IsRetriable(err) || kgo.IsRetryableBrokerErr(err) || errors.As(err, &netErr) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, errPartitionOmitted) || monitor.IsUnknownBroker(err)
}

// isTooLarge reports whether an answer is larger than kgo.BrokerMaxReadBytes,
// for which kgo exports no error.
func isTooLarge(err error) bool { return strings.Contains(err.Error(), "BrokerMaxReadBytes") }

func hasErrorCode(err error, codes ...*kerr.Error) bool {
	for _, e := range codes {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

func isAuthorizationError(err error) bool {
	return hasErrorCode(err, kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed, kerr.TransactionalIDAuthorizationFailed)
}

// isAuthenticationError reports whether the two sides do not accept each other. Of alerts that
// the other side sends the type alone tells.
func isAuthenticationError(err error) bool {
	var (
		alert  tls.AlertError
		record tls.RecordHeaderError
		cert   *tls.CertificateVerificationError
		opErr  *net.OpError
	)
	return hasErrorCode(err, kerr.SaslAuthenticationFailed, kerr.UnsupportedSaslMechanism, kerr.IllegalSaslState, kerr.SecurityDisabled) ||
		errors.As(err, &alert) || errors.As(err, &record) || errors.As(err, &cert) ||
		errors.As(err, &opErr) && opErr.Op == "remote error" // how crypto/tls wraps an alert
}

func isUnreadable(err error) bool {
	var (
		batch    *BatchError
		progress *NoProgressError
		anomaly  *AnomalyError
		version  *VersionError
	)
	return errors.As(err, &batch) || errors.As(err, &progress) || errors.As(err, &anomaly) || errors.As(err, &version) ||
		errors.Is(err, kerr.CorruptMessage)
}

// errPartitionOmitted is retried: a broker may leave out what it has just lost.
var errPartitionOmitted = errors.New("the broker left the partition out of its answer")

// isUnsupportedRequest reports whether a request was not sent because the broker,
// or the user's kgo.MaxVersions, does not know it. kgo exports no error for it.
func isUnsupportedRequest(err error) bool {
	return strings.Contains(err.Error(), "broker is too old") || strings.Contains(err.Error(), "request key is unknown")
}

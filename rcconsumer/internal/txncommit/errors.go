package txncommit

import (
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/rcconsumer/internal/monitor"
)

var (
	// ErrUnsupported means that the broker, or kgo.MaxVersions, predates KIP-447.
	ErrUnsupported = fmt.Errorf("a transact session needs TxnOffsetCommit v3 and OffsetFetch v7 (KIP-447, Kafka 2.5): %w", kerr.UnsupportedVersion)
	// ErrOutcomeUnknown means that a commit may have taken effect.
	ErrOutcomeUnknown = errors.New("the outcome of the transaction is unknown")
	// ErrRecreated means that offsets belong to a topic that no longer exists.
	ErrRecreated = fmt.Errorf("topic was deleted and recreated: %w", kerr.UnknownTopicID)
	// ErrDeleted means that offsets belong to a topic that was deleted. It wraps the errors of
	// commits by name and by ID.
	ErrDeleted = fmt.Errorf("topic was deleted: %w (%w)", kerr.UnknownTopicOrPartition, kerr.UnknownTopicID)
	// ErrAborted means that a transaction did not commit, for a transient reason.
	ErrAborted = errors.New("the transaction was aborted")
)

// unconfirmedError is an ErrOutcomeUnknown with its cause.
type unconfirmedError struct{ cause error }

func (e unconfirmedError) Error() string   { return ErrOutcomeUnknown.Error() + ": " + e.cause.Error() }
func (e unconfirmedError) Unwrap() []error { return []error{ErrOutcomeUnknown, e.cause} }

// IsTransient reports whether a new transaction can succeed once the one that
// failed with err is aborted.
func IsTransient(err error) bool {
	if errors.Is(err, kerr.UnknownTopicID) {
		// kgo also marks a recreated output topic as abortable. But it keeps the old ID until the topic is purged, so
		// every new transaction would fail too.
		return false
	}
	return isUnavailable(err) || isOneOf(err, ErrAborted,
		kerr.RebalanceInProgress, kerr.IllegalGeneration, kerr.UnknownMemberID, kerr.StaleMemberEpoch, kerr.GroupIDNotFound,
		kerr.ConcurrentTransactions, kerr.OperationNotAttempted, kerr.TransactionAbortable, kerr.UnknownServerError)
}

// isUnavailable reports whether a coordinator is moving, loading or unreachable, or has just rejected a login.
func isUnavailable(err error) bool {
	return isOneOf(err, kerr.NotCoordinator, kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.RequestTimedOut) ||
		(err != nil && monitor.IsTransport(err)) || monitor.IsRecentRejection(err)
}

// isRefusal reports whether err is a response that says the request had no effect.
func isRefusal(err error) bool {
	code, ok := errors.AsType[*kerr.Error](err)
	return ok && !code.Retriable && !isOneOf(err, kerr.UnknownServerError, kerr.ConcurrentTransactions)
}

func isOneOf(err error, codes ...error) bool {
	return slices.ContainsFunc(codes, func(code error) bool { return errors.Is(err, code) })
}

// Join combines the errors of a commit and of the abort that followed, without
// repeating a cause. Either may be nil.
func Join(commit, abort error) error {
	if abort == nil || errors.Is(commit, abort) {
		return commit
	}
	if commit == nil {
		return abort
	}
	return fmt.Errorf("%w; aborting: %w", commit, abort)
}

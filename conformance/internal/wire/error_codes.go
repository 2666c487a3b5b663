package wire

import (
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

var retriableCodes = []int16{
	kerr.UnknownTopicOrPartition.Code, kerr.LeaderNotAvailable.Code, kerr.NotLeaderForPartition.Code,
	kerr.CoordinatorLoadInProgress.Code, kerr.CoordinatorNotAvailable.Code, kerr.NotCoordinator.Code,
	kerr.NotEnoughReplicas.Code, kerr.NotEnoughReplicasAfterAppend.Code, kerr.RequestTimedOut.Code,
	kerr.ConcurrentTransactions.Code, kerr.FencedLeaderEpoch.Code, kerr.UnknownLeaderEpoch.Code,
	kerr.ThrottlingQuotaExceeded.Code, kerr.UnknownTopicID.Code, kerr.InconsistentTopicID.Code,
	kerr.OffsetNotAvailable.Code, kerr.ReplicaNotAvailable.Code, kerr.KafkaStorageError.Code,
}

// IsRetriable reports whether an error code is transient.
func IsRetriable(code int16) bool { return slices.Contains(retriableCodes, code) }

// RetryBackoff is the delay before a request is retried.
const RetryBackoff = 50 * time.Millisecond

// ErrorName returns the protocol name of an error code, such as NOT_COORDINATOR.
func ErrorName(code int16) string {
	if code == 0 {
		return "NONE"
	}
	if err := kerr.TypedErrorForCode(code); err != nil {
		return err.Message
	}
	return fmt.Sprintf("error %d", code)
}

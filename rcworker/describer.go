package rcworker

import (
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"

	"example.com/readcommitted/internal/progress"
	"example.com/readcommitted/rcworker/internal/tracker"
)

const (
	// maxMetadataBytes is Kafka's default for offset.metadata.max.bytes, less the consumer's part.
	maxMetadataBytes = 4096 - progress.MaxSuffixBytes
	// minSuspectBytes is the metadata of a commit above which its size may explain UNKNOWN_SERVER_ERROR.
	minSuspectBytes = 2 * maxMetadataBytes
)

// describer encodes descriptions while kgo sends a commit, and learns how much the broker takes. It is
// safe for concurrent use.
type describer struct {
	mu      sync.Mutex
	limit   int // of a partition's metadata; it only falls
	largest int // of the metadata since the limit in force has last changed
	latest  map[tracker.Key]sentMetadata

	// Kafka 4 refuses a commit above message.max.bytes with UNKNOWN_SERVER_ERROR, which has other causes too.
	// So that lowers the limit only if it occurs twice, a commit with less metadata succeeds, and all of that
	// then happens again.
	unexplained int  // such errors since the latest success, or since a commit without descriptions has failed too
	trial       int  // in force instead of limit while unexplained is above 1
	confirming  bool // the latest success needed a trial
}

type sentMetadata struct {
	bytes int
	cut   bool // it has left out finished records
}

func newDescriber() *describer {
	return &describer{limit: maxMetadataBytes, latest: make(map[tracker.Key]sentMetadata)}
}

// encode returns at most limit bytes for the commit of an offset.
func (d *describer) encode(k tracker.Key, description progress.Description, offset int64, limit int) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	limit = min(limit, d.limit)
	if d.unexplained > 1 {
		limit = min(limit, d.trial)
	}
	metadata, complete := description.Encode(offset, limit)
	d.largest = max(d.largest, len(metadata))
	d.latest[k] = sentMetadata{bytes: len(metadata), cut: !complete}
	return metadata
}

// loweredLimit is a new limit of each partition's metadata.
type loweredLimit struct {
	bytes   int
	setting string // of the broker
	cause   error
}

// learn takes the result of a commit, and reports whether another should follow at once. After a success,
// that one needs new marks.
func (d *describer) learn(err error) (again bool, lowered *loweredLimit) {
	d.mu.Lock()
	defer d.mu.Unlock()
	switch {
	case err == nil:
		shortened := d.unexplained > 1
		if shortened && d.confirming {
			lowered = d.lowerLocked(d.trial, "message.max.bytes", kerr.UnknownServerError)
		}
		d.unexplained = 0
		d.confirming = shortened && !d.confirming
		return d.confirming, lowered
	case d.largest == 0: // no description is to blame
		d.unexplained = 0
		return false, nil
	case errors.Is(err, kerr.OffsetMetadataTooLarge):
		return true, d.lowerLocked(d.largest/2, "offset.metadata.max.bytes to 4096", err)
	case errors.Is(err, kerr.InvalidCommitOffsetSize):
		return true, d.lowerLocked(d.largest/2, "message.max.bytes", err)
	case errors.Is(err, kerr.UnknownServerError) && (d.unexplained > 0 || d.bytesLocked() > minSuspectBytes):
		d.unexplained++
		d.trial = d.largest / 2
		d.largest = 0
		return true, nil
	default:
		return false, nil
	}
}

func (d *describer) lowerLocked(bytes int, setting string, cause error) *loweredLimit {
	d.limit = min(d.limit, bytes)
	d.largest = 0
	return &loweredLimit{bytes: d.limit, setting: setting, cause: cause}
}

func (d *describer) bytesLocked() (sum int) {
	for _, m := range d.latest {
		sum += m.bytes
	}
	return sum
}

// forget follows the last commit of partitions. It returns an error if their next owner repeats records.
func (d *describer) forget(partitions map[string][]int32) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for topic, ids := range partitions {
		for _, id := range ids {
			k := tracker.Key{Topic: topic, Partition: id}
			if d.latest[k].cut {
				err = fmt.Errorf("%w: the unfinished keys of topic %s partition %d do not fit the metadata of a commit, so records will be repeated",
					ErrDrainTimeout, topic, id)
			}
			delete(d.latest, k)
		}
	}
	return err
}

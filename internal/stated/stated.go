// Package stated reads and writes the outcomes that an operator states for transactions without a marker:
//
//	RCCONSUMER_OUTCOMES='orders/1@592-594:1007=commit,orders/4@17-17:1012=abort'
package stated

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"unicode"
)

const (
	// Variable is the environment variable with the outcomes.
	Variable = "RCCONSUMER_OUTCOMES"
	// UsedMessage is the log message of a consumer that has applied an entry. Its first value is the entry.
	UsedMessage = "an entry of " + Variable + " has decided a transaction"
	// OverruledMessage is like UsedMessage, for an entry that a marker contradicts.
	OverruledMessage = "a marker contradicts an entry of " + Variable + ", and has decided instead"
	// DisprovedMessage is like UsedMessage, for an entry that has decided in place of a distant marker.
	DisprovedMessage = "a distant marker contradicts an entry of " + Variable + ", which has returned aborted records or dropped committed ones"
	// FoundMessage is like UsedMessage, for an outcome from the coordinator's history.
	FoundMessage = "a transaction has no marker, so its coordinator's history has decided it; other clients may be wrong, " +
		"and a replay after that history is compacted needs this entry in " + Variable
)

// Outcome decides the batches of one producer between two offsets, both inclusive.
type Outcome struct {
	Topic       string
	Partition   int32
	First, Last int64
	ProducerID  int64
	Committed   bool
}

// String returns the outcome as an entry of the variable.
func (o Outcome) String() string {
	result := "abort"
	if o.Committed {
		result = "commit"
	}
	return fmt.Sprintf("%s/%d@%d-%d:%d=%s", o.Topic, o.Partition, o.First, o.Last, o.ProducerID, result)
}

// Covers reports whether the outcome decides a producer's batch of its partition. A batch belongs to one transaction,
// so one shared offset is enough.
func (o Outcome) Covers(producerID, first, last int64) bool {
	return producerID == o.ProducerID && o.First <= last && first <= o.Last
}

func (o Outcome) contradicts(other Outcome) bool {
	samePartition := o.Topic == other.Topic && o.Partition == other.Partition
	return samePartition && o.Committed != other.Committed && o.Covers(other.ProducerID, other.First, other.Last)
}

// FromEnv returns the outcomes in the variable.
func FromEnv() ([]Outcome, error) {
	outcomes, err := Parse(os.Getenv(Variable))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", Variable, err)
	}
	return outcomes, nil
}

// Parse reads entries that commas or white space separate.
func Parse(value string) ([]Outcome, error) {
	var outcomes []Outcome
	for entry := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }) {
		o, err := parseEntry(entry)
		if err != nil {
			return nil, fmt.Errorf("entry %.300q: %w", entry, err)
		}
		for _, earlier := range outcomes {
			if o.contradicts(earlier) {
				return nil, fmt.Errorf("entry %q contradicts %q", o, earlier)
			}
		}
		outcomes = append(outcomes, o)
	}
	return outcomes, nil
}

var entryPattern = regexp.MustCompile(`^([a-zA-Z0-9._-]+)/(\d+)@(\d+)-(\d+):(\d+)=(commit|abort)$`)

func parseEntry(entry string) (Outcome, error) {
	m := entryPattern.FindStringSubmatch(entry)
	switch {
	case m == nil && strings.ContainsAny(entry, `'"`):
		return Outcome{}, errors.New("the quotes have become part of the value, as in a Docker env file; remove them")
	case m == nil:
		return Outcome{}, errors.New("want TOPIC/PARTITION@FIRST-LAST:PRODUCER=commit or =abort, as \"rcc count\" prints it")
	}

	partition, partitionErr := strconv.ParseInt(m[2], 10, 32)
	first, firstErr := strconv.ParseInt(m[3], 10, 64)
	last, lastErr := strconv.ParseInt(m[4], 10, 64)
	producerID, producerErr := strconv.ParseInt(m[5], 10, 64)
	switch {
	case errors.Join(partitionErr, firstErr, lastErr, producerErr) != nil:
		return Outcome{}, errors.New("a number is too large")
	case last < first:
		return Outcome{}, errors.New("the last offset is below the first")
	}
	return Outcome{Topic: m[1], Partition: int32(partition), First: first, Last: last, ProducerID: producerID, Committed: m[6] == "commit"}, nil
}

package inspect

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/cmd/rcc/internal/leader"
	"example.com/readcommitted/internal/escape"
	"example.com/readcommitted/internal/stated"
	"example.com/readcommitted/internal/txns"
	"example.com/readcommitted/segment"
)

// unmarkedTxn is a transaction whose marker is not in its partition, and will never come.
type unmarkedTxn struct {
	Partition       int32  `json:"partition"`
	First           int64  `json:"first_offset"`
	Last            int64  `json:"last_offset"`
	ProducerID      int64  `json:"producer_id"`
	ProducerEpoch   int16  `json:"producer_epoch"`
	TransactionalID string `json:"transactional_id,omitempty"`
	// Hanging means that it holds the LSO, which no entry moves.
	Hanging bool   `json:"hanging"`
	Outcome string `json:"outcome"`          // committed, aborted or unknown
	Reason  string `json:"reason,omitempty"` // why it is unknown
	Entry   string `json:"entry,omitempty"`  // unless it is unknown or hanging
	// NextMarker is the producer's, which other clients take for this transaction's.
	NextMarker *nextMarker `json:"next_marker,omitempty"`
}

type nextMarker struct {
	Offset int64  `json:"offset"`
	Type   string `json:"type"` // commit or abort
}

func (u *unmarkedTxn) key(topic string) txns.Unmarked {
	return txns.Unmarked{TopicPartition: txns.TopicPartition{Topic: topic, Partition: u.Partition}, ProducerID: u.ProducerID, ProducerEpoch: u.ProducerEpoch}
}

func (u *unmarkedTxn) entry(topic string, committed bool) string {
	return stated.Outcome{Topic: topic, Partition: u.Partition, First: u.First, Last: u.Last, ProducerID: u.ProducerID, Committed: committed}.String()
}

// settle sets the outcome from the coordinator's history.
func (u *unmarkedTxn) settle(topic string, e txns.Result) {
	u.TransactionalID = e.TransactionalID
	u.Reason = string(e.Doubt)
	switch {
	case e.Doubt != "":
		u.Outcome = segment.Unknown.String()
	case e.Committed:
		u.Outcome = segment.Committed.String()
	default:
		u.Outcome = segment.Aborted.String()
	}
	if e.Doubt == "" && !u.Hanging {
		u.Entry = u.entry(topic, e.Committed)
	}
}

// markerless collects the transactions that have records but no marker, in one scan of a partition.
type markerless struct {
	sampled origin
	ended   []*unmarkedTxn           // the first, because those hold a consumer
	waiting map[int64][]*unmarkedTxn // those of ended that have no next marker yet, by producer ID
	open    []*unmarkedTxn           // from the LSO on; most are running
	// belowLSO counts the records of the transactions that the scan takes for open, and the broker for ended.
	belowLSO int64
}

func newMarkerless(sampled origin) *markerless {
	return &markerless{sampled: sampled, waiting: make(map[int64][]*unmarkedTxn)}
}

func (m *markerless) add(t *segment.Transaction) error {
	if t.MarkerOffset >= 0 {
		m.addMarker(t)
	}
	if t.Records == 0 || t.Outcome == segment.Committed || t.Outcome == segment.Aborted {
		return nil
	}
	u := &unmarkedTxn{
		Partition: m.sampled.partition, First: max(t.FirstOffset, m.sampled.start), Last: t.LastOffset, ProducerID: t.ProducerID, ProducerEpoch: t.ProducerEpoch,
	}
	if t.Outcome == segment.Undecided && u.First >= m.sampled.lso {
		m.open = append(m.open, u)
		return nil
	}
	if t.Outcome == segment.Undecided {
		m.belowLSO += t.Records
	}
	if len(m.ended) < cli.MaxMissingMarkers {
		m.ended = append(m.ended, u)
		m.waiting[u.ProducerID] = append(m.waiting[u.ProducerID], u)
	}
	return nil
}

func (m *markerless) addMarker(t *segment.Transaction) {
	for _, u := range m.waiting[t.ProducerID] {
		u.NextMarker = &nextMarker{Offset: t.MarkerOffset, Type: "abort"}
		if t.Outcome == segment.Committed {
			u.NextMarker.Type = "commit"
		}
	}
	delete(m.waiting, t.ProducerID)
}

// setUnmarked takes transactions that are settled.
func (r *countReport) setUnmarked(unmarked []*unmarkedTxn) {
	slices.SortFunc(unmarked, func(a, b *unmarkedTxn) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.First, b.First))
	})
	var entries []string
	for _, u := range unmarked {
		if u.Entry != "" {
			entries = append(entries, u.Entry)
		}
	}
	r.Unmarked = unmarked
	r.Outcomes = strings.Join(entries, ",")
}

// unmarkedText describes each transaction without a marker, and ends with the variable to set.
func (r *countReport) unmarkedText() string {
	var lines []string
	for _, u := range r.Unmarked {
		lines = append(lines, "")
		lines = append(lines, r.describe(u)...)
	}
	if r.Outcomes != "" {
		lines = append(lines, "", "Restart each held consumer with this variable (docs/kafka-faults.md#get-past-it):", stated.Variable+"='"+r.Outcomes+"'")
	}
	var b strings.Builder
	for _, line := range lines {
		b.WriteString(escape.Printable(line) + "\n")
	}
	return b.String()
}

func (r *countReport) describe(u *unmarkedTxn) []string {
	state := "no marker"
	if u.Hanging {
		state = "hanging"
	}
	producer := fmt.Sprintf("  producer %d, epoch %d", u.ProducerID, u.ProducerEpoch)
	if u.TransactionalID != "" {
		producer += fmt.Sprintf(", transactional ID %q", u.TransactionalID)
	}
	lines := []string{fmt.Sprintf("%s/%d, offsets %d to %d: %s, outcome %s", r.Topic, u.Partition, u.First, u.Last, state, u.Outcome), producer}
	if m := u.NextMarker; m != nil {
		lines = append(lines, fmt.Sprintf("  other clients follow the producer's next marker: %s at offset %d", m.Type, m.Offset))
	}

	// Other outcomes need no audit: committed offsets without a marker hang, or take the next outcome, and skip no input.
	if u.Outcome == segment.Aborted.String() && r.Topic != leader.OffsetsTopic {
		lines = append(lines, "  if the producer commits offsets, those may lack their marker too, and its input is then skipped; run:",
			"    rcc check audit "+leader.OffsetsTopic+" "+strings.Join(r.connection, " "))
	}
	if u.Reason != "" {
		lines = append(lines, "  "+u.Reason, "  run rcc explain on a record of this transaction in another partition, or ask its application")
	}
	switch {
	case u.Hanging:
		lines = append(lines, "  it holds the last stable offset; see docs/kafka-faults.md#a-hanging-transaction")
	case u.Entry == "":
		form := strings.TrimSuffix(u.entry(r.Topic, true), "commit") + "OUTCOME" // which no consumer accepts
		lines = append(lines, fmt.Sprintf("  then add %s to %s, with commit or abort for OUTCOME; a wrong one does harm", form, stated.Variable))
	}
	return lines
}

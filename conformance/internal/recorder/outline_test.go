package recorder

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"testing"

	"example.com/readcommitted/conformance/internal/model"
	"example.com/readcommitted/internal/clientcase"
)

// outliner prints the parts of a recording that are the same in every run. It omits timestamps and
// CRCs, and numbers the producers in the order of their appearance.
type outliner struct {
	strings.Builder
	t         *testing.T
	producers []int64
	// sortAborted hides the order of aborted transactions. A remote read collects them in a hash
	// set, whose order depends on the producer ID.
	sortAborted bool
}

func outline(t *testing.T, c *clientcase.Case, r *clientcase.Recording) string {
	o := &outliner{t: t, sortAborted: parseScript(t, c.Script).has(tier)}
	for i, phases := range decode(t, r) {
		fmt.Fprintf(o, "partition %d: committed %v, aborted %v\n", i, r.Partitions[i].Committed, r.Partitions[i].Aborted)
		for _, p := range phases {
			o.phase(p)
		}
	}
	return o.String()
}

func (o *outliner) phase(p phase) {
	fmt.Fprintf(o, "phase: LSO %d, high watermark %d\n", p.LastStableOffset, p.HighWatermark)
	for _, b := range p.log.Batches {
		o.batch(b)
	}
	for isolation, responses := range p.Responses {
		for offset, r := range responses {
			fmt.Fprintf(o, "fetch at %d, isolation %d: batches %v, aborted %s\n", offset, isolation, r.Batches, o.aborted(r.Aborted))
			for i, list := range r.Limited {
				fmt.Fprintf(o, "  up to batch %d: aborted %s\n", r.Batches[i], o.aborted(list))
			}
		}
	}
}

func (o *outliner) batch(b model.Batch) {
	fmt.Fprintf(o, "batch %d..%d: %s, producer %s, epoch %d, sequence %d, attributes %#x\n",
		b.Base, b.Last, b.Kind, o.producer(b.ProducerID), b.Epoch, b.BaseSequence, b.Attributes)
	for _, r := range records(o.t, b) {
		fmt.Fprintf(o, "  record %d: key %s, value %s", r.Offset, abbreviate(r.Key), abbreviate(r.Value))
		for _, h := range r.Headers {
			fmt.Fprintf(o, ", header %s=%s", h.Key, abbreviate(h.Value))
		}
		fmt.Fprintln(o)
	}
}

func (o *outliner) aborted(list []clientcase.AbortedTransaction) string {
	if list == nil {
		return "null"
	}
	if o.sortAborted {
		list = slices.SortedFunc(slices.Values(list), func(a, b clientcase.AbortedTransaction) int {
			return cmp.Compare(a.FirstOffset, b.FirstOffset)
		})
	}
	var entries []string
	for _, a := range list {
		entries = append(entries, fmt.Sprintf("%s@%d", o.producer(a.ProducerID), a.FirstOffset))
	}
	return fmt.Sprint(entries)
}

func (o *outliner) producer(id int64) string {
	if id < 0 {
		return "none"
	}
	if !slices.Contains(o.producers, id) {
		o.producers = append(o.producers, id)
	}
	return fmt.Sprintf("p%d", slices.Index(o.producers, id))
}

func abbreviate(data []byte) string {
	const shown = 32
	switch {
	case data == nil:
		return "null"
	case len(data) > shown:
		return fmt.Sprintf("%q (%d bytes, CRC %x)", data[:shown], len(data), crc32.ChecksumIEEE(data))
	}
	return fmt.Sprintf("%q", data)
}

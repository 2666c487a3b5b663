package clientcheck

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"example.com/readcommitted/internal/clientcase"
)

func sortRecords(counts map[clientcase.Record]int) []clientcase.Record {
	return slices.SortedFunc(maps.Keys(counts), func(a, b clientcase.Record) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
}

// formatRecords lists offsets, with ranges for three or more: "0 2..5". Offset 7 of partition 1 is
// "1@7", in a case with several partitions.
func (t *trial) formatRecords(records []clientcase.Record) string {
	several := len(t.recording.Partitions) > 1
	var words []string
	for len(records) > 0 {
		first := records[0]
		run := 1
		for run < len(records) && records[run] == (clientcase.Record{Partition: first.Partition, Offset: first.Offset + int64(run)}) {
			run++
		}
		word := fmt.Sprint(first.Offset)
		if several {
			word = fmt.Sprint(first.Partition, "@", word)
		}
		if run >= 3 {
			word += fmt.Sprint("..", records[run-1].Offset)
		} else {
			run = 1
		}
		words = append(words, word)
		records = records[run:]
	}
	return strings.Join(words, " ")
}

// formatDelivered lists the printed records in their order, with one entry for each delivery.
func (t *trial) formatDelivered(p *printed) string {
	if len(p.sightings) == 0 {
		return "no records"
	}
	var records []clientcase.Record
	counts := map[clientcase.Record]int{}
	for _, s := range p.sightings {
		if counts[s.record]%max(1, t.habits.copies) == 0 {
			records = append(records, s.record)
		}
		counts[s.record]++
	}
	if len(p.sightings) == maxSightings {
		return "offsets " + t.formatRecords(records) + " ..."
	}
	return "offsets " + t.formatRecords(records)
}

// formatResponse describes the response to a Fetch at read_committed, or returns "" if it is empty.
func (t *trial) formatResponse(at clientcase.Record) string {
	phases := t.recording.Partitions[at.Partition].Phases
	responses := phases[len(phases)-1].Responses[1]
	if at.Offset < 0 || at.Offset >= int64(len(responses)) {
		return ""
	}
	return describeResponse(at.Offset, responses[at.Offset])
}

func describeResponse(fetchOffset int64, r clientcase.Response) string {
	text := fmt.Sprintf("the response for offset %d has batches at %v, and lists", fetchOffset, strings.Trim(fmt.Sprint(r.Batches), "[]"))
	if len(r.Aborted) == 0 {
		return text + " no aborted transactions"
	}
	var aborted []string
	for _, a := range r.Aborted {
		aborted = append(aborted, fmt.Sprintf("pid %d from %d", a.ProducerID, a.FirstOffset))
	}
	return text + " as aborted: " + strings.Join(aborted, ", ")
}

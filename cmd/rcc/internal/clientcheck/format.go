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
// "1@7", and once there is such a record, all have their partition.
func formatRecords(records []clientcase.Record) string {
	if len(records) == 0 {
		return "none"
	}
	several := slices.ContainsFunc(records, func(r clientcase.Record) bool { return r.Partition > 0 })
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
func formatDelivered(p *printed, copies int) string {
	var records []clientcase.Record
	counts := map[clientcase.Record]int{}
	for _, s := range p.sightings {
		if counts[s.record]%max(1, copies) == 0 {
			records = append(records, s.record)
		}
		counts[s.record]++
	}
	if len(p.sightings) == maxSightings {
		return formatRecords(records) + " ..."
	}
	return formatRecords(records)
}

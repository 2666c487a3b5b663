package conformance

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/model"
)

// listedTransactions has three transactional IDs in three states and asks for
// some of them at a time.
func listedTransactions(t *T) {
	p := t.NewPartition()
	ended, idle, open := t.NewProducer(), t.NewProducer(), t.NewProducer()
	endedID := ended.ID
	ended.Write(p, 1)
	ended.Commit()
	open.Write(p, 1)
	t.Precondition(true, "")
	list := func(what string, f transactionFilter, want ...*Producer) {
		t.wantInTransactionList(p, what, t.listTransactions(f), want...)
	}
	list("three producer IDs", transactionFilter{ids: []int64{endedID, idle.ID, open.ID}}, ended, idle, open)
	list("one producer ID", transactionFilter{ids: []int64{open.ID}}, open)
	list("state Ongoing", transactionFilter{states: []string{stateOngoing}}, open)
	t.WaitUntil(t.Scale(SettleTimeout), "the end of a transaction", func() bool { return !t.describedUnfinished(ended) })
	list("states Empty and CompleteCommit", transactionFilter{states: []string{stateEmpty, stateCompleteCommit}}, ended, idle)
	list("state and producer ID of different ones", transactionFilter{states: []string{stateOngoing}, ids: []int64{idle.ID}})
	if t.Features().Supports(kmsg.ListTransactions, 1) {
		t.Sleep(2*shortest, "a transaction of some duration")
		list("Ongoing for longer than 20 ms", transactionFilter{states: []string{stateOngoing}, longer: shortest}, open)
		list("Ongoing for longer than an hour", transactionFilter{states: []string{stateOngoing}, longer: time.Hour})
	}
	if t.Features().Supports(kmsg.ListTransactions, 2) {
		list("the pattern of one name", transactionFilter{pattern: regexp.QuoteMeta(idle.TransactionalID)}, idle)
		list("a pattern that begins all names", transactionFilter{pattern: regexp.QuoteMeta(t.TransactionalIDPrefix()) + ".*"}, ended, idle, open)
	}
	open.Abort()
}

// shortest is a duration that a transaction soon has.
const shortest = 20 * time.Millisecond

func (t *T) describedUnfinished(w *Producer) bool {
	return t.Features().Supports(kmsg.DescribeTransactions, 0) && t.describeTransaction(w.TransactionalID).unfinished()
}

// wantInTransactionList asserts which of the trial's transactional IDs are listed.
func (t *T) wantInTransactionList(p model.Partition, what string, got map[string]string, want ...*Producer) {
	var names []string
	for _, w := range want {
		names = append(names, w.TransactionalID)
	}
	slices.Sort(names)
	t.Expect(slices.Equal(slices.Sorted(maps.Keys(got)), names), p, -1,
		fmt.Sprintf("ListTransactions by %s: %v", what, names), fmt.Sprint(got))
}

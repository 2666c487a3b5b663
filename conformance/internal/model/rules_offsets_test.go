package model_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
)

func TestQuiescentPartitionOffsets(t *testing.T) {
	const log = "batch 0\nbatch 1\nbatch 2"
	check(t, []ruleCase{
		{name: "all records stable", log: log, quiescent: true},
		{name: "an open transaction", log: "batch 0\nbatch 1 producer=7 txn", response: "lso 1\nhw 2\nbatch 0", quiescent: true},
		{name: "emptied", log: "log-start 3\nhw 3", response: "log-start 3\nhw 3\nlso 3\nfetch 3", quiescent: true},
		{name: "LSO above HW", log: log, response: "lso 4\nhw 3\nbatch 0\nbatch 1\nbatch 2", quiescent: true, want: "U1"},
		{name: "LSO above HW, under load", log: log, response: "lso 4\nhw 3\nbatch 0\nbatch 1\nbatch 2"},
		{name: "LSO below the log start", log: log, response: "log-start 2\nlso 1\nhw 3", quiescent: true, want: "U1"},
		{name: "no LSO", log: log, response: "lso -1\nhw 3", quiescent: true, want: "U1"},
		{name: "no HW", log: log, response: "lso 3\nhw -1", quiescent: true, want: "U1"},
		{name: "no end offsets at the end", log: log, response: "lso -1\nhw -1\nfetch 3", quiescent: true, want: "U1 warning"},
		{name: "no end offsets beside records", log: log, response: "lso -1\nhw -1\nbatch 0", quiescent: true, want: "U1, U2"},
		{name: "no log start, and LSO above HW", log: log, response: "log-start -1\nlso 4\nhw 3", quiescent: true, want: "U1"},
		{name: "no log start", log: log, response: "log-start -1\nlso 3\nhw 3", quiescent: true, want: "U1 warning"},
		{name: "no log start before v5", log: log, response: "log-start -1\nlso 3\nhw 3", quiescent: true, version: 4},
		{name: "no LSO at read_uncommitted", log: log, response: "aborted null\nlso -1\nhw 3", quiescent: true, uncommitted: true},
		{name: "HW below the log start", log: log, response: "aborted null\nlog-start 2\nlso 1\nhw 1", quiescent: true, uncommitted: true, want: "U1"},
	})
}

func TestUnstableRecordsAreDetected(t *testing.T) {
	const log = "batch 0\nbatch 1 producer=7 txn\nbatch 2"
	open := []model.OpenTxn{{ProducerID: 7, First: 1}}
	check(t, []ruleCase{
		{name: "up to the LSO", log: log, response: "lso 1\nhw 3\nbatch 0", quiescent: true, open: open},
		{name: "quiescent, batch at the LSO", log: "batch 0\nbatch 1", response: "lso 1\nhw 2\nbatch 0\nbatch 1", quiescent: true, want: "U2"},
		{name: "under load, batch at the LSO", log: "batch 0\nbatch 1", response: "lso 1\nhw 2\nbatch 0\nbatch 1"},
		{name: "batch spans the LSO", log: "batch 0-3", response: "lso 2\nhw 4\nbatch 0-3", quiescent: true, want: "U2"},
		{name: "read_uncommitted, batch at the LSO", log: log, response: "aborted null\nlso 1\nhw 3\n" + log, quiescent: true, uncommitted: true},
		{name: "read_uncommitted, batch at the HW", log: log, response: "aborted null\nlso 1\nhw 2\n" + log, quiescent: true, uncommitted: true, want: "U2"},
		{name: "LSO above an open transaction", log: log, response: "lso 2\nhw 3\nbatch 0", open: open, want: "U2b"},
		{name: "HW reported as LSO", log: log, response: "lso 3\nhw 3\nbatch 0", open: open, want: "U2b"},
		{name: "a record of an open transaction", log: log, response: "lso 1\nhw 3\nbatch 0\nbatch 1 producer=7 txn", open: open, want: "U2b, U13"},
		{name: "non-transactional record after an open transaction", log: log, response: "lso 1\nhw 3\nfetch 2\nbatch 2", open: open, want: "U2b"},
		{name: "LSO at the only known open transaction", log: log, response: "lso 2\nhw 3\nbatch 0", open: []model.OpenTxn{{ProducerID: 8, First: 2}}},
		{name: "an open transaction below the log start", log: log, response: "log-start 2\nlso 2\nhw 3\nfetch 2", open: open},
		{name: "read_uncommitted ignores open transactions", log: log, response: "aborted null\nlso 3\nhw 3\n" + log, uncommitted: true, open: open},
	})
}

func TestListOffsetsMatchesFetch(t *testing.T) {
	for _, c := range []struct {
		name string
		ends model.EndOffsets
		want []string
	}{
		{"no open transaction", model.EndOffsets{LatestUncommitted: 5, LatestCommitted: 5, HighWatermark: 5, LastStableOffset: 5}, nil},
		{"open transaction", model.EndOffsets{LatestUncommitted: 5, LatestCommitted: 3, HighWatermark: 5, LastStableOffset: 3}, nil},
		{"isolation ignored", model.EndOffsets{LatestUncommitted: 5, LatestCommitted: 5, HighWatermark: 5, LastStableOffset: 3}, []string{"U12"}},
		{"LSO at both isolation levels", model.EndOffsets{LatestUncommitted: 3, LatestCommitted: 3, HighWatermark: 5, LastStableOffset: 3}, []string{"U12"}},
		{"no offset at read_committed", model.EndOffsets{LatestUncommitted: 5, LatestCommitted: -1, HighWatermark: 5, LastStableOffset: 5}, []string{"U12"}},
	} {
		t.Run(c.name, func(t *testing.T) { require.Equal(t, c.want, names(model.CheckConsistentEndOffsets(c.ends))) })
	}
}

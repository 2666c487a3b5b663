package model_test

import "testing"

// twoProducers is a log in which producer 8 aborts while producer 7 has an open
// transaction, which later commits.
const twoProducers = `
	batch  0-1 producer=7 txn
	batch  2   producer=8 txn
	batch  3
	abort  4   producer=8
	commit 5   producer=7
`

// alternating is a log in which one producer alternates commits and aborts.
const alternating = `
	batch  0-1 producer=7 txn
	commit 2   producer=7
	batch  3-4 producer=7 txn
	batch  5   producer=7 txn
	abort  6   producer=7
	batch  7   producer=7 txn
	commit 8   producer=7
	batch  9   producer=7 txn
	abort  10  producer=7
	batch  11  producer=7 txn
	commit 12  producer=7
`

func TestAbortedBatchesAreCovered(t *testing.T) {
	check(t, []ruleCase{
		{name: "listed", log: twoProducers, response: "aborted producer=8 first=2" + twoProducers},
		{name: "not listed", log: twoProducers, response: twoProducers, want: "U3, U13"},
		{name: "null list", log: twoProducers, response: "aborted null" + twoProducers, want: "U3, U13"},
		{name: "the wrong producer listed", log: twoProducers, response: "aborted producer=7 first=0" + twoProducers, want: "U3, U4, U13"},
		{name: "first offset after the batch", log: twoProducers, response: "aborted producer=8 first=3" + twoProducers, want: "U3, U4, U13"},
		{name: "first offset before the batch", log: twoProducers, response: "aborted producer=8 first=1" + twoProducers, want: "U4"},
		{
			name: "only the first of two transactions listed", log: alternating, response: "aborted producer=7 first=3" + alternating,
			want: "U3, U13",
		},
		{
			name: "only the second of two transactions listed", log: alternating, response: "aborted producer=7 first=9" + alternating,
			want: "U3, U13",
		},
		{
			name: "both transactions listed", log: alternating, response: "aborted producer=7 first=3\naborted producer=7 first=9" + alternating,
		},
		{
			name: "marker beyond the response", log: twoProducers,
			response: `aborted producer=8 first=2
				hw 6
				batch 0-1 producer=7 txn
				batch 2   producer=8 txn`,
		},
		{
			name: "marker beyond the response, not listed", log: twoProducers,
			response: `hw 6
				batch 0-1 producer=7 txn
				batch 2   producer=8 txn`,
			want: "U3, U13",
		},
		{
			name: "transaction starts before the fetch offset", log: alternating,
			response: `fetch 5
				aborted producer=7 first=3
				hw 13
				batch 5 producer=7 txn
				abort 6 producer=7`,
		},
		{
			name: "fetch offset inside an aborted batch", log: alternating,
			response: `fetch 4
				aborted producer=7 first=3
				hw 13
				batch 3-4 producer=7 txn
				batch 5   producer=7 txn
				abort 6   producer=7`,
		},
		{
			name: "fetch offset inside an aborted batch, not listed", log: alternating,
			response: `fetch 4
				hw 13
				batch 3-4 producer=7 txn
				batch 5   producer=7 txn
				abort 6   producer=7`,
			want: "U3, U13",
		},
		{name: "not required at read_uncommitted", log: twoProducers, response: "aborted null" + twoProducers, uncommitted: true},
	})
}

func TestListedTransactionsAreAborted(t *testing.T) {
	const rest = `
		hw 13
		batch  7   producer=7 txn
		commit 8   producer=7
	`
	check(t, []ruleCase{
		{name: "list trimmed to the response", log: alternating, response: "fetch 7" + rest},
		{name: "entry beyond the returned batches", log: alternating, response: "fetch 7\naborted producer=7 first=9" + rest},
		{
			name: "fetch offset after the abort marker", log: alternating,
			response: "fetch 7\naborted producer=7 first=3" + rest, want: "U4, U13",
		},
		{
			name: "fetch offset at the abort marker", log: alternating,
			response: "fetch 6\naborted producer=7 first=3\nabort 6 producer=7" + rest,
		},
		{
			name: "committed transaction listed", log: alternating,
			response: "fetch 7\naborted producer=7 first=7" + rest, want: "U4, U13",
		},
		{
			name: "unknown producer listed", log: alternating,
			response: "fetch 7\naborted producer=9 first=7" + rest, want: "U4",
		},
		{
			name: "first offset at a marker", log: alternating,
			response: "fetch 7\naborted producer=7 first=8" + rest, want: "U4",
		},
		{
			name: "negative first offset", log: alternating,
			response: "fetch 7\naborted producer=7 first=-1" + rest, want: "U4, U13",
		},
		{
			name: "first offset one too high", log: alternating,
			response: "fetch 3\naborted producer=7 first=4\nbatch 3-4 producer=7 txn\nbatch 5 producer=7 txn\nabort 6 producer=7\nhw 13",
			want:     "U4",
		},
		{
			name: "empty transaction listed", log: `
				batch  0 producer=7 txn
				commit 1 producer=7
				abort  2 producer=8
				batch  3 producer=8 txn
				commit 4 producer=8`,
			response: `fetch 2
				aborted producer=8 first=1
				abort  2 producer=8
				batch  3 producer=8 txn
				commit 4 producer=8`,
			want: "U4",
		},
		{
			name: "open transaction listed", log: "batch 0\nbatch 1 producer=7 txn", quiescent: true,
			response: "aborted producer=7 first=1\nlso 1\nhw 2\nbatch 0", want: "U4",
		},
		{
			name: "the marker may be above the high watermark under load", log: "batch 0\nbatch 1 producer=7 txn",
			response: "aborted producer=7 first=1\nlso 1\nhw 2\nbatch 0",
		},
		{
			name: "entry beyond the log end is ignored", log: "batch 0\nbatch 1",
			response: "aborted producer=7 first=9\nhw 2\nbatch 0\nbatch 1",
		},
	})
}

func TestAbortedListFormat(t *testing.T) {
	overlapping := `
		batch 0 producer=7 txn
		batch 1 producer=8 txn
		batch 2
		abort 3 producer=8
		abort 4 producer=7
	`
	check(t, []ruleCase{
		{name: "ordered by marker", log: overlapping, response: "aborted producer=8 first=1\naborted producer=7 first=0" + overlapping},
		{name: "ordered by first offset", log: overlapping, response: "aborted producer=7 first=0\naborted producer=8 first=1" + overlapping},
		{name: "a duplicate", log: overlapping, response: "aborted producer=8 first=1\naborted producer=7 first=0\naborted producer=8 first=1" + overlapping, want: "U5"},
		{name: "one producer's entries out of order", log: alternating, response: "aborted producer=7 first=9\naborted producer=7 first=3" + alternating, want: "U5 warning"},
		{name: "null with nothing aborted", log: "batch 0", response: "aborted null\nbatch 0"},
		{name: "empty with nothing aborted", log: "batch 0"},
		{name: "null at read_uncommitted", log: "batch 0", response: "aborted null\nbatch 0", uncommitted: true},
		{name: "empty at read_uncommitted", log: "batch 0", uncommitted: true, want: "U6 info"},
		{name: "aborted transactions at read_uncommitted", log: twoProducers, response: "aborted producer=8 first=2" + twoProducers, uncommitted: true, want: "U6"},
	})
}

// Some responses pass every other rule and still make a client deliver the wrong
// records.
func TestFilteringYieldsCommittedRecords(t *testing.T) {
	check(t, []ruleCase{
		{
			name: "committed batch omitted", log: "batch 0\nbatch 1\nbatch 2",
			response: "batch 0\nbatch 2", want: "U13",
		},
		{
			name: "batch at the fetch offset omitted", log: "batch 0\nbatch 1\nbatch 2",
			response: "batch 1\nbatch 2", want: "U13",
		},
		{
			name: "aborted batches omitted", log: twoProducers,
			response: "hw 6\nbatch 0-1 producer=7 txn\nbatch 3\ncommit 5 producer=7",
		},
		{
			name: "commit marker omitted", log: "batch 0 producer=7 txn\ncommit 1 producer=7\nbatch 2",
			response: "hw 3\nbatch 0 producer=7 txn\nbatch 2",
		},
		{
			name: "omitted abort marker hides the next transaction", log: alternating,
			response: `fetch 3
				aborted producer=7 first=3
				hw 13
				batch  3-4 producer=7 txn
				batch  5   producer=7 txn
				batch  7   producer=7 txn
				commit 8   producer=7`,
			want: "U13",
		},
		{
			name: "records of an open transaction", log: "batch 0\nbatch 1 producer=7 txn",
			response: "batch 0\nbatch 1 producer=7 txn", want: "U13",
		},
		{
			name: "transaction committed after the response", log: "batch 0\nbatch 1 producer=7 txn\ncommit 2 producer=7\nbatch 3",
			response: "lso 1\nhw 2\nbatch 0",
		},
	})
}

func TestRulesAfterDeletionAndCompaction(t *testing.T) {
	const inside = `
		log-start 5
		batch  5   producer=7 txn
		abort  6   producer=7
		batch  7   producer=7 txn
		commit 8   producer=7
	`
	const within = `
		log-start 4
		batch  3-4 producer=7 txn
		batch  5   producer=7 txn
		abort  6   producer=7
	`
	check(t, []ruleCase{
		{name: "entry below the log start", log: inside, response: "fetch 5\naborted producer=7 first=3" + inside},
		{name: "partly deleted transaction not listed", log: inside, response: "fetch 5" + inside, want: "U3, U13"},
		{
			name: "stale entry below the log start", log: inside,
			response: "fetch 7\naborted producer=7 first=3\nlog-start 5\nbatch 7 producer=7 txn\ncommit 8 producer=7", want: "U4, U13",
		},
		{
			name: "unknown producer listed below the log start", log: inside,
			response: "fetch 5\naborted producer=7 first=3\naborted producer=9 first=1" + inside, want: "U4",
		},
		{
			name: "marker deleted after the response", log: inside,
			response: "fetch 1\naborted producer=7 first=1\nlog-start 0\nlso 4\nhw 4\nbatch 1 producer=7 txn\nabort 2 producer=7\nbatch 3-4 producer=7 txn",
		},
		{
			name: "marker deleted after the response, next marker is a commit", log: "log-start 7\nbatch 7 producer=7 txn\ncommit 8 producer=7",
			response: "fetch 3\naborted producer=7 first=3\nlog-start 0\nhw 9\nbatch 3-4 producer=7 txn\nbatch 5 producer=7 txn\nabort 6 producer=7",
		},
		{
			name: "all markers of the producer deleted", log: "log-start 7\nbatch 7",
			response: "fetch 3\naborted producer=7 first=3\nlog-start 0\nhw 8\nbatch 3-4 producer=7 txn\nbatch 5 producer=7 txn\nabort 6 producer=7",
		},
		{name: "first offset after the first remaining batch", log: inside, response: "fetch 5\naborted producer=7 first=6" + inside, want: "U3, U4, U13"},
		{name: "log start inside a batch", log: within, response: "fetch 4\naborted producer=7 first=3" + within},
		{name: "log start inside a batch, not listed", log: within, response: "fetch 4" + within, want: "U3, U13"},
		{
			name: "compacted committed batch",
			log:  "batch 0-4 producer=7 txn records=1,3\ncommit 5 producer=7\nbatch 6",
		},
		{
			name: "empty data batch", log: "empty 0-4 producer=7 txn\nabort 5 producer=7\nbatch 6",
			response: "aborted producer=7 first=0\nempty 0-4 producer=7 txn\nabort 5 producer=7\nbatch 6",
		},
		{
			name: "empty control batch", log: "batch 0\nempty 1 producer=7 txn control\nbatch 2 producer=7 txn\ncommit 3 producer=7",
		},
	})
}

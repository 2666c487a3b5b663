package model_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/model"
)

func TestBatchFormat(t *testing.T) {
	const log = "batch 0-1\nbatch 2-3\nbatch 4-5"
	check(t, []ruleCase{
		{name: "whole", log: log},
		{name: "from the middle of a batch", log: log, response: "fetch 1\n" + log},
		{name: "trailing partial batch", log: log, response: "batch 0-1\nbatch 2-3\nbatch 4-5 cut=9"},
		{name: "trailing partial header", log: log, response: "batch 0-1\nbatch 2-3\nbatch 4-5 keep=11\nhw 6"},
		{name: "nothing", log: log, response: "hw 6"},
		{name: "compressed", log: "batch 0-3 codec=zstd\nbatch 4 codec=lz4\nbatch 5 codec=gzip\nbatch 6 codec=snappy\nbatch 7 codec=xerial"},
		{name: "a batch before the fetch offset", log: log, response: "fetch 2\n" + log, want: "U7"},
		{name: "CRC mismatch", log: log, response: "batch 0-1\nbatch 2-3 flip=-1\nbatch 4-5", want: "U7, U11 warning"},
		{name: "CRC mismatch in a marker", log: "abort 0 producer=7", response: "abort 0 producer=7 set=17:00000000", want: "U7, U11 warning"},
		{name: "duplicate batch", log: log, response: "batch 0-1\nbatch 0-1\nbatch 2-3", want: "U7, U13"},
		{name: "batches that overlap", log: log, response: "batch 0-1\nbatch 1-3", want: "U7, U11 warning, U13"},
		{name: "batches in the wrong order", log: log, response: "batch 2-3\nbatch 0-1", want: "U7"},
		{name: "magic 1", log: log, response: "batch 0-1\nbatch 2-3 magic=1", want: "U7"},
		{name: "length less than the header size", log: log, response: "batch 0-1\nbatch 2-3 length=48", want: "U7"},
		{name: "a negative length", log: log, response: "batch 0-1\nbatch 2-3 length=-1", want: "U7"},
		{name: "a last offset below the base", log: log, response: "batch 0-1\nbatch 2-3 last-delta=-1", want: "U7"},
		{name: "more records than offsets", log: log, response: "batch 0-1\nbatch 2-3 count=3", want: "U7"},
		{name: "count exceeds the batch size", log: log, response: "batch 0-1\nbatch 2-3 last-delta=999 count=1000", want: "U7"},
		{name: "count exceeds the decompression limit", log: log, response: "batch 0-1\nbatch 2-3 codec=zstd last-delta=2147483646 count=2147483647", want: "U7"},
		{name: "fewer compressed records than declared", log: log, response: "batch 0-1\nbatch 2-3 codec=zstd last-delta=999 count=1000", want: "U7"},
		{name: "fewer records than declared", log: "batch 0-1\nbatch 2-9 records=2,3 count=4", want: "U7"},
		{name: "more records than declared", log: "batch 0-1\nbatch 2-9 records=2,3,4 count=2", want: "U7"},
		{name: "unknown codec", log: "batch 0-1\nbatch 2-3 codec=7", want: "U7"},
		{name: "corrupt compressed data", log: "batch 0-1\nbatch 2-3 codec=gzip payload=0102", want: "U7"},
		{name: "bytes after the last record", log: "batch 0-1\nbatch 2-3 trailing=1", want: "U7"},
		{name: "record after the batch's last offset", log: "batch 0-1 spoil=offset-delta:0", want: "U7"},
		{name: "a record that is longer than its fields", log: "batch 0-1 spoil=record-length:1", want: "U7"},
	})
}

func TestControlBatches(t *testing.T) {
	check(t, []ruleCase{
		{name: "an abort marker", log: "abort 0 producer=7"},
		{name: "a commit marker", log: "commit 0 producer=7 coordinator-epoch=12"},
		{name: "empty control batch", log: "empty 0 producer=7 txn control"},
		{name: "a longer value", log: "commit 0 producer=7 value=00010000000c0002"},
		{name: "a longer key", log: "commit 0 producer=7 key=0000000100"},
		{name: "no value", log: "commit 0 producer=7 value=null", want: "U8 warning"},
		{name: "a short value", log: "commit 0 producer=7 value=0000", want: "U8 warning"},
		{name: "unknown key version", log: "commit 0 producer=7 key=00010001", want: "U8 warning"},
		{name: "unknown control type", log: "control 0 producer=7 type=5", want: "U8 warning"},
		{name: "a key that is too short", log: "batch 0", response: "control 0 producer=7 key=0000", want: "U7"},
		{name: "two records", log: "abort 0-1 producer=7", want: "U8"},
		{name: "base sequence set", log: "abort 0 producer=7 sequence=3", want: "U8"},
		{name: "a negative producer ID", log: "abort 0 producer=-2", want: "U8"},
		{name: "not transactional", log: "empty 0 producer=7 control", want: "U8"},
	})
}

func TestRecordsNeverChange(t *testing.T) {
	const log = "batch 0-1 producer=7 txn\nbatch 2-3\nabort 4 producer=7\nbatch 5"
	at := func(text string) string { return "aborted producer=7 first=0\n" + text }
	check(t, []ruleCase{
		{name: "identical", log: log, response: at(log)},
		{name: "different value", log: log, response: at(strings.Replace(log, "batch 5", "batch 5 value=x", 1)), want: "U11"},
		{name: "different key", log: log, response: at(strings.Replace(log, "batch 5", "batch 5 key=x", 1)), want: "U11"},
		{name: "null instead of empty value", log: "batch 0 value=empty", response: "batch 0 value=null", want: "U11"},
		{name: "different header", log: "batch 0 headers=a:b", response: "batch 0 headers=a:c", want: "U11"},
		{name: "different timestamp", log: log, response: at(strings.Replace(log, "batch 5", "batch 5 timestamps=7", 1)), want: "U11"},
		{name: "different log append time", log: "batch 0 append-time=5", response: "batch 0 append-time=6", want: "U11"},
		{name: "different producer epoch", log: log, response: at(strings.Replace(log, "0-1 producer=7", "0-1 producer=7 epoch=1", 1)), want: "U11"},
		{name: "commit instead of abort", log: log, response: at(strings.Replace(log, "abort 4", "commit 4", 1)), want: "U11"},
		{name: "transactional bit cleared", log: log, response: at(strings.Replace(log, "0-1 producer=7 txn", "0-1 producer=7", 1)), want: "U11, U13"},
		{name: "recompressed", log: log, response: at(strings.Replace(log, "batch 5", "batch 5 codec=lz4", 1)), want: "U11 warning"},
		{name: "batches merged", log: "batch 0\nbatch 1\nbatch 2", response: "batch 0-2", want: "U11 warning"},
		{name: "batch split", log: "batch 0-2", response: "batch 0-1\nbatch 2", want: "U11 warning"},
		{name: "aborted batches merged", log: "batch 0 producer=7 txn\nbatch 1 producer=7 txn\nabort 2 producer=7", response: at("batch 0-1 producer=7 txn\nabort 2 producer=7"), want: "U11 warning"},
		{name: "aborted batch split and not listed", log: "batch 0-1 producer=7 txn\nabort 2 producer=7", response: "batch 0 producer=7 txn\nbatch 1 producer=7 txn\nabort 2 producer=7", want: "U3, U11 warning, U13"},
		{name: "batch split with a record missing", log: "batch 0-2", response: "hw 3\nbatch 0\nbatch 2", want: "U11 warning, U13"},
		{name: "record not in the log", log: "batch 0\nbatch 2", response: "batch 0\nbatch 1\nbatch 2", want: "U11, U13"},
		{name: "beyond the end of the log", log: "batch 0", response: "batch 0\nbatch 1"},
	})
}

func TestFormatErrorPosition(t *testing.T) {
	raw := parse(t, "batch 0-1\nbatch 2-3 magic=0").Records
	got, _, parseErr := model.Parse(raw)
	require.Len(t, got, 1)
	require.NotNil(t, parseErr)
	require.EqualValues(t, 2, parseErr.Offset)
	require.Equal(t, len(got[0].Raw), parseErr.Position)
	require.Equal(t, "byte 99, offset 2: magic 0, want 2", parseErr.Error())
}

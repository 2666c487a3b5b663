package main

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/rogpeppe/go-internal/testscript"

	bt "example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/segment"
)

// partitiondir DIR writes three segments with an aborted, a committed and an open
// transaction.
func writePartitionDir(ts *testscript.TestScript, _ bool, args []string) {
	ts.Check(writeSegments(ts.MkAbs(args[0])))
}

func writeSegments(dir string) error {
	err := os.MkdirAll(dir, 0o700)
	colored := bt.Data(0, 0).Each(func(r bt.Record) bt.Record { r.Value = []byte("\x1b[31m"); return r })
	for name, data := range map[string][]byte{
		"0.log":      bt.Log{colored, bt.Data(1, 2).Txn(7), bt.Data(3, 3).Txn(8)}.Bytes(),
		"4.log":      bt.Log{bt.Abort(4, 7), bt.Commit(5, 8)}.Bytes(),
		"4.txnindex": segment.IndexEntry{ProducerID: 7, FirstOffset: 1, LastOffset: 4, LastStableOffset: 3}.AppendTo(nil),
		"6.log":      bt.Log{bt.Data(6, 6), bt.Data(7, 8).Txn(9), bt.Data(9, 9)}.Bytes(),
	} {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, "0000000000000000000"+name), data, 0o600))
	}
	return err
}

// Package batchtest builds the record batches of a Fetch response for tests.
//
// It encodes with kmsg and the compression libraries and uses none of this
// module's decoding code, so fixtures cannot share a bug with the code under
// test.
//
// Tests can build a log in Go:
//
//	log := batchtest.Log{
//		batchtest.Data(0, 1).Txn(7),
//		batchtest.Data(2, 3).Txn(8).Codec(batchtest.LZ4),
//		batchtest.Abort(4, 7),
//		batchtest.Commit(5, 8),
//	}
//	records := log.Bytes()
//
// They can also use [Load] to read logs and expected results from scenario
// files, whose format is described in testdata/README.md:
//
//	scenarios, err := batchtest.Load(os.DirFS("../testdata/scenarios"))
//	require.NoError(t, err)
//	for _, s := range scenarios {
//		t.Run(s.Name, func(t *testing.T) {
//			got := read(s.Partition(), s.Fetch, s.Limit)
//			require.Equal(t, s.Visible, got.offsets, s.Doc)
//			require.Equal(t, s.Next, got.next, s.Doc)
//		})
//	}
//
// Default keys, values and timestamps are derived from the offset (see [Key],
// [Value] and [Timestamp]), so tests can detect a record with the wrong offset.
package batchtest

package pass_test

import (
	"os"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/abortset"
	"example.com/readcommitted/internal/pass"
	"example.com/readcommitted/internal/testkit/batchtest"
)

var loadScenarios = sync.OnceValues(func() ([]batchtest.Scenario, error) {
	return batchtest.Load(os.DirFS("../../testdata/scenarios"))
})

func scenarios(t testing.TB) []batchtest.Scenario {
	t.Helper()
	all, err := loadScenarios()
	require.NoError(t, err)
	require.NotEmpty(t, all)
	return all
}

// scan scans l with a new Scanner. list holds pairs of producer ID and first
// offset.
func scan(o pass.Options, l batchtest.Log, list ...int64) pass.Result {
	var s pass.Scanner
	return s.Scan(o, l.Bytes(), batchtest.Aborted(list...))
}

// bases returns the base offsets of the kept batches.
func bases(res pass.Result) []int64 {
	var out []int64
	for _, k := range res.Kept {
		out = append(out, k.Batch.BaseOffset())
	}
	return out
}

// decode decodes the kept batches up to the first error.
func decode(d *pass.Decoder, res pass.Result) ([]*kgo.Record, error) {
	var out []*kgo.Record
	for _, k := range res.Kept {
		var err error
		if out, err = d.Append(out, k); err != nil {
			return out, err
		}
	}
	return out, res.Err
}

func offsets(records []*kgo.Record) []int64 {
	var out []int64
	for _, r := range records {
		out = append(out, r.Offset)
	}
	return out
}

const (
	missing      = abortset.Missing
	contradicted = abortset.Contradicted
	duplicate    = abortset.Duplicate
	leaked       = abortset.Leaked
)

func plainAt(offset int64) batchtest.Batch { return batchtest.Data(offset, offset) }

func txnAt(offset, producer int64) batchtest.Batch { return plainAt(offset).Txn(producer) }

// withBadCRC corrupts the last batch.
func withBadCRC(response ...batchtest.Entry) []byte {
	records := batchtest.Log(response).Bytes()
	records[len(records)-1] ^= 1
	return records
}

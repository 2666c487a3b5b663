package bench

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/bench/internal/dataset"
	"example.com/readcommitted/internal/testkit/batchtest"
)

const (
	responseBytes = 1 << 20 // approximate response size
	valueBytes    = 100     // record value size
	batchesPerTxn = 4       // data batches before each marker
	txnsPerRound  = 10      // adding whole rounds keeps the aborted percentage exact
)

// workload is one combination of benchmark parameters.
type workload struct {
	codec   batchtest.Codec
	records int  // per batch
	aborted int  // percentage of transactions
	headers bool // four on each record
}

func (c workload) String() string {
	name := fmt.Sprintf("codec=%s/records=%d/aborted=%d", c.codec, c.records, c.aborted)
	if c.headers {
		name += "/headers=4"
	}
	return name
}

// workloads returns the workloads whose responses list only the aborted transactions
// that they contain.
func workloads() []workload {
	var all []workload
	for _, codec := range []batchtest.Codec{batchtest.None, batchtest.LZ4, batchtest.Zstd, batchtest.ZstdStream} {
		for _, records := range []int{1, 100} {
			for _, aborted := range []int{0, 50, 90, 100} {
				all = append(all, workload{codec: codec, records: records, aborted: aborted})
			}
		}
		all = append(all, workload{codec: codec, records: 100, headers: true})
	}
	return all
}

// response returns about 1 MiB of sequential transactions from ten producers in
// rotation. Each has four batches and a marker, and aborts are evenly spaced.
func (c workload) response() *kmsg.FetchResponseTopicPartition {
	var (
		log    batchtest.Log
		list   []int64
		values = newValues()
		size   int
		offset int64
	)
	values.headers = c.headers
	for size < responseBytes {
		round := 0
		for txn := range txnsPerRound {
			producer := int64(1000 + txn)
			aborted := (txn+1)*c.aborted/100 > txn*c.aborted/100
			if aborted {
				list = append(list, producer, offset)
			}
			for range batchesPerTxn {
				b := values.batch(offset, c.records).Txn(producer).Codec(c.codec)
				raw := batchtest.Raw(b.Bytes())
				log = append(log, raw)
				offset = offset + int64(c.records)
				round = round + len(raw)
			}
			marker := batchtest.Commit(offset, producer)
			if aborted {
				marker = batchtest.Abort(offset, producer)
			}
			log = append(log, marker)
			offset = offset + 1
		}
		size += round
		if size+round/2 > responseBytes {
			break
		}
	}
	return log.Partition(batchtest.Aborted(list...))
}

// values generates record values that compress like small JSON documents: fixed
// field names and words, with about 40% random digits.
type values struct {
	bytes   int
	random  *rand.Rand
	headers bool
}

func newValues() *values { return &values{random: rand.New(rand.NewPCG(1, 2)), bytes: valueBytes} }

var words = []string{"pending", "shipped", "settled", "revoked", "created", "invoice", "payment", "account"}

func (v *values) next(offset int64) []byte {
	s := fmt.Sprintf(`{"id":"%016x","state":"%s","kind":"%s","amount":%d,"reference":"%016x","sequence":%d`,
		v.random.Uint64(), words[v.random.IntN(len(words))], words[v.random.IntN(len(words))],
		v.random.IntN(1_000_000), v.random.Uint64(), offset)
	s += strings.Repeat(" ", max(0, v.bytes-len(s)))
	return []byte(s[:v.bytes-1] + "}")
}

// batch returns n records with 8-byte keys, starting at offset.
func (v *values) batch(offset int64, n int) batchtest.Batch {
	records := make([]batchtest.Record, n)
	for i := range records {
		at := offset + int64(i)
		records[i] = batchtest.Record{
			Offset:    at,
			Timestamp: batchtest.Timestamp(at),
			Key:       fmt.Appendf(nil, "%08d", at%1000),
			Value:     v.next(at),
		}
		if v.headers {
			records[i].Headers = dataset.TracingHeaders(v.random)
		}
	}
	return batchtest.Data(offset, offset+int64(n)-1).With(records...)
}

// listWorkload is a workload with fixed data and a variable number of listed aborted
// transactions.
type listWorkload struct {
	entries int
	kind    string // kind of the extra entries: ahead or foreign
}

const (
	ahead   = "ahead"   // same producers, transactions that start after the last batch
	foreign = "foreign" // producers with no batch in the response
)

func (c listWorkload) String() string {
	return fmt.Sprintf("codec=none/records=100/aborted=50/list=%d/others=%s", c.entries, c.kind)
}

func listWorkloads() []listWorkload {
	var all []listWorkload
	for _, kind := range []string{ahead, foreign} {
		for entries := 1; entries <= 1_000_000; entries *= 10 {
			all = append(all, listWorkload{entries, kind})
		}
	}
	return all
}

// response returns two interleaved transactions. The first is aborted and is the
// only list entry that affects the data. Brokers list aborted transactions up to
// the end of the segment, so a small response can carry a long list.
func (c listWorkload) response() *kmsg.FetchResponseTopicPartition {
	const aborted, committed = 1000, 1001
	var (
		log    batchtest.Log
		values = newValues()
		size   int
		offset int64
	)
	for size < responseBytes {
		for _, producer := range []int64{aborted, committed} {
			raw := batchtest.Raw(values.batch(offset, 100).Txn(producer).Bytes())
			log = append(log, raw)
			offset = offset + 100
			size = size + len(raw)
		}
	}
	log = append(log, batchtest.Abort(offset, aborted), batchtest.Commit(offset+1, committed))
	list := make([]int64, 0, 2*c.entries)
	list = append(list, aborted, 0)
	for i := int64(1); i < int64(c.entries); i++ {
		if c.kind == ahead {
			list = append(list, aborted+i%2, offset+2+10*i)
		} else {
			list = append(list, 2000+i%50_000, i%offset)
		}
	}
	return log.Partition(batchtest.Aborted(list...))
}

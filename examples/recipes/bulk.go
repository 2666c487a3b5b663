package recipes

import (
	"context"
	"encoding/json"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

// Invoice is a record's value, and a row.
type Invoice struct{ ID int }

// InBulk configures a worker that inserts up to 5,000 rows a call. insert must ignore rows that it already has.
func InBulk(insert func(context.Context, []Invoice) error) rcworker.Config {
	write := func(ctx context.Context, records []*kgo.Record) error {
		rows, bad := make([]Invoice, len(records)), rcworker.BadRecords{}
		for i, r := range records {
			if err := json.Unmarshal(r.Value, &rows[i]); err != nil {
				bad[r] = err
			}
		}
		if len(bad) > 0 {
			return bad // these become dead letters, and the next call has the others
		}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		return insert(ctx, rows)
	}
	return rcworker.Config{
		HandleBatch: write, BatchSize: 5000, BatchBytes: 8 << 20, BatchWait: time.Second, MixPartitions: true,
		Retries: math.MaxInt, DeadLetterTopic: "orders.dead",
	}
}

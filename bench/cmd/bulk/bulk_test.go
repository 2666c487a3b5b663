package main

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/site"
)

func TestContestantsInsertEveryRecord(t *testing.T) {
	for _, c := range contestants {
		t.Run(c.id, func(t *testing.T) {
			t.Parallel()
			cluster, err := kfake.NewCluster(kfake.NumBrokers(1))
			require.NoError(t, err)
			defer cluster.Close()
			at, err := site.Connect(cluster.ListenAddrs()[0])
			require.NoError(t, err)
			defer at.Close()

			db, err := measureBacklog(t.Context(), at, c, fill.Keyed{Partitions: 3, Records: 2 * batchSize, Keys: 100})
			require.NoError(t, err)
			require.GreaterOrEqual(t, db.inserts, 2)

			db, err = measureLive(t.Context(), at, c, 3, 500, 100*time.Millisecond)
			require.NoError(t, err)
			require.Equal(t, 50, db.records)
			require.GreaterOrEqual(t, db.longest, insertTime)
		})
	}
}

package consume

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/rcconsumer"
)

func TestSkippedAbortedRecordsAreNoWrongOutput(t *testing.T) {
	rng := offsetRange{topic: "orders", until: 6, timeBounds: timeBounds{fromMillis: 100, skipEnd: 6}}
	r := newReader(&fakeSource{}, []offsetRange{rng}, byOffset, io.Discard, 0)
	r.verdicts.begin(rng)
	r.verdicts.OnAnomaly(rcconsumer.Anomaly{Kind: rcconsumer.AnomalyKindLeaked, Topic: "orders", Offset: 3, MarkerOffset: 4})

	records := []*kgo.Record{{Offset: 3, Timestamp: time.UnixMilli(99)}, {Offset: 5, Timestamp: time.UnixMilli(100)}}
	fetches := kgo.Fetches{{Topics: []kgo.FetchTopic{{Topic: "orders", Partitions: []kgo.FetchPartition{{Records: records}}}}}}
	r.applyTimes(fetches)
	require.NoError(t, r.printAll(fetches))
	r.recordCovered(r.partitions)
	require.EqualValues(t, 1, r.partitions[0].printed)
	require.NoError(t, r.verdicts.finish(cli.NewApp(nil, io.Discard, io.Discard)))
}

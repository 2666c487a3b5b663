package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// mostlyOverwritten returns large records that fill segments, and small ones that the cleaner must keep.
func mostlyOverwritten(random *rand.Rand) *kgo.Record {
	time.Sleep(20 * time.Millisecond) // limits the write rate
	if random.IntN(4) == 0 {
		return kgo.KeyStringRecord(fmt.Sprint(random.Int()), "v")
	}
	return kgo.KeySliceRecord(fmt.Append(nil, random.IntN(5)), make([]byte, 60_000))
}

func TestRealCleanerRaceMakesNoReplicaFaulty(t *testing.T) {
	c := kafkatest.RacingCleaner(t, 2)
	config := kafkatest.BusyCleanerTopic()
	config.Replication = 2
	topic := c.Topic(t, config)
	writeTransactions(t, c, topic, 3, mostlyOverwritten)
	kafkatest.Wait(t, "stable records", func(ctx context.Context) (string, bool) {
		lso, err := c.LSO(ctx, topic, 0)
		return fmt.Sprint(lso, err), lso > 300
	})
	audits, transient := 0, map[string]int{}
	for began := time.Now(); audits < 20 || time.Since(began) < *auditFor; audits++ {
		report := auditHealthy(t, topic, "-b", c.Addrs()[0], "--from", "-200", fmt.Sprint("--replicas=", audits%2 == 0))
		for _, f := range report.Partitions[0].TransientFindings {
			transient[f.Rule]++
		}
	}
	t.Logf("%d audits; transient findings: %v", audits, transient)
}

package rcconsumer_test

import (
	"os"
	"testing"

	"go.uber.org/goleak"

	"example.com/readcommitted/internal/batchtest"
	"example.com/readcommitted/internal/kafkatest"
)

func TestMain(m *testing.M) {
	if runKilledApp() || runCopierApp() {
		return
	}
	// The shared zstd encoder creates its channels on first use, which must happen
	// outside any synctest bubble. Likewise, kgo's decompressor must not decode
	// zstd in a bubble, because a finalizer closes it from outside.
	batchtest.Zstd.Compress([]byte("warm up"))
	if os.Getenv("KAFKA_TEST") == "" { // real brokers need the processors
		kafkatest.RaiseParallelism()
	}
	goleak.VerifyTestMain(m, kafkatest.LeakOptions()...)
}

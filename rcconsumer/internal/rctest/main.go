package rctest

import (
	"io"
	"log"
	"os"
	"testing"

	"go.uber.org/goleak"

	"example.com/readcommitted/internal/testkit/batchtest"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// Main is the TestMain of a package that uses the kit. It runs the tests, fails if
// they leak goroutines, and exits.
func Main(m *testing.M) {
	// The shared zstd encoder creates its channels on first use, which must happen
	// outside any synctest bubble. Likewise, kgo's decompressor must not decode
	// zstd in a bubble, because a finalizer closes it from outside.
	batchtest.Zstd.Compress([]byte("warm up"))
	if os.Getenv("KAFKA_TEST") == "" { // real brokers need the processors
		kafkatest.RaiseParallelism()
	}
	goleak.VerifyTestMain(m, kafkatest.LeakOptions()...)
}

// QuietMain is like [Main], and discards the default log. Many tests cause loss events, whose lines would bury a failure.
func QuietMain(m *testing.M) {
	log.SetOutput(io.Discard)
	Main(m)
}

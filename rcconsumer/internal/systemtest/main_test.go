package systemtest

import (
	"testing"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

func TestMain(m *testing.M) {
	if runKilledApp() || runCopierApp() { // tests start this binary as their child processes
		return
	}
	kafkatest.RunNoneWithoutBrokers()
	rctest.Main(m)
}

package brokers

import (
	"testing"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestMain(m *testing.M) {
	kafkatest.RunNoneWithoutBrokers()
	m.Run()
}

func TestFails(t *testing.T) {
	t.Fatal("the test has run")
}

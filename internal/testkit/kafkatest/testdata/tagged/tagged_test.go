package tagged

import (
	"testing"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

func TestMain(m *testing.M) {
	kafkatest.EnsureSynctests()
	m.Run()
}

func TestFails(t *testing.T) {
	kafkatest.NeedsSynctests(t)
	t.Fatal("the test has run")
}

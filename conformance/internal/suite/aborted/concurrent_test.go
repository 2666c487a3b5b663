package aborted

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness"
	"example.com/readcommitted/conformance/internal/model"
)

func TestDeliveryViolation(t *testing.T) {
	ended := time.Now()
	before, after := ended.Add(-time.Millisecond), ended.Add(time.Millisecond)
	committed := &harness.ExpectedTxn{Outcome: model.Committed, EndSent: ended}
	aborted := &harness.ExpectedTxn{Outcome: model.Aborted, EndSent: ended}
	tests := []struct {
		name string
		run  *harness.ExpectedTxn
		at   time.Time
		want string
	}{
		{"committed", committed, after, ""},
		{"at commit time", committed, ended, ""},
		{"early", committed, before, "1ms before its commit was sent"},
		{"aborted", aborted, after, "from an aborted transaction"},
		{"aborted later", aborted, before, "from a transaction that was aborted 1ms later"},
		{"open", &harness.ExpectedTxn{Outcome: model.Open}, after, "from a transaction that never ended"},
		{"unknown", nil, after, "but never produced"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) { require.Equal(t, tt.want, deliveryViolation(tt.run, tt.at)) })
	}
}

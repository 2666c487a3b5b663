package conformance_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

// TestStandardProfilePassesThroughProxy covers the slower standard profile.
func TestSmokeProfilePasses(t *testing.T) {
	kafkatest.EachVirtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report, err := conformance.Run(t.Context(), conformance.Config{
			Options: c.Options(), RunID: "test0001", Profile: conformance.Smoke,
		})
		require.NoError(t, err)
		require.Empty(t, report.Left)
		t.Log(report.Judged)
		for _, r := range report.Results {
			if r.Outcome == conformance.Pass || r.Outcome == conformance.Skip {
				continue
			}
			text, err := json.MarshalIndent(r, "", " ")
			require.NoError(t, err)
			t.Logf("%s", text)
			// kfake has known deviations from Kafka.
			if c.Fake() == nil && r.Outcome != conformance.Warn {
				t.Errorf("%s: %s %s", r.ID, r.Outcome, r.Reason)
			}
		}
	})
}

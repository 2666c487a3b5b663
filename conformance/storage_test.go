package conformance

import (
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/conformance/internal/harness/harnesstest"
	"example.com/readcommitted/internal/kafkatest"
)

// These scenarios wait for the log cleaner, so the profiles that other tests run
// exclude them.
func TestCompactionScenariosPass(t *testing.T) {
	t.Parallel()
	c := kafkatest.Real(t, kafkatest.Config{})
	report, err := Run(t.Context(), Config{
		Options: c.Options(), RunID: harnesstest.RunID(t), Select: []string{"S-03", "S-04", "S-10"},
	})
	require.NoError(t, err)
	require.Empty(t, report.Left)
	for _, r := range report.Results {
		t.Log(r.ID, r.Outcome, r.Reason, r.Duration, r.Facts)
		require.Equal(t, Pass, r.Outcome, "%s: %s\n%s", r.ID, r.Reason, formatFindings(r))
	}
}

func TestUnimplementedScenariosAreSkipped(t *testing.T) {
	t.Parallel()
	outline, err := Outline(Config{Select: []string{"S-08", "X-05"}})
	require.NoError(t, err)
	for _, s := range outline.Scenarios {
		require.Equal(t, ReasonNotBuilt, s.Skipped)
	}
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		report, err := Run(t.Context(), Config{Options: c.Options(), RunID: harnesstest.RunID(t), Select: []string{"S-08"}})
		require.NoError(t, err)
		require.Equal(t, Skip, report.Results[0].Outcome)
		require.True(t, notApplicable(report.Results[0].Reason))
	})
}

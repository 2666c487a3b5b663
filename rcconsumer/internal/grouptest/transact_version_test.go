package grouptest

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/testnet"
	"example.com/readcommitted/rcconsumer/internal/rctest"
)

// txnRequests records the transactional requests on a link as "name vN".
type txnRequests struct {
	mu   sync.Mutex
	sent []string
}

func (r *txnRequests) record(req testnet.Request) (lose bool) {
	if key := req.Key(); key == kmsg.AddOffsetsToTxn || key == kmsg.EndTxn {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.sent = append(r.sent, fmt.Sprintf("%s v%d", key.Name(), req.Version()))
	}
	return false
}

// take returns the distinct requests since the previous call.
func (r *txnRequests) take() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	sent := slices.Compact(slices.Sorted(slices.Values(r.sent)))
	r.sent = nil
	return sent
}

func setTransactionVersion(t *testing.T, c *kafkatest.Cluster, level int16) {
	t.Helper()
	const feature, safeDowngrade = "transaction.version", 2
	update := kmsg.UpdateFeaturesRequestFeatureUpdate{Feature: feature, MaxVersionLevel: level, UpgradeType: 1}
	if level < 2 {
		update.UpgradeType = safeDowngrade
	}
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.FeatureUpdates = append(req.FeatureUpdates, update)
	client := c.Client(t)
	resp, err := req.RequestWith(t.Context(), client)
	require.NoError(t, err)
	require.NoError(t, kerr.ErrorForCode(resp.ErrorCode))
	kafkatest.Wait(t, fmt.Sprint(feature, level), func(ctx context.Context) (string, bool) {
		versions, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, client)
		return fmt.Sprint(err), err == nil && slices.ContainsFunc(versions.FinalizedFeatures, func(f kmsg.ApiVersionsResponseFinalizedFeature) bool {
			return f.Name == feature && f.MaxVersionLevel == level
		})
	})
}

func TestRealTransactSessionFollowsARaisedTransactionVersion(t *testing.T) {
	t.Parallel()
	kafkatest.EachVirtual(t, kafkatest.Config{Private: true, Version: "4.4.0"}, func(t *testing.T, c *kafkatest.Cluster) {
		setTransactionVersion(t, c, 1)
		withOutput, without := rctest.NewETL(t, c, kgo.AutoCommitInterval(time.Hour)), rctest.NewETL(t, c, kgo.AutoCommitInterval(time.Hour))
		steps := map[*rctest.ETL]func(string){withOutput: withOutput.Copy, without: without.Read}
		var requests txnRequests
		for e, step := range steps {
			e.Link.SetRule(requests.record)
			step("a")
			e.RequireCommit()
			require.Equal(t, []string{"AddOffsetsToTxn v4", "EndTxn v4"}, requests.take())
		}

		setTransactionVersion(t, c, 2)
		for e, step := range steps {
			e.Link.Lose(1, kmsg.Metadata) // kgo learns of the feature on a new connection
			_, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), e.Client().Kgo())
			require.NoError(t, err)
			e.Link.SetRule(requests.record)
			step("b")
			e.RequireCommit()
			if sent := requests.take(); e == withOutput {
				require.Equal(t, []string{"EndTxn v5"}, sent)
			}
			step("c")
			e.RequireCommit()
			require.Equal(t, []string{"EndTxn v5"}, requests.take())
		}
		withOutput.RequireOutput("abc")
	})
}

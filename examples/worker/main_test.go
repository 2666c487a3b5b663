//go:build linux

package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/testkit/servicetest"
)

func TestMain(m *testing.M) { servicetest.Main(m, main) }

// billingAPI counts the requests for each idempotency key. It charges invoice 1 at once, but never responds to that request.
type billingAPI struct {
	down     atomic.Bool // for invoice 2
	requests [5]atomic.Int32
}

func (api *billingAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	id, _ := strconv.Atoi(r.Header.Get("Idempotency-Key"))
	switch n := api.requests[id].Add(1); {
	case id == 1 && n == 1:
		<-r.Context().Done()
	case id == 2 && api.down.Load():
		w.WriteHeader(http.StatusServiceUnavailable)
	case id == 3:
		w.WriteHeader(http.StatusUnprocessableEntity)
	}
}

func TestServiceOutlastsFailuresAndADeploy(t *testing.T) {
	servicetest.EachCluster(t, []string{"orders", "orders.dead"}, func(t *testing.T, c *kafkatest.Cluster) {
		var api billingAPI
		api.down.Store(true)
		server := httptest.NewServer(&api)
		t.Cleanup(server.Close)
		for _, value := range []string{`{"id":2}`, "malformed", "{}", `{"id":1}`, `{"id":3}`, `{"id":4}`} {
			c.Produce(t, "orders", 0, kafkatest.Batch{Records: []kafkatest.Record{{Key: []byte(value), Value: []byte(value)}}})
		}
		settings := []string{"BROKER=" + c.Addrs()[0], "BILLING_URL=" + server.URL, "LISTEN=127.0.0.1:0"}
		p := servicetest.Start(t, settings...)
		p.AwaitPage("/metrics", `result="handled"} 2`)
		p.AwaitPage("/healthz", "handler_failing")
		p.Stop()

		api.down.Store(false)
		p = servicetest.Start(t, settings...)
		p.AwaitPage("/metrics", `result="handled"} 1`)
		p.Stop()
		servicetest.AwaitNoLag(t, c, "billing", "orders")
		require.Equal(t, []int32{0, 2, 1}, []int32{api.requests[0].Load(), api.requests[1].Load(), api.requests[4].Load()})
		require.ElementsMatch(t, []string{"malformed", "{}", `{"id":3}`}, servicetest.Values(t, c, "orders.dead"))
		require.Equal(t, []int64{3}, replayAll(t, c))

		c.Produce(t, "orders", 0, kafkatest.Values(`{"id":7,"account":"a","cents":12}`))
		servicetest.Start(t, append(settings, "BILLING_URL=")...).AwaitOutput(`invoice 7: 12 cents from "a"`)
	})
}

// replayAll returns the invoices that a replay charges. The malformed letters fail again.
func replayAll(t *testing.T, c *kafkatest.Cluster) (charged []int64) {
	cfg, opts := settings(c.Addrs()[0], biller{charge: func(_ context.Context, in invoice) error {
		charged = append(charged, in.ID)
		return nil
	}})
	require.ErrorContains(t, replay(t.Context(), cfg, opts, "0"), "positive age")
	require.ErrorContains(t, replay(t.Context(), cfg, opts, "all"), "failed again")
	return charged
}

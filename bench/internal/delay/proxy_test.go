package delay

import (
	"bytes"
	"context"
	"io"
	"net"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

func TestRequestsInFlightWaitConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Proxy{delay: time.Second}
		var frames, broker bytes.Buffer
		for id := range int32(3) {
			frames.Write(kmsg.NewRequestFormatter().AppendRequest(nil, kmsg.NewPtrFetchRequest(), id))
		}
		waiting, sent := make(chan request, 3), make(chan request, 3)
		start := time.Now()
		require.ErrorIs(t, p.receive(t.Context(), bytes.NewReader(frames.Bytes()), waiting), io.EOF)
		go func() { _ = forward(t.Context(), &broker, waiting, sent) }() // ends with the test
		for range 3 {
			<-sent
			require.Equal(t, p.delay, time.Since(start))
		}
		require.Equal(t, frames.Bytes(), broker.Bytes())
	})
}

func TestInvalidRequestSize(t *testing.T) {
	for _, b := range []byte{0, 0xff} {
		_, err := readRequest(bytes.NewReader(bytes.Repeat([]byte{b}, requestHeader)))
		require.ErrorContains(t, err, "request of")
	}
}

func TestClientsStayBehindTheProxy(t *testing.T) {
	for name, versions := range map[string]*kversion.Versions{"flexible": kversion.Stable(), "fixed": kversion.V2_3_0()} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
			require.NoError(t, err)
			defer cluster.Close()
			p, err := Start(cluster.ListenAddrs()[0], time.Millisecond)
			require.NoError(t, err)
			defer p.Close()
			require.Zero(t, p.Startup())
			client, err := kgo.NewClient(kgo.SeedBrokers(p.Addr()), kgo.MaxVersions(versions), kgo.ConsumeTopics("t"),
				kgo.ProducerBatchCompression(kgo.NoCompression()))
			require.NoError(t, err)
			defer client.Close()

			value := bytes.Repeat([]byte("x"), 500_000)
			require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: value}).FirstErr())
			records := client.PollFetches(ctx).Records()
			require.Len(t, records, 1)
			require.Equal(t, value, records[0].Value)
			require.Greater(t, p.Fetched(), int64(len(value)))
			require.Positive(t, p.Startup())

			coordinator, err := (&kmsg.FindCoordinatorRequest{CoordinatorKey: "g"}).RequestWith(ctx, client)
			require.NoError(t, err)
			require.Equal(t, p.Addr(), net.JoinHostPort(coordinator.Host, strconv.Itoa(int(coordinator.Port))))
		})
	}
}

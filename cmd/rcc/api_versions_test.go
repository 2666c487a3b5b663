package main

import (
	"io"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
)

// disconnectAbove closes each connection that sends a newer ApiVersions request.
func disconnectAbove(version int16) func(*testing.T, *shop) {
	return func(_ *testing.T, s *shop) {
		s.Fake().ControlKey(kmsg.ApiVersions.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			s.Fake().KeepControl()
			return nil, io.EOF, req.GetVersion() > version
		})
	}
}

func TestLowerApiVersionsHideNoOtherCause(t *testing.T) {
	t.Parallel()
	for version, want := range map[int16]string{-1: "may require TLS", 2: "SASL authentication failed"} {
		s := newShop(t)
		disconnectAbove(version)(t, s)
		var logins atomic.Int32
		s.Fake().ControlKey(kmsg.SASLAuthenticate.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
			logins.Add(1)
			return nil, nil, false
		})
		s.connection = append(s.connection, "-X", "sasl.password=wrong")
		code, _, stderr := brokerCommand{args: "count orders"}.run(t, s)
		require.Equal(t, cli.ExitError, code)
		require.Contains(t, stderr, want)
		require.LessOrEqual(t, logins.Load(), int32(2))
	}
}

func TestDemoWithLowerApiVersions(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	disconnectAbove(4)(t, s)
	code, _, stderr := brokerCommand{args: "demo"}.run(t, s)
	require.Equal(t, cli.ExitOK, code, stderr)
}

// Tansu closes the connection if v5 names a cluster, and the mock's response is malformed from v3 on.
func TestDialReachesNonconformingBrokers(t *testing.T) {
	for _, start := range []func(*testing.T) string{startTansu, startMock} {
		a, seeds := cli.NewApp(nil, nil, nil), []string{start(t)}
		client, err := a.Dial(t.Context(), seeds, a.ClientOptions("test", seeds))
		require.NoError(t, err)
		t.Cleanup(client.Close)
		metadata, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client)
		require.NoError(t, err)
		_, err = kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client.Broker(int(metadata.Brokers[0].NodeID)))
		require.NoError(t, err)
	}
}

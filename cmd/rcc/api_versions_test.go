package main

import (
	"bytes"
	"io"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/conformance"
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
		s.Fake().ControlKey(kmsg.SASLAuthenticate.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
			// The shop's own clients may still be logging in.
			if bytes.Contains(req.(*kmsg.SASLAuthenticateRequest).SASLAuthBytes, []byte("alice")) {
				logins.Add(1)
			}
			return nil, nil, false
		})
		s.connection = append(s.connection, "-X", "sasl.password=wrong")
		code, _, stderr := brokerCommand{args: "count orders"}.run(t, s)
		require.Equal(t, cli.ExitError, code)
		require.Contains(t, stderr, want)
		require.Equal(t, version >= 0, logins.Load() > 0)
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

func TestCheckBlamesOnlyTheBrokerForLowerApiVersions(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	disconnectAbove(3)(t, s)
	code, results := checkResults(t, []string{"P-16", "C-05"}, s.connection)
	require.Equal(t, cli.ExitOK, code)
	require.Equal(t, conformance.Warn, results["P-16"].Outcome)
	require.Equal(t, conformance.Pass, results["C-05"].Outcome)
}

// Tansu closes the connection if v5 names a cluster, and returns no partition for a Fetch without a wait.
func TestCommandsReadFromTansu(t *testing.T) {
	a, seeds := cli.NewApp(nil, nil, nil), []string{startTansu(t)}
	client, err := a.Dial(t.Context(), seeds, a.ClientOptions("test", seeds))
	require.NoError(t, err)
	defer client.Close()
	_, err = kadm.NewClient(client).CreateTopic(t.Context(), 1, 1, nil, "orders")
	require.NoError(t, err)
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: "orders", Value: []byte("v")}).FirstErr())
	for _, args := range []string{
		"consume orders -e stable", "lag orders", "explain orders/0@0", "count orders", "timeline orders", "check audit orders", "txn blocked orders",
	} {
		code, stdout, stderr := brokerCommand{args: args}.run(t, &shop{connection: []string{"-b", seeds[0]}})
		require.Equal(t, cli.ExitOK, code, "%s: %s%s", args, stdout, stderr)
	}
}

// The mock's response to ApiVersions is malformed from v3 on.
func TestDialReachesLibrdkafkaMock(t *testing.T) {
	a, seeds := cli.NewApp(nil, nil, nil), []string{startMock(t)}
	client, err := a.Dial(t.Context(), seeds, a.ClientOptions("test", seeds))
	require.NoError(t, err)
	client.Close()
}

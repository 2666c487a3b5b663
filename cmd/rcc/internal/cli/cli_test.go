package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestAdviceForUnknownHost(t *testing.T) {
	a := NewApp(nil, nil, nil)
	a.Brokers = []string{"kafka-1:9092"}
	unknown := func(host string) error {
		return fmt.Errorf("unable to dial: %w", &net.OpError{Op: "dial", Err: &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}})
	}
	require.Equal(t, "check the broker's hostname", a.advice(unknown("kafka-1")))
	require.Equal(t, "check advertised.listeners: a broker advertises a hostname that this machine cannot resolve", a.advice(unknown("kafka-2.internal")))
}

// The advice mentions a firewall only if no connection was established.
func TestAdviceForTimeout(t *testing.T) {
	timeout := func(op string) error { return fmt.Errorf("x: %w", &net.OpError{Op: op, Err: os.ErrDeadlineExceeded}) }
	a := NewApp(nil, nil, nil)
	require.Contains(t, a.advice(timeout("dial")), "a firewall may be blocking")
	require.Contains(t, a.advice(context.DeadlineExceeded), "a firewall may be blocking")
	require.Contains(t, a.advice(timeout("read")), "it accepts connections but does not respond")
	a.connState.OnBrokerWrite(kgo.BrokerMetadata{}, 18, 30, 0, 0, nil)
	require.Contains(t, a.advice(context.DeadlineExceeded), "it accepts connections but does not respond")
	a.connState.responded.Store(true)
	require.Contains(t, a.advice(context.DeadlineExceeded), "the cluster stopped responding")
	require.Contains(t, a.advice(timeout("dial")), "a firewall may be blocking", "dial timeout to a second broker")
}

func TestTimeoutHintNamesTheCommandsFlag(t *testing.T) {
	for command, flag := range map[string]string{"rcc check run": "--slow", "rcc check cleanup": "request.timeout.ms", "rcc lag": "request.timeout.ms"} {
		var stderr bytes.Buffer
		a := NewApp(nil, io.Discard, &stderr)
		a.Command = command
		a.timeouts.OnBrokerRead(kgo.BrokerMetadata{}, 3, 0, 0, 0, os.ErrDeadlineExceeded)
		require.Equal(t, ExitUndecided, a.Exit(t.Context(), &ExitCodeError{Code: ExitUndecided}))
		require.Contains(t, stderr.String(), flag)
	}
}

func TestBrokenConnectionIsAnError(t *testing.T) {
	broken := &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE}
	var stderr bytes.Buffer
	require.Equal(t, ExitError, NewApp(nil, io.Discard, &stderr).Exit(t.Context(), broken))
	require.Equal(t, "rcc: error: write tcp: broken pipe\n", stderr.String())
}

func TestNearestWord(t *testing.T) {
	words := []string{"consume", "demo", "timeline"}
	for in, want := range map[string]string{
		"consum": "consume", "cosnume": "consume", "dmeo": "demo", "DEMO": "demo", "time": "timeline",
		"con": "consume", "zzzzzz": "", "": "", "q": "",
	} {
		require.Equal(t, want, Nearest(in, words), in)
	}
}

func TestFormatBytes(t *testing.T) {
	for n, want := range map[int64]string{0: "0 B", 999: "999 B", 1000: "1 kB", 1234: "1.23 kB", 999_499: "999 kB", 999_500: "1 MB", 12_345_678: "12.3 MB", 5e15: "5 PB"} {
		require.Equal(t, want, FormatBytes(n))
	}
}

func TestNearestSkipsWordsOfAnotherLength(t *testing.T) {
	long := strings.Repeat("x", 1000)
	require.Zero(t, testing.AllocsPerRun(1, func() { Nearest(long, []string{"consume", "lag"}) }))
}

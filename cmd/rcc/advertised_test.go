package main

import (
	"context"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kfake"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// mappedListener makes kfake advertise another address than the one that it listens on.
type mappedListener struct {
	net.Listener
	advertised net.Addr
}

func (l mappedListener) Addr() net.Addr { return l.advertised }

func listenOnLoopback(t *testing.T) net.Listener {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	return listener
}

// closingAddress acts as a port forwarder without a target.
func closingAddress(t *testing.T) net.Addr {
	listener := listenOnLoopback(t)
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_ = conn.Close()
		}
	}()
	return listener.Addr()
}

func TestCommandsNameAdvertisedListeners(t *testing.T) {
	kafkatest.SkipIfShort(t, "waits for the retries of each command")
	t.Parallel()
	lines := []string{"consume orders", "lag orders --watch", "demo", "check plan", "check run --yes", "check cleanup"}
	for _, command := range brokerCommands {
		lines = append(lines, command.args)
	}
	refusing := &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: kafkatest.ReservePort(t)}
	var running sync.WaitGroup // the commands mostly wait, so -parallel must not limit them
	for name, advertised := range map[string]net.Addr{"refused": refusing, "closed": closingAddress(t)} {
		seed := listenOnLoopback(t)
		newKfake(t, kfake.SeedTopics(2, "orders", "payments"),
			kfake.ListenFn(func(string, string) (net.Listener, error) { return mappedListener{seed, advertised}, nil }))
		hint := "rcc: check advertised.listeners of broker 0, and that it is running: it advertises " + advertised.String()
		for _, line := range lines {
			running.Go(func() {
				t.Run(name+"/"+line, func(t *testing.T) {
					command := startCommand(t, append(strings.Fields(line), "-b", seed.Addr().String())...)
					kafkatest.WaitWithTimeout(t, 2*time.Minute, "the hint or an exit", func(context.Context) (string, bool) {
						return command.errs.String(), len(command.code) > 0 || strings.Contains(command.errs.String(), hint)
					})
					command.stop()
					command.exitCode(t)
					require.Contains(t, command.errs.String(), hint)
				})
			})
		}
	}
	running.Wait()
}

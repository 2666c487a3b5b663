package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/contexts"
)

const (
	defaultPort   = 9092
	servingSchema = "readcommitted.demo-serve/1"
)

// Serving is the JSON output of rcc demo --serve, printed once the broker is ready.
type Serving struct {
	Schema string   `json:"schema"`
	Broker string   `json:"broker"`
	Topics []string `json:"topics"`
}

const servingText = `A fake Kafka broker is listening on %[1]s. It keeps its data in memory.
Topics: orders, orders.dead, enriched

orders gets 4 transactions a second, and every fifth aborts. Once a minute,
another one stays open for 15 s, and holds back the consumers of orders/0.

Try these in another terminal:
  rcc consume orders -b %[1]s -g my-export --until stable
  rcc lag -g my-export -b %[1]s
  rcc txn blocked -b %[1]s
  rcc explain orders/0@6 -b %[1]s
  rcc exporter -b %[1]s

Or run a service, in a clone of the repository:
  BROKER=%[1]s go -C examples run ./worker

Press Ctrl-C to stop.
`

func checkServeFlags(a *cli.App, o options) error {
	switch {
	case a.Brokers != nil:
		return &cli.UsageError{Err: errors.New("--serve starts its own broker, and never writes to another"), Hint: "remove -b; to choose the port, pass --port"}
	case len(a.Properties)+len(a.PropertyFiles) > 0:
		return &cli.UsageError{Err: errors.New("--serve starts its own broker, and takes no client properties"), Hint: "remove -X and -F"}
	case o.keep:
		return &cli.UsageError{Err: errors.New("--serve and --keep are mutually exclusive"), Hint: "remove --keep: the broker's data is only in memory"}
	case o.port < 0 || o.port > math.MaxUint16:
		return &cli.UsageError{Err: fmt.Errorf("--port must be from 0 to %d", math.MaxUint16)}
	}
	return nil
}

// serve runs a broker and writes orders to it until ctx ends. It loads no client
// configuration, so nothing can direct its producers to another broker.
func serve(ctx context.Context, a *cli.App, o options) error {
	if err := checkServeFlags(a, o); err != nil {
		return err
	}
	fake, err := startBroker(ctx, o.port, retentionBytes)
	if err != nil {
		return err
	}
	defer fake.Close()
	orders := newOrderWriter(a.ClientOptions("demo", fake.ListenAddrs()))
	defer orders.close()
	for range initialTicks {
		if err := orders.tick(ctx); err != nil {
			return err
		}
	}
	if err := printServing(a, fake.ListenAddrs()[0]); err != nil {
		return err
	}
	failing := false
	for contexts.Sleep(ctx, tickInterval) {
		err := orders.tick(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			a.Warnf("%s; continuing with a new producer", cli.OneLine(err.Error()))
		}
		failing = err != nil
	}
	return nil
}

func printServing(a *cli.App, address string) error {
	return a.WriteOutput(func(w io.Writer) error {
		if a.WantJSON() {
			return cli.WriteJSON(w, Serving{Schema: servingSchema, Broker: address, Topics: servedTopics})
		}
		_, err := fmt.Fprintf(w, servingText, address)
		return err
	})
}

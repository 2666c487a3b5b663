// Command bulk measures how well rcworker fills the batches of a bulk writer, beside a kgo poll loop,
// against a real broker. It needs a JDK and Maven:
//
//	go run ./cmd/bulk
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/site"
	"example.com/readcommitted/bench/internal/usage"
	"example.com/readcommitted/internal/localkafka"
)

func main() {
	window := flag.Duration("window", 20*time.Second, "write live input for this `TIME`")
	flag.Parse()
	if err := run(*window); err != nil {
		fmt.Fprintln(os.Stderr, "bulk:", err)
		os.Exit(1)
	}
}

func run(window time.Duration) (err error) {
	if window < time.Second {
		return errors.New("-window must be at least 1s")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	at, err := site.Start(ctx, localkafka.Config{Settings: map[string]string{"group.initial.rebalance.delay.ms": "0"}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, at.Close()) }()
	fmt.Printf("%s; Apache Kafka %s on the same machine\n\n", usage.Machine(), localkafka.DefaultVersion)
	fmt.Println("| Input | Contestant | Inserts/s | Records a batch | Longest delay, s |\n|---|---|--:|--:|--:|")
	for _, c := range contestants {
		db, err := measureLive(ctx, at, c, 96, 500, window)
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		fmt.Printf("| 500 records/s, 96 partitions | %s | %s | %.2f |\n", c.name, db.rates(), db.longest.Seconds())
	}
	for _, c := range contestants {
		db, err := measureBacklog(ctx, at, c, fill.Keyed{Partitions: 48, Records: 480_000, Keys: keys, ValueBytes: 1000})
		if err != nil {
			return fmt.Errorf("%s: %w", c.name, err)
		}
		fmt.Printf("| backlog of 1 kB, 48 partitions | %s | %s | |\n", c.name, db.rates())
	}
	return nil
}

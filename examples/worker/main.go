// Command worker bills each record of the topic "orders" at least once, and sends malformed ones to "orders.dead".
//
//	BROKER=localhost:9092 go run ./worker
//	curl localhost:2112/healthz localhost:2112/metrics
//	BROKER=localhost:9092 go run ./worker -replay all   # bills the waiting dead letters, and exits
//
// It posts each invoice to BILLING_URL, or prints it if that is not set. LISTEN sets the address of the endpoints.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"log"
	"math"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcprom"
	"example.com/readcommitted/rcworker"
)

func main() {
	letters := flag.String("replay", "", "bill `all` waiting dead letters, and exit; an age such as 24h gives up the older ones")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b := biller{charge: printInvoice}
	if url := os.Getenv("BILLING_URL"); url != "" {
		client := newBillingClient()
		defer client.CloseIdleConnections() // after Run, because handlers go on after the signal
		b.charge = postTo(client, url)
	}
	cfg, opts := settings(cmp.Or(os.Getenv("BROKER"), "localhost:9092"), b)
	if flag.NFlag() > 0 {
		if err := replay(ctx, cfg, opts, *letters); err != nil {
			log.Fatal(err)
		}
		return
	}
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("LISTEN"), "localhost:2112"))
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("serving /healthz and /metrics at http://%s", listener.Addr())
	if err := serve(ctx, cfg, opts, listener); err != nil {
		log.Fatal(err)
	}
}

func settings(broker string, b biller) (rcworker.Config, []kgo.Opt) {
	cfg := rcworker.Config{Handle: b.bill, Concurrency: 64}
	opts := []kgo.Opt{kgo.SeedBrokers(broker), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders")}

	cfg.Retries = math.MaxInt
	cfg.DeadLetterTopic = "orders.dead"
	cfg.IsolateKeys = true
	return cfg, opts
}

func serve(ctx context.Context, cfg rcworker.Config, opts []kgo.Opt, listener net.Listener) error {
	w, err := rcworker.New(cfg, opts...)
	if err != nil {
		return err
	}
	prometheus.MustRegister(rcprom.NewWorkerCollector(w))
	http.Handle("/metrics", promhttp.Handler())
	http.Handle("/healthz", w.Healthz())
	go func() { log.Print(http.Serve(listener, nil)) }()
	return w.Run(ctx) // nil after a clean stop
}

func replay(ctx context.Context, cfg rcworker.Config, opts []kgo.Opt, letters string) error {
	var since time.Time // zero for all waiting letters
	if letters != "all" {
		age, err := time.ParseDuration(letters)
		if err != nil || age <= 0 {
			return errors.New(`-replay needs "all", or a positive age such as 24h`)
		}
		since = time.Now().Add(-age)
	}
	stats, err := rcworker.Replay(ctx, cfg, since, opts...)
	log.Printf("replayed: %+v", stats)
	if err == nil && stats.DeadLettered > 0 {
		return errors.New("some letters have failed again, and wait for the next replay")
	}
	return err
}

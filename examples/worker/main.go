// Command worker bills each record of the topic "orders" at least once, and sends malformed ones to "orders.dead".
//
//	BROKER=localhost:9092 go run ./worker
//	curl localhost:2112/healthz localhost:2112/metrics
//
// It posts each invoice to BILLING_URL, or prints it if that is not set. LISTEN sets the address of the endpoints.
package main

import (
	"cmp"
	"context"
	"log"
	"math"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcprom"
	"example.com/readcommitted/rcworker"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	b := biller{charge: printInvoice}
	if url := os.Getenv("BILLING_URL"); url != "" {
		b.charge = postTo(url)
	}
	listener, err := net.Listen("tcp", cmp.Or(os.Getenv("LISTEN"), "localhost:2112"))
	if err != nil {
		log.Fatal(err)
	}
	log.Printf("serving /healthz and /metrics at http://%s", listener.Addr())
	if err := serve(ctx, cmp.Or(os.Getenv("BROKER"), "localhost:9092"), b, listener); err != nil {
		log.Fatal(err)
	}
}

func serve(ctx context.Context, broker string, b biller, listener net.Listener) error {
	cfg := rcworker.Config{Handle: b.bill, Concurrency: 64, IsolateKeys: true, Retries: math.MaxInt, DeadLetterTopic: "orders.dead"}
	w, err := rcworker.New(cfg, kgo.SeedBrokers(broker), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		return err
	}
	prometheus.MustRegister(rcprom.NewWorkerCollector(w))
	http.Handle("/metrics", promhttp.Handler())
	http.Handle("/healthz", w.Healthz())
	go func() { log.Print(http.Serve(listener, nil)) }()
	return w.Run(ctx) // nil after a clean stop
}

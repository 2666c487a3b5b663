// Command example consumes a topic and serves the consumer's metrics. It joins
// no group and commits nothing.
//
//	go run ./example -brokers localhost:9092 -topic orders
//	curl localhost:2112/metrics
package main

import (
	"context"
	"flag"
	"log"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer"
	"example.com/readcommitted/rcprom"
)

func main() {
	brokers := flag.String("brokers", "localhost:9092", "comma-separated seed brokers")
	topic := flag.String("topic", "orders", "topic to consume")
	listen := flag.String("listen", "localhost:2112", "address that serves /metrics")
	flag.Parse()

	consumer, err := rcconsumer.New(kgo.SeedBrokers(strings.Split(*brokers, ",")...), kgo.ConsumeTopics(*topic))
	if err != nil {
		log.Fatal(err)
	}
	defer consumer.Close()

	registry := prometheus.NewRegistry()
	registry.MustRegister(rcprom.NewCollector(consumer))
	http.Handle("/metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
	go func() { log.Fatal(http.ListenAndServe(*listen, nil)) }()
	log.Printf("serving http://%s/metrics", *listen)

	for _, err := range consumer.Records(context.Background()) {
		if err != nil {
			log.Print(err)
		}
	}
}

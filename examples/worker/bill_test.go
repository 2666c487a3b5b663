package main

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcworker"
)

func TestBill(t *testing.T) {
	cluster := kfake.MustCluster(kfake.SeedTopics(1, "orders"))
	defer cluster.Close()
	ctx, stop := context.WithTimeout(t.Context(), time.Minute)
	defer stop()
	var charged invoice
	b := biller{charge: func(_ context.Context, in invoice) error {
		charged = in
		stop() // ends Run after this record; the handler's own context stays valid
		return nil
	}}
	w, err := rcworker.New(rcworker.Config{Handle: b.bill},
		kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"))
	if err != nil {
		t.Fatal(err)
	}
	w.Consumer().Produce(ctx, &kgo.Record{Topic: "orders", Value: []byte(`{"id": 7}`)}, nil)
	if err := w.Run(ctx); err != nil || charged.ID != 7 {
		t.Fatal(err, charged)
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"example.com/readcommitted/bench/internal/site"
	"example.com/readcommitted/bench/internal/workload"
	"example.com/readcommitted/internal/localkafka"
)

func isTiered(w workload.Workload) bool { return w.Shape.Tiered }

func (c *comparison) openSite(ctx context.Context, network workload.Network) (*site.Site, error) {
	switch {
	case network != workload.Loopback:
		return site.StartLinked(ctx, network == workload.Autotuned)
	case c.brokers != "":
		return site.Connect(c.brokers)
	}
	return startLoopback(ctx, c.workloads)
}

// serveLoopback fills the broker for the workloads without a link, and keeps it until ctx is done.
func (c *comparison) serveLoopback(ctx context.Context) (err error) {
	if c.site, err = c.openSite(ctx, workload.Loopback); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.site.Close()) }()
	if err := c.fill(ctx, workload.Loopback); err != nil {
		return err
	}
	fmt.Printf("process %d is serving: -brokers %s\n", os.Getpid(), c.site.Brokers)
	<-ctx.Done()
	return nil
}

// startLoopback starts a broker, with slow tiered storage if a workload needs it.
func startLoopback(ctx context.Context, workloads []workload.Workload) (*site.Site, error) {
	var config localkafka.Config
	tiered := slices.IndexFunc(workloads, isTiered)
	if tiered < 0 {
		return site.Start(ctx, config)
	}
	config.TieredStorage = true
	// Each check visits all partitions, which would disturb the other workloads.
	config.Settings = map[string]string{"log.retention.check.interval.ms": "10000"}
	s, err := site.Start(ctx, config)
	if err != nil {
		return nil, err
	}
	if err := s.Cluster.SetRemoteReadDelay(workloads[tiered].Shape.Topic(), workload.RemoteRead); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// skipUnservedTiered drops the tiered workload unless -serve has created its topic. Only
// the process that starts a broker can slow its remote reads.
func (c *comparison) skipUnservedTiered(ctx context.Context) error {
	tiered := slices.IndexFunc(c.workloads, isTiered)
	if tiered < 0 {
		return nil
	}
	w := c.workloads[tiered]
	exists, err := c.site.Writer.Exists(ctx, w.Shape.Topic())
	if err == nil && !exists {
		c.skip(w.Name + ": -brokers needs a broker that -serve filled with this workload at this scale")
		c.workloads = slices.Delete(c.workloads, tiered, tiered+1)
	}
	return err
}

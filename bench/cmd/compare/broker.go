package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"

	"example.com/readcommitted/bench/internal/dataset"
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

// skipUnserved drops the workloads whose topics only -serve can create, unless it has. Only the
// process that starts a broker can slow its remote reads, or write its segment files.
func (c *comparison) skipUnserved(ctx context.Context) error {
	for _, w := range c.workloadsOn(workload.Loopback) {
		if !isTiered(w) && w.Shape.Producers == 0 {
			continue
		}
		for _, shape := range c.shapes(w) {
			exists, err := c.site.Writer.Exists(ctx, shape.Topic())
			if err != nil {
				return err
			}
			if !exists {
				c.skip(w.Name + ": -brokers needs a broker that -serve filled with this workload, for these clients and at this scale")
				c.workloads = slices.DeleteFunc(c.workloads, func(other workload.Workload) bool { return other == w })
				break
			}
		}
	}
	return nil
}

// writeSegments creates the topics that are written as segment files. It restarts the broker,
// so nothing else may use it meanwhile.
func (c *comparison) writeSegments(ctx context.Context, network workload.Network) error {
	var shapes []dataset.Shape
	for _, w := range c.workloadsOn(network) {
		if w.Shape.Producers > 0 {
			shapes = append(shapes, c.shapes(w)...)
		}
	}
	if len(shapes) == 0 {
		return nil
	}
	progress("writing segment files, which the broker recovers")
	return c.site.Writer.Segments(ctx, c.site.Cluster.Node(0), shapes)
}

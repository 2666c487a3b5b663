package main

import (
	"context"
	"errors"
	"os"
	"slices"

	"example.com/readcommitted/bench/internal/workload"
	"example.com/readcommitted/internal/localkafka"
)

func isTiered(w workload.Workload) bool { return w.Shape.Tiered }

// startBroker starts a broker, with slow tiered storage if a workload needs it.
func startBroker(ctx context.Context, workloads []workload.Workload) (*localkafka.Cluster, error) {
	config := localkafka.Config{ProductionLike: true, Log: os.Stderr}
	tiered := slices.IndexFunc(workloads, isTiered)
	if tiered < 0 {
		return localkafka.Start(ctx, config)
	}
	config.TieredStorage = true
	// Each check visits all partitions, which would disturb the other workloads.
	config.Settings = map[string]string{"log.retention.check.interval.ms": "10000"}
	cluster, err := localkafka.Start(ctx, config)
	if err != nil {
		return nil, err
	}
	if err := cluster.SetRemoteReadDelay(workloads[tiered].Shape.Topic(), workload.RemoteRead); err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return cluster, nil
}

// skipUnservedTiered drops the tiered workload unless -serve has created its topic. Only
// the process that starts a broker can slow its remote reads.
func (c *comparison) skipUnservedTiered(ctx context.Context) error {
	tiered := slices.IndexFunc(c.workloads, isTiered)
	if tiered < 0 {
		return nil
	}
	w := c.workloads[tiered]
	exists, err := c.writer.Exists(ctx, w.Shape.Topic())
	if err == nil && !exists {
		c.file.Skipped = append(c.file.Skipped, w.Name+": -brokers needs a broker that -serve filled with this workload at this scale")
		c.workloads = slices.Delete(c.workloads, tiered, tiered+1)
	}
	return err
}

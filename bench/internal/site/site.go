// Package site holds a broker for benchmarks, its writer and the link to its clients.
package site

import (
	"context"
	"errors"
	"os"

	"example.com/readcommitted/bench/internal/fill"
	"example.com/readcommitted/bench/internal/link"
	"example.com/readcommitted/internal/localkafka"
)

// Site is a running broker. The caller must close it.
type Site struct {
	Brokers string
	Writer  *fill.Writer        // bypasses the link
	Cluster *localkafka.Cluster // nil after Connect
	Link    *link.Link          // nil except after StartLinked
}

// Connect uses a broker that is already running.
func Connect(brokers string) (*Site, error) {
	writer, err := fill.NewWriter(brokers, nil)
	if err != nil {
		return nil, err
	}
	return &Site{Brokers: brokers, Writer: writer}, nil
}

// Start starts a broker on loopback.
func Start(ctx context.Context, config localkafka.Config) (*Site, error) {
	return start(ctx, config, nil)
}

// StartLinked starts a broker that clients can reach only from the link's Client namespace.
// If autotuned is set, the kernel sizes the broker's send buffers.
func StartLinked(ctx context.Context, autotuned bool) (*Site, error) {
	var config localkafka.Config
	if autotuned {
		config.Settings = map[string]string{"socket.send.buffer.bytes": "-1"}
	}
	l, err := link.New()
	if err != nil {
		return nil, err
	}
	s, err := start(ctx, config, l.Server)
	if err != nil {
		l.Close()
		return nil, err
	}
	s.Link = l
	return s, nil
}

func start(ctx context.Context, config localkafka.Config, in *link.Namespace) (*Site, error) {
	config.ProductionLike = true
	config.Log = os.Stderr
	config.Network = in
	cluster, err := localkafka.Start(ctx, config)
	if err != nil {
		return nil, err
	}
	brokers := cluster.Addrs()[0]
	writer, err := fill.NewWriter(brokers, in)
	if err != nil {
		return nil, errors.Join(err, cluster.Close())
	}
	return &Site{Brokers: brokers, Writer: writer, Cluster: cluster}, nil
}

// Close stops everything that the site has started.
func (s *Site) Close() error {
	s.Writer.Close()
	if s.Link != nil {
		defer s.Link.Close()
	}
	if s.Cluster == nil {
		return nil
	}
	return s.Cluster.Close()
}

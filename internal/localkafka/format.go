package localkafka

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"sync"
)

// format runs StorageTool's format command for all nodes concurrently.
func (c *Cluster) format(ctx context.Context) error {
	logf(c.config.Log, "formatting storage")
	id := newClusterID()
	errs := make([]error, len(c.nodes))
	var wg sync.WaitGroup
	for i, n := range c.nodes {
		wg.Go(func() {
			args := append([]string{"format", "-t", id, "-c", n.settingsFile()}, c.config.FormatArgs...)
			errs[i] = c.RunTool(ctx, nil, io.Discard, "kafka.tools.StorageTool", args...)
		})
	}
	wg.Wait()
	for i, err := range errs {
		if err != nil {
			return fmt.Errorf("format storage of node %d: %w", i+1, err)
		}
	}
	return nil
}

// newClusterID returns 16 random bytes in URL-safe base64. The ID never starts
// with a dash, which Kafka's tools would parse as an option.
func newClusterID() string {
	for {
		var b [16]byte
		_, _ = rand.Read(b[:]) // never fails, see crypto/rand
		id := base64.RawURLEncoding.EncodeToString(b[:])
		if id[0] != '-' {
			return id
		}
	}
}

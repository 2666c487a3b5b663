package localkafka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
)

// SharedVariable is the environment variable that passes a [Cluster.Handle] to test binaries.
const SharedVariable = "KAFKA_TEST_SHARED"

type handle struct {
	Version string
	Port    int
	Dir     string // of the node
}

// Handle describes a cluster of one node for [Attach].
func (c *Cluster) Handle() string {
	n := c.Node(0)
	n.mu.Lock()
	defer n.mu.Unlock()
	text, _ := json.Marshal(handle{Version: c.Version(), Port: n.port, Dir: n.dir}) // plain values never fail
	return string(text)
}

// Attach returns the cluster of another process. The caller can run tools and read the broker's
// files, but must not start or stop it. Close leaves it running.
func Attach(ctx context.Context, text string) (*Cluster, error) {
	var h handle
	if err := json.Unmarshal([]byte(text), &h); err != nil {
		return nil, fmt.Errorf("localkafka: invalid handle %q: %w", text, err)
	}
	c := &Cluster{config: Config{Version: h.Version, CacheClasses: true}.withDefaults()}
	if err := c.config.validate(); err != nil {
		return nil, err
	}
	if err := c.prepare(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	c.nodes = []*Node{{cluster: c, port: h.Port, dir: h.Dir}}
	return c, nil
}

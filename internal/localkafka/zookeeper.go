package localkafka

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"time"
)

// ZooKeeperVersion is the Kafka version with which tests cover clusters that use ZooKeeper.
const ZooKeeperVersion = "2.8.2"

// usesZooKeeper is true before Kafka 3.0, whose KRaft mode is the first with transactions.
func (c Config) usesZooKeeper() bool { return majorVersion(c.Version) < 3 }

// zooKeeper is one server, from Kafka's own jars. It runs until its cluster is closed.
type zooKeeper struct {
	network Network
	addr    string
	logFile string
	proc    *process
}

// startZooKeeper starts the server, and returns without waiting for it to be ready.
func (c *Cluster) startZooKeeper() (*zooKeeper, error) {
	port, err := c.ports.extend()
	if err != nil {
		return nil, err
	}
	settingsFile := c.path("zookeeper.properties")
	if err := writeProperties(settingsFile, map[string]string{
		"4lw.commands.whitelist": "dump",
		"admin.enableServer":     "false", // it would listen on port 8080 of all interfaces
		"clientPort":             strconv.Itoa(port),
		"clientPortAddress":      "127.0.0.1",
		"dataDir":                c.path("zookeeper"),
		"forceSync":              "no",
		"tickTime":               "1000",
	}); err != nil {
		return nil, fmt.Errorf("localkafka: %w", err)
	}

	logf(c.config.Log, "starting ZooKeeper")
	z := &zooKeeper{network: c.config.Network, addr: loopback(port), logFile: c.path("zookeeper.log")}
	cmd := exec.Command(c.java, append(c.fastStartArgs(), "-Xmx128m", "org.apache.zookeeper.server.ZooKeeperServerMain", settingsFile)...)
	cmd.Dir = c.dir
	if z.proc, err = c.supervisor.startWithLog(cmd, z.logFile); err != nil {
		return nil, fmt.Errorf("localkafka: ZooKeeper: %w", err)
	}
	return z, nil
}

// waitFreeID waits until a broker can register. A killed broker keeps its ID until its
// session expires, and a successor that finds the ID taken exits instead of retrying.
func (z *zooKeeper) waitFreeID(ctx context.Context, broker int32) error {
	return waitUntil(ctx, "ZooKeeper", z.proc, z.logFile, func() error {
		sessions, err := z.dump(ctx)
		switch {
		case err != nil:
			return err
		case !strings.Contains(sessions, "Sessions with Ephemerals"): // it accepts connections before it serves
			return fmt.Errorf("its response is %q", sessions)
		case slices.Contains(strings.Fields(sessions), fmt.Sprint("/brokers/ids/", broker)):
			return fmt.Errorf("broker %d is still registered", broker)
		}
		return nil
	})
}

// dump returns the server's list of sessions and their ephemeral nodes.
func (z *zooKeeper) dump(ctx context.Context) (string, error) {
	conn, err := z.network.Dial(ctx, "tcp", z.addr)
	if err != nil {
		return "", err
	}
	defer func() { _ = conn.Close() }()
	if err := conn.SetDeadline(time.Now().Add(probeTimeout)); err != nil {
		return "", err
	}
	if _, err := io.WriteString(conn, "dump"); err != nil {
		return "", err
	}
	text, err := io.ReadAll(conn)
	return string(text), err
}

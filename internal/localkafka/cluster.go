// Package localkafka runs Apache Kafka brokers on loopback, for tests and the rcc
// command. They use KRaft, or ZooKeeper before Kafka 3.0.
//
// It requires Java. The first use of a Kafka version also requires Maven, which
// downloads the jars into the user's cache directory. Each cluster has a
// temporary directory. The brokers are killed and the directory is removed when
// the parent process exits, even if it is killed.
//
// # Concurrency
//
// Cluster and Node methods are safe for concurrent use. Start, Stop, Kill, Pause
// and Continue are serialized per node.
package localkafka

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

// DefaultVersion is the Kafka version used if [Config.Version] is empty.
const DefaultVersion = "4.4.0"

// startTimeout limits Start and Node.Start if the context has no deadline. Three
// brokers need about 15 s on two busy cores.
const startTimeout = 2 * time.Minute

// ErrNotInstalled indicates that Java or Maven is missing. The wrapping error
// explains how to install it.
var ErrNotInstalled = errors.New("not installed")

// Config configures a cluster. The zero value is one broker of [DefaultVersion].
type Config struct {
	// Version is the Apache Kafka version, such as "3.9.2".
	Version string

	// Nodes is the number of combined broker and controller nodes. The default is
	// 1. Use an odd number for the quorum.
	Nodes int

	// Racks holds the broker.rack of each node, in order. Remaining nodes have no
	// rack.
	Racks []string

	// Settings holds broker configs for all nodes. They override this package's
	// defaults.
	Settings map[string]string

	// Listeners maps the names of additional listeners to their security protocols
	// (PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL). Each listener gets a loopback
	// port; see [Cluster.ListenerAddrs]. Configure TLS and SASL in Settings.
	Listeners map[string]string

	// NamedListeners advertises Listeners as localhost instead of 127.0.0.1.
	NamedListeners bool

	// TieredStorage enables remote storage (KIP-405) in a directory that all
	// nodes share. Topics opt in with remote.storage.enable=true. It needs a JDK,
	// because the storage plugin is compiled at start.
	TieredStorage bool

	// CleanerRace adds sleeps to the brokers, so that a Fetch often races with the cleaner
	// and gets a wrong response; see docs/kafka-faults.md. It needs a JDK and Kafka 3.7.
	CleanerRace bool

	// TwoLogDirs gives each node a second log directory. It needs Kafka 3.7.
	TwoLogDirs bool

	// ProductionLike favours peak speed over startup time and footprint, for
	// benchmarks: full JIT, G1 with a 1 GiB heap, and Kafka's default thread counts
	// and background intervals.
	ProductionLike bool

	// CacheClasses halves the CPU time of starting a broker or a tool. The first such
	// cluster of a version spends about 15 s on a 50 MB archive of Java classes in the
	// user's cache directory. A JVM that cannot write one starts without it.
	CacheClasses bool

	// Network, if not nil, holds the brokers, the tools and their loopback addresses.
	Network Network

	// FormatArgs holds additional arguments for StorageTool's format command, such
	// as "--add-scram" and its value.
	FormatArgs []string

	// Log, if not nil, receives a progress line for each slow step (download,
	// format, start). It does not receive broker logs.
	Log io.Writer
}

// Network is a network namespace.
type Network interface {
	// Do calls f on the same goroutine, in the namespace.
	Do(f func() error) error
	// Dial connects from within the namespace.
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
}

// ownNetwork is the namespace of this process.
type ownNetwork struct{}

func (ownNetwork) Do(f func() error) error { return f() }

func (ownNetwork) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, network, addr)
}

func (c Config) withDefaults() Config {
	if c.Network == nil {
		c.Network = ownNetwork{}
	}
	if c.Version == "" {
		c.Version = DefaultVersion
	}
	if c.Nodes == 0 {
		c.Nodes = 1
	}
	if c.Log == nil {
		c.Log = io.Discard
	}
	return c
}

func (c Config) validate() error {
	if c.Nodes < 1 || c.Nodes > 9 {
		return fmt.Errorf("localkafka: %d nodes, want 1 to 9", c.Nodes)
	}
	if len(c.Racks) > c.Nodes {
		return fmt.Errorf("localkafka: %d racks for %d nodes", len(c.Racks), c.Nodes)
	}
	if !versionPattern.MatchString(c.Version) {
		return fmt.Errorf("localkafka: invalid Kafka version %q, want a version such as %s", c.Version, DefaultVersion)
	}
	if c.usesZooKeeper() && len(c.FormatArgs) > 0 {
		return fmt.Errorf("localkafka: Kafka %s uses ZooKeeper, and takes no FormatArgs", c.Version)
	}
	return nil
}

// Cluster is a set of running brokers. Call Close to stop them and remove their
// data.
type Cluster struct {
	config     Config
	java       string // path of the java program
	jars       string // directory of the version's jars
	dir        string // temporary directory for all broker files
	archive    string // class data archive that the JVMs read, if any
	dumpFile   string // class data archive that the broker writes when it stops, if any
	nodes      []*Node
	zooKeeper  *zooKeeper // nil with KRaft
	ports      *reservation
	supervisor *supervisor

	closeOnce sync.Once
	closeErr  error
}

// Start starts the brokers and waits until each one lists all brokers in its
// metadata. If a broker exits during startup, the error includes the end of its
// log. If Java or Maven is missing, the error wraps [ErrNotInstalled].
//
// The context applies only to startup. If it has no deadline, startup times out
// after 2 minutes, excluding the jar download.
func Start(ctx context.Context, config Config) (*Cluster, error) {
	config = config.withDefaults()
	if err := config.validate(); err != nil {
		return nil, err
	}
	c := &Cluster{config: config}
	if err := c.open(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

// prepare lets the cluster run Java programs. If it fails, the caller must call Close.
func (c *Cluster) prepare(ctx context.Context) (err error) {
	if c.java, err = findJava(); err != nil {
		return err
	}
	if c.jars, err = fetchJars(ctx, c.config.Version, c.config.Log); err != nil {
		return err
	}
	if c.config.CacheClasses {
		if c.archive, err = classArchive(ctx, c.config.Version, c.java, c.jars); err != nil {
			logf(c.config.Log, "starting without a class archive: %v", err)
		}
	}
	if c.dir, err = os.MkdirTemp("", "localkafka-"); err != nil {
		return fmt.Errorf("localkafka: %w", err)
	}
	c.supervisor, err = startSupervisor(c.dir, c.config.Network)
	return err
}

// open implements Start. If it fails, the caller must call Close.
func (c *Cluster) open(ctx context.Context) (err error) {
	if err := c.prepare(ctx); err != nil {
		return err
	}
	ctx, cancel := withStartTimeout(ctx)
	defer cancel()

	listeners := 2 + len(c.config.Listeners) // client, controller and additional listeners
	if c.ports, err = reservePorts(c.config.Nodes * listeners); err != nil {
		return err
	}
	if c.config.usesZooKeeper() {
		if c.zooKeeper, err = c.startZooKeeper(); err != nil {
			return err
		}
	}
	if err := c.createNodes(listeners); err != nil {
		return err
	}
	if c.config.TieredStorage {
		if err := c.installRemoteStorage(ctx); err != nil {
			return err
		}
	}
	if c.config.CleanerRace {
		if err := c.installPauses(ctx); err != nil {
			return err
		}
	}
	if !c.config.usesZooKeeper() {
		if err := c.format(ctx); err != nil {
			return err
		}
	}
	logf(c.config.Log, "starting %d broker(s) of Apache Kafka %s", len(c.nodes), c.config.Version)
	for _, n := range c.nodes {
		if err := n.launch(ctx); err != nil {
			return err
		}
	}
	for _, n := range c.nodes {
		if err := n.waitReady(ctx, c.nodes); err != nil {
			return err
		}
	}
	return nil
}

// createNodes assigns ports to the nodes and writes their directories and config
// files.
func (c *Cluster) createNodes(listeners int) error {
	names := slices.Sorted(maps.Keys(c.config.Listeners))
	for i := range c.config.Nodes {
		ports := c.ports.ports[i*listeners : (i+1)*listeners]
		n := newNode(c, i, ports[0], ports[1])
		for j, name := range names {
			n.listenerAddrs[name] = loopback(ports[2+j])
			if c.config.NamedListeners {
				n.listenerAddrs[name] = fmt.Sprint("localhost:", ports[2+j])
			}
		}
		c.nodes = append(c.nodes, n)
	}
	for _, n := range c.nodes {
		if err := n.writeFiles(); err != nil {
			return fmt.Errorf("localkafka: %w", err)
		}
	}
	return nil
}

// Addrs returns the brokers' plaintext host:port addresses in node order. They
// change only with [Node.Move].
func (c *Cluster) Addrs() []string {
	addrs := make([]string, len(c.nodes))
	for i, n := range c.nodes {
		addrs[i] = n.Addr()
	}
	return addrs
}

// ListenerAddrs returns the brokers' addresses for one of [Config.Listeners], or
// nil for an unknown name.
func (c *Cluster) ListenerAddrs(name string) []string {
	var addrs []string
	for _, n := range c.nodes {
		if addr, ok := n.listenerAddrs[name]; ok {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// Nodes returns the brokers in order. The caller must not modify the slice.
func (c *Cluster) Nodes() []*Node { return c.nodes }

// Node returns the broker at index i, which has broker ID i+1. It panics if i is
// out of range.
func (c *Cluster) Node(i int) *Node { return c.nodes[i] }

// Dir returns the temporary directory that holds all broker files.
func (c *Cluster) Dir() string { return c.dir }

// Version returns the brokers' Kafka version.
func (c *Cluster) Version() string { return c.config.Version }

// Close kills all brokers and tools, waits for them to exit and removes their
// data. It is idempotent.
func (c *Cluster) Close() error {
	c.closeOnce.Do(func() {
		for _, n := range c.nodes {
			c.closeErr = errors.Join(c.closeErr, n.Kill())
		}
		switch {
		case c.supervisor != nil:
			c.closeErr = errors.Join(c.closeErr, c.supervisor.close())
		case c.dir != "":
			c.closeErr = errors.Join(c.closeErr, os.RemoveAll(c.dir))
		}
		c.ports.release()
	})
	return c.closeErr
}

func withStartTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, startTimeout)
}

// logf writes a progress line and ignores write errors.
func logf(log io.Writer, format string, args ...any) {
	_, _ = fmt.Fprintf(log, format+"\n", args...)
}

func (c *Cluster) path(elem ...string) string {
	return filepath.Join(append([]string{c.dir}, elem...)...)
}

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

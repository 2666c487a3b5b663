package localkafka

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var errNodeRunning = errors.New("localkafka: node is already running")

// Node is a combined broker and controller.
type Node struct {
	cluster        *Cluster
	index          int
	controllerPort int
	listenerAddrs  map[string]string // listener name to host:port
	dir            string            // settings, log and data of this node

	lifecycleMu sync.Mutex // serializes Start, Stop, Kill, Pause and Continue

	mu     sync.Mutex
	port   int
	proc   *process // nil before the first start
	paused bool
}

func newNode(c *Cluster, index, port, controllerPort int) *Node {
	return &Node{
		cluster:        c,
		index:          index,
		port:           port,
		controllerPort: controllerPort,
		listenerAddrs:  map[string]string{},
		dir:            c.path("node-" + strconv.Itoa(index+1)),
	}
}

// ID returns the broker ID, which is the node's index plus one.
func (n *Node) ID() int32 { return int32(n.index + 1) }

// Addr returns the plaintext host:port address.
func (n *Node) Addr() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return loopback(n.port)
}

// PartitionDir returns the node's log directory for a partition. The directory
// exists once the node hosts a replica.
func (n *Node) PartitionDir(topic string, partition int32) string {
	name := topic + "-" + strconv.Itoa(int(partition))
	for _, dir := range n.logDirs() {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return filepath.Join(dir, name)
		}
	}
	return filepath.Join(n.dataDir(), name)
}

func (n *Node) logDirs() []string {
	if n.cluster.config.TwoLogDirs {
		return []string{n.dataDir(), n.dataDir() + "2"}
	}
	return []string{n.dataDir()}
}

// LogTail returns up to the given number of lines from the end of the broker's
// log file.
func (n *Node) LogTail(lines int) string { return tail(n.logFile(), lines) }

// PID returns the broker's process ID, or 0 if it was never started.
func (n *Node) PID() int {
	if proc := n.current(); proc != nil {
		return proc.cmd.Process.Pid
	}
	return 0
}

// Running reports whether the broker's process exists, paused or not.
func (n *Node) Running() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc.running()
}

// Start restarts a stopped broker with the same data and ports, and waits until
// it is registered and serves requests. It fails if the broker is running.
//
// After [Node.Kill], the controller or ZooKeeper keeps the old registration until
// the broker's session expires (6 s unless overridden), which delays Start.
func (n *Node) Start(ctx context.Context) error {
	n.lifecycleMu.Lock()
	defer n.lifecycleMu.Unlock()
	if n.Running() {
		return errNodeRunning
	}
	ctx, cancel := withStartTimeout(ctx)
	defer cancel()
	if err := n.launch(ctx); err != nil {
		return err
	}
	return n.waitReady(ctx, []*Node{n})
}

// Move gives a stopped broker a new plaintext address. It fails if the broker is running.
func (n *Node) Move() error {
	n.lifecycleMu.Lock()
	defer n.lifecycleMu.Unlock()
	if n.Running() {
		return errNodeRunning
	}
	port, err := n.cluster.ports.extend()
	if err != nil {
		return err
	}
	n.mu.Lock()
	n.port = port
	n.mu.Unlock()
	return n.writeFiles()
}

// Stop sends SIGTERM and waits for a controlled shutdown, which transfers
// leadership and flushes the logs. If ctx is done first, Stop kills the broker
// and returns the context's error. It does nothing if the broker is not running.
func (n *Node) Stop(ctx context.Context) error {
	if err := n.Continue(); err != nil {
		return err
	}
	n.lifecycleMu.Lock()
	defer n.lifecycleMu.Unlock()
	proc := n.current()
	if err := proc.signal(sigTerminate); err != nil {
		return err
	}
	select {
	case <-proc.done():
		return nil
	case <-ctx.Done():
		err := proc.kill()
		return errors.Join(fmt.Errorf("localkafka: node %d did not stop: %w", n.ID(), ctx.Err()), err)
	}
}

// Kill sends SIGKILL and waits for the broker to exit, even if it is paused. It
// does nothing if the broker is not running.
func (n *Node) Kill() error {
	n.lifecycleMu.Lock()
	defer n.lifecycleMu.Unlock()
	n.setPaused(false)
	return n.current().kill()
}

// Pause suspends the broker with SIGSTOP, and waits until it has stopped.
// Connections stay open, but requests get no response.
func (n *Node) Pause() error {
	n.lifecycleMu.Lock()
	defer n.lifecycleMu.Unlock()
	n.setPaused(true)
	return n.current().pause()
}

// Continue resumes the broker with SIGCONT. It does nothing if the broker is not
// paused.
func (n *Node) Continue() error {
	n.lifecycleMu.Lock()
	defer n.lifecycleMu.Unlock()
	if !n.Paused() {
		return nil
	}
	n.setPaused(false)
	return n.current().signal(sigContinue)
}

// Paused reports whether the broker is paused.
func (n *Node) Paused() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.paused
}

func (n *Node) setPaused(paused bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.paused = paused
}

func (n *Node) current() *process {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.proc
}

// launch starts the process and returns without waiting for it to be ready.
func (n *Node) launch(ctx context.Context) error {
	if z := n.cluster.zooKeeper; z != nil {
		if err := z.waitFreeID(ctx, n.ID()); err != nil {
			return err
		}
	}
	args := n.cluster.brokerArgs()
	if runtime.GOOS == "linux" {
		args = append(args, "-XX:+UseTransparentHugePages")
	}
	cmd := exec.Command(n.cluster.java, append(args, "kafka.Kafka", n.settingsFile())...)
	cmd.Dir = n.dir
	proc, err := n.cluster.supervisor.startWithLog(cmd, n.logFile())
	if err != nil {
		return fmt.Errorf("localkafka: node %d: %w", n.ID(), err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.proc = proc
	n.paused = false
	return nil
}

func (n *Node) dataDir() string      { return filepath.Join(n.dir, "data") }
func (n *Node) settingsFile() string { return filepath.Join(n.dir, "server.properties") }
func (n *Node) logFile() string      { return filepath.Join(n.dir, "broker.log") }

// waitReady waits until the node's metadata lists every broker in want. It fails
// early if the process exits.
func (n *Node) waitReady(ctx context.Context, want []*Node) error {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(n.Addr()),
		kgo.RequestRetries(0),
		kgo.Dialer(n.cluster.config.Network.Dial),
	)
	if err != nil {
		return fmt.Errorf("localkafka: %w", err)
	}
	defer client.Close()
	return waitUntil(ctx, fmt.Sprint("node ", n.ID()), n.current(), n.logFile(), func() error { return n.checkReady(ctx, client, want) })
}

// probeTimeout limits one check of whether a server is ready.
const probeTimeout = 5 * time.Second

// waitUntil calls check until it returns nil. It fails early if the server's process exits.
func waitUntil(ctx context.Context, server string, proc *process, logFile string, check func() error) error {
	for {
		reason := check()
		if reason == nil {
			return nil
		}
		select {
		case <-proc.done():
			return fmt.Errorf("localkafka: %s exited during startup; its log ends with:\n%s", server, tail(logFile, 20))
		case <-ctx.Done():
			return fmt.Errorf("localkafka: %s is not ready: %w (%w); its log ends with:\n%s", server, ctx.Err(), reason, tail(logFile, 20))
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// checkReady sends one Metadata request to the node and checks that it lists
// every broker in want. Metadata omits fenced brokers.
func (n *Node) checkReady(ctx context.Context, client *kgo.Client, want []*Node) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{} // brokers only
	resp, err := client.SeedBrokers()[0].Request(ctx, req)
	if err != nil {
		return err
	}
	live := map[int32]bool{}
	for _, b := range resp.(*kmsg.MetadataResponse).Brokers {
		live[b.NodeID] = true
	}
	for _, w := range want {
		if !live[w.ID()] {
			return fmt.Errorf("broker %d is not registered yet", w.ID())
		}
	}
	return nil
}

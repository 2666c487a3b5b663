package localkafka

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
)

const (
	clientListener     = "PLAINTEXT"
	controllerListener = "CONTROLLER"
)

// settings returns the broker configs: defaults tuned for small, fast test
// clusters, overridden by Config.Settings.
func (n *Node) settings() map[string]string {
	nodes := len(n.cluster.nodes)
	count := strconv.Itoa(nodes)
	minISR := strconv.Itoa(min(nodes, 2))
	s := map[string]string{
		"auto.create.topics.enable":        "false",
		"broker.heartbeat.interval.ms":     "1000",
		"broker.session.timeout.ms":        "6000",
		"default.replication.factor":       count,
		"group.initial.rebalance.delay.ms": "0",
		"log.cleaner.backoff.ms":           "200",
		"log.cleaner.dedupe.buffer.size":   "4194304", // the default allocates 128 MiB at startup
		"metadata.max.idle.interval.ms":    "0",       // no-op records are over a third of an idle broker's CPU time
		"num.io.threads":                   "3",
		"num.network.threads":              "2",
		"offsets.topic.num.partitions":     count,
		"offsets.topic.replication.factor": count,
		// Limits the wait for a paused controller, which blocks producer ID
		// allocation. The default is 30 s.
		"request.timeout.ms":                           "10000",
		"replica.selector.class":                       "org.apache.kafka.common.replica.RackAwareReplicaSelector",
		"transaction.state.log.min.isr":                minISR,
		"transaction.state.log.num.partitions":         count,
		"transaction.state.log.replication.factor":     count,
		"share.coordinator.state.topic.min.isr":        minISR,
		"share.coordinator.state.topic.num.partitions": count,

		"share.coordinator.state.topic.replication.factor": count,
		// How often the coordinator looks for transactions past their timeout.
		"transaction.abort.timed.out.transaction.cleanup.interval.ms": "500",
	}
	if n.cluster.config.ProductionLike {
		delete(s, "log.cleaner.backoff.ms")
		delete(s, "metadata.max.idle.interval.ms")
		delete(s, "num.io.threads")
		delete(s, "num.network.threads")
		delete(s, "transaction.abort.timed.out.transaction.cleanup.interval.ms")
	}
	if n.cluster.config.TieredStorage {
		maps.Copy(s, n.cluster.tieredSettings())
	}
	maps.Copy(s, n.membershipSettings())
	maps.Copy(s, n.cluster.config.Settings)
	return s
}

// membershipSettings returns the node's ID, listener, quorum, storage and rack
// configs.
func (n *Node) membershipSettings() map[string]string {
	advertised := []string{clientListener + "://" + n.Addr()}
	protocols := []string{clientListener + ":PLAINTEXT", controllerListener + ":PLAINTEXT"}
	for _, name := range slices.Sorted(maps.Keys(n.cluster.config.Listeners)) {
		advertised = append(advertised, name+"://"+n.listenerAddrs[name])
		protocols = append(protocols, name+":"+n.cluster.config.Listeners[name])
	}
	s := map[string]string{
		"advertised.listeners":           strings.Join(advertised, ","),
		"inter.broker.listener.name":     clientListener,
		"listener.security.protocol.map": strings.Join(protocols, ","),
		"listeners":                      strings.Join(advertised, ","),
		"log.dirs":                       strings.Join(n.logDirs(), ","),
	}
	id := strconv.Itoa(int(n.ID()))
	if z := n.cluster.zooKeeper; z != nil {
		s["broker.id"] = id
		s["zookeeper.connect"] = z.addr
		s["zookeeper.connection.timeout.ms"] = "60000" // the default is the session timeout, too short for a start on a busy machine
		s["zookeeper.session.timeout.ms"] = "6000"
	} else {
		s["controller.listener.names"] = controllerListener
		s["controller.quorum.voters"] = n.cluster.voters()
		s["listeners"] += "," + controllerListener + "://" + loopback(n.controllerPort)
		s["node.id"] = id
		s["process.roles"] = "broker,controller"
	}
	if n.index < len(n.cluster.config.Racks) && n.cluster.config.Racks[n.index] != "" {
		s["broker.rack"] = n.cluster.config.Racks[n.index]
	}
	return s
}

func (c *Cluster) voters() string {
	var voters []string
	for _, n := range c.nodes {
		voters = append(voters, fmt.Sprintf("%d@%s", n.ID(), loopback(n.controllerPort)))
	}
	return strings.Join(voters, ",")
}

func (n *Node) writeFiles() error {
	if err := os.MkdirAll(n.dataDir(), 0o700); err != nil {
		return err
	}
	return writeProperties(n.settingsFile(), n.settings())
}

func writeProperties(file string, settings map[string]string) error {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		fmt.Fprintf(&b, "%s=%s\n", key, escapeProperty(settings[key]))
	}
	return os.WriteFile(file, []byte(b.String()), 0o600)
}

// escapeProperty escapes backslashes and line breaks for java.util.Properties.
func escapeProperty(value string) string {
	return strings.NewReplacer(`\`, `\\`, "\n", `\n`, "\r", `\r`).Replace(value)
}

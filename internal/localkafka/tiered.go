package localkafka

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"
)

// Subdirectories of a cluster with tiered storage.
const (
	pluginDir = "plugins" // on the class path
	remoteDir = "remote"
)

//go:embed DirStorage.java
var dirStorageSource []byte

// installRemoteStorage compiles the storage plugin against the cluster's jars.
// Kafka's release jars contain no RemoteStorageManager implementation.
func (c *Cluster) installRemoteStorage(ctx context.Context) error {
	source := c.path(pluginDir, "DirStorage.java")
	if err := errors.Join(
		os.Mkdir(c.path(remoteDir), 0o700),
		os.Mkdir(c.path(pluginDir), 0o700),
		os.WriteFile(source, dirStorageSource, 0o600),
	); err != nil {
		return fmt.Errorf("localkafka: %w", err)
	}
	logf(c.config.Log, "compiling the remote storage plugin")
	// The javac on the PATH could be newer than the JVM that runs the brokers.
	if _, err := c.Tool(ctx, "com.sun.tools.javac.Main", "-proc:none", source); err != nil {
		return fmt.Errorf("compile the remote storage plugin (needs a JDK; Debian: apt-get install default-jdk-headless): %w", err)
	}
	return nil
}

// tieredSettings returns configs that move segments to remote storage within
// about a second.
func (c *Cluster) tieredSettings() map[string]string {
	return map[string]string{
		"log.initial.task.delay.ms":                 "200",
		"log.retention.check.interval.ms":           "200",
		"remote.log.manager.task.interval.ms":       "200",
		"remote.log.metadata.manager.listener.name": clientListener,
		"remote.log.storage.manager.class.name":     "DirStorage",
		"remote.log.storage.system.enable":          "true",
		"rsm.config.dir":                            c.path(remoteDir),

		"rlmm.config.remote.log.metadata.topic.min.isr":            "1",
		"rlmm.config.remote.log.metadata.topic.num.partitions":     "1",
		"rlmm.config.remote.log.metadata.topic.replication.factor": strconv.Itoa(len(c.nodes)),
	}
}

// SetRemoteReadDelay delays every later read of a topic's remote segments; 0
// removes the delay. Above remote.fetch.max.wait.ms (500 ms by default) a Fetch
// returns no records and no error. It requires [Config.TieredStorage].
func (c *Cluster) SetRemoteReadDelay(topic string, delay time.Duration) error {
	// Rename, so that a broker never reads a partly written file.
	file := c.path(remoteDir, topic+".delay")
	err := os.WriteFile(file+".tmp", strconv.AppendInt(nil, delay.Milliseconds(), 10), 0o600)
	if err == nil {
		err = os.Rename(file+".tmp", file)
	}
	if err != nil {
		return fmt.Errorf("localkafka: set the remote read delay: %w", err)
	}
	return nil
}

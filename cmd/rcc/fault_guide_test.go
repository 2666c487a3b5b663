package main

import (
	"bufio"
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"example.com/readcommitted/cmd/rcc/internal/checkreport"
	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/contexts"
	"example.com/readcommitted/internal/localkafka"
	"example.com/readcommitted/internal/testkit/kafkatest"
)

var guideOutage = flag.Duration("outage", 0, "how much longer each broker stays down in TestRealFaultGuideEndsTheLeaks")

// An operator runs the commands of kafka-faults.md, while producers keep aborting in bursts.
func TestRealFaultGuideEndsTheLeaks(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{
		Nodes: 3, Private: true, Control: true, Version: localkafka.DefaultVersion,
		Settings: map[string]string{"auto.leader.rebalance.enable": "false"}, // it would race with the test's own requests
	})
	var topics []string
	for range 12 {
		topics = append(topics, c.Topic(t, kafkatest.TopicConfig{Replication: 3}))
	}
	o := newOperator(t, c, "../../docs/kafka-faults.md", "../../docs/reproducers/omitted/HealthyLeader.md")
	o.load = startBurstLoad(t, c, topics)
	o.rebuild(topics[0])
	for i, topic := range topics { // a faulty replica leads, and half of the topics have no healthy one
		c.Reassign(t, topic, 0, []int32{1})
		c.Reassign(t, topic, 0, []int32{2, 3, 1}[:2+i%2])
		c.Reassign(t, topic, 0, []int32{2, 3, 1})
	}
	require.Zero(t, o.shell(`kafka-leader-election.sh --bootstrap-server "$RCC_BROKERS" --election-type preferred --all-topic-partitions`))
	require.NotEmpty(t, o.load.leaks(t))
	o.listLeakedRecords()

	for repairs := 0; !o.preferHealthyLeaders(); repairs++ {
		require.LessOrEqual(t, repairs, 3, "the advice must end")
		o.repair(c.Local().Node((repairs+1)%3), repairs == 3)
	}
	require.Empty(t, o.load.leaks(t))

	o.repair(c.Local().Node(0), true) // the last resort, which the steps above rarely need
	require.Zero(t, o.shell("rcc segment verify "+o.logDir()))

	c.Reassign(t, topics[1], 0, []int32{3, 2})
	o.reorderReplicas()
	require.ElementsMatch(t, []int32{2, 3}, c.Partition(t, topics[1], 0).Replicas, "an old audit moves no replica")
}

// operator runs the pages' blocks of commands in bash.
type operator struct {
	t       *testing.T
	cluster *kafkatest.Cluster
	load    *burstLoad
	blocks  []string
	dir     string
	env     []string

	host   *localkafka.Node // the broker whose files and service the commands mean
	output string           // of the latest block
}

// operatorTools stands in for Kafka's scripts. systemctl asks the test, and waits for its reply.
const operatorTools = `set -o pipefail
tool() { "$JAVA" -XX:TieredStopAtLevel=1 -Dlog4j2.configurationFile="$(dirname "$CLASSPATH")/log4j2.properties" "org.apache.kafka.tools.$1" "${@:2}"; }
kafka-topics.sh() { tool TopicCommand "$@"; }
kafka-console-consumer.sh() { tool consumer.ConsoleConsumer "$@"; }
kafka-consumer-groups.sh() { tool consumer.group.ConsumerGroupCommand "$@"; }
kafka-leader-election.sh() { tool LeaderElectionCommand "$@"; }
kafka-reassign-partitions.sh() { tool reassign.ReassignPartitionsCommand "$@"; }
systemctl() { echo "systemctl $1"; read -r; }
`

func newOperator(t *testing.T, c *kafkatest.Cluster, paths ...string) *operator {
	java, classPath, err := localkafka.Java(t.Context(), localkafka.DefaultVersion)
	require.NoError(t, err)
	var texts []string
	for _, path := range paths {
		texts = append(texts, readManualPage(t, path).text)
	}
	return &operator{
		t: t, cluster: c, dir: t.TempDir(), host: c.Local().Node(0),
		blocks: captures(regexp.MustCompile("(?s)```sh\n(.*?)```"), texts...),
		env:    append(os.Environ(), "JAVA="+java, "CLASSPATH="+classPath, "RCC_BROKERS="+strings.Join(c.Addrs(), ",")),
	}
}

// run runs the block that contains a text, with pairs of replacements, and returns its exit code.
func (o *operator) run(text string, replacements ...string) int {
	i := slices.IndexFunc(o.blocks, func(block string) bool { return strings.Contains(block, text) })
	require.NotEqual(o.t, -1, i, text)
	return o.shell(strings.NewReplacer(append(replacements, "/var/lib/kafka/data", o.logDir())...).Replace(o.blocks[i]))
}

func (o *operator) logDir() string { return filepath.Dir(o.host.PartitionDir("orders", 0)) }

func (o *operator) shell(script string) int {
	t := o.t
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "bash", "-c", operatorTools+script)
	cmd.Dir = o.dir
	cmd.Env = o.env
	cmd.Stderr = &stderr
	replies, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, cmd.Start())
	o.output = ""
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		o.output += lines.Text() + "\n"
		if action, ok := strings.CutPrefix(lines.Text(), "systemctl "); ok {
			o.systemctl(action)
			_, err := fmt.Fprintln(replies)
			require.NoError(t, err)
		}
	}
	_ = cmd.Wait() // the caller checks the exit code
	t.Logf("$ %s\n%s%s", strings.TrimSpace(script), &stderr, o.output)
	return cmd.ProcessState.ExitCode()
}

func (o *operator) systemctl(action string) {
	if action == "stop" {
		require.NoError(o.t, o.host.Stop(o.t.Context()))
		return
	}
	contexts.Sleep(o.t.Context(), *guideOutage)
	require.NoError(o.t, o.host.Start(o.t.Context()))
}

func (o *operator) read(name string) []byte {
	text, err := os.ReadFile(filepath.Join(o.dir, name))
	require.NoError(o.t, err)
	return text
}

// preferHealthyLeaders reports whether the audit of the leaders then passes.
func (o *operator) preferHealthyLeaders() (passed bool) {
	require.Equal(o.t, cli.ExitFindings, o.run("--report audit.json"))
	var report checkreport.Audit
	require.NoError(o.t, json.Unmarshal(o.read("audit.json"), &report))
	o.reorderReplicas()
	faulty := 0
	for _, p := range report.Partitions {
		require.Len(o.t, o.cluster.Partition(o.t, p.Topic, 0).Replicas, 3)
		faulty += 3 - len(p.PassedReplicas)
	}
	passed = o.run("--all-topics\n") == cli.ExitOK
	o.t.Logf("%d replicas have not passed; the leaders leak %d of %d aborted records", faulty, len(o.load.leaks(o.t)), len(o.load.abortedRecords()))
	return passed
}

func (o *operator) reorderReplicas() {
	require.Zero(o.t, o.run("> leaders.json"))
	require.Contains(o.t, o.output, `"replicas":[`, "the plan is shown for review")
	require.Contains(o.t, string(o.read("topics.txt")), "Isr:")
	require.Zero(o.t, o.run("--execute --reassignment-json-file leaders.json"))
}

func (o *operator) repair(broker *localkafka.Node, pauseProducers bool) {
	o.host = broker
	o.saveEvidence()
	if pauseProducers {
		o.load.paused.Lock()
		defer o.load.paused.Unlock()
	}
	began := time.Now()
	require.Zero(o.t, o.run("systemctl stop"))
	o.t.Logf("broker %d has restarted in %v; producers paused: %t", broker.ID(), time.Since(began), pauseProducers)
	kafkatest.Wait(o.t, "the broker to catch up", func(context.Context) (string, bool) {
		code := o.run("--under-replicated-partitions")
		return o.output, code == 0 && o.output == ""
	})
	if code := o.run("cat stopped.txt"); code != cli.ExitOK && code != cli.ExitFindings {
		require.Contains(o.t, o.output, "0 inconclusive, 12 empty")
	}
}

// listLeakedRecords requires that the brokers' lists together have every leak, also after the leaders have changed.
func (o *operator) listLeakedRecords() {
	leaks := o.load.leaks(o.t)
	o.preferHealthyLeaders()
	var exposed []abortedRecord
	for _, o.host = range o.cluster.Local().Nodes() {
		exposed = o.saveEvidence() // each broker appends to the same file
		o.t.Logf("%d records are listed after broker %d", len(exposed), o.host.ID())
	}
	require.Subset(o.t, exposed, leaks)
}

// saveEvidence requires that the saved records are aborted, and include all that the host leaks.
func (o *operator) saveEvidence() (exposed []abortedRecord) {
	t := o.t
	leaks := slices.DeleteFunc(o.load.leaks(t), func(r abortedRecord) bool { return o.cluster.Partition(t, r.Topic, 0).Leader != o.host.ID() })
	require.Zero(t, o.run("rcc segment verify"))
	require.Zero(t, o.run("exposed.json"))
	for line := range strings.Lines(string(o.read("exposed.json"))) {
		require.Contains(t, line, `"key":"order"`)
		var r abortedRecord
		require.NoError(t, json.Unmarshal([]byte(line), &r))
		exposed = append(exposed, r)
	}
	require.Subset(t, o.load.abortedRecords(), exposed)
	require.Subset(t, exposed, leaks)
	return exposed
}

// rebuild replaces the replica on broker 3.
func (o *operator) rebuild(topic string) {
	require.Zero(o.t, o.run("replicas.json", "orders", topic))
	kafkatest.Wait(o.t, "the replica's deletion", func(context.Context) (string, bool) {
		_, err := os.Stat(o.cluster.Local().Node(2).PartitionDir(topic, 0))
		return fmt.Sprint(err), os.IsNotExist(err)
	})
	require.Zero(o.t, o.run("replicas.json", "orders", topic, "[1, 2]", "[1, 2, 3]"))
	o.cluster.WaitISR(o.t, topic, 0, 1, 2, 3)
}

func TestRealReproducersPrintTheirReportedOutput(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, TieredStorage: true, Version: localkafka.DefaultVersion})
	dir, err := filepath.Abs("../../docs/reproducers")
	require.NoError(t, err)
	reports, err := filepath.Glob(filepath.Join(dir, "*.md"))
	require.NoError(t, err)
	require.NotEmpty(t, reports)
	for _, path := range reports {
		text := readManualPage(t, path).text
		require.NotRegexp(t, `\]\([^:)]+\)`, text, "a relative link does not work in a tracker")
		runs := regexp.MustCompile("\\$ java -cp 'libs/\\*' (\\S+) localhost:9092(.*)\n([^$`]*)").FindAllStringSubmatch(text, -1)
		require.NotEmpty(t, runs, path)
		for _, run := range runs {
			output, err := c.Local().Tool(t.Context(), filepath.Join(dir, run[1]), strings.Fields(c.Addrs()[0]+run[2])...)
			require.NoError(t, err)
			require.Subset(t, strings.Split(output, "\n"), strings.Split(run[3], "\n"), run[0]) // the client's log is between them
		}
	}
}

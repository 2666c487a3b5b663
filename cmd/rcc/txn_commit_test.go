package main

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/cmd/rcc/internal/cli"
	"example.com/readcommitted/internal/testkit/kafkatest"
	"example.com/readcommitted/internal/txns"
)

// twoHanging is a partition in which two transactions of one producer, with a record each, have no marker.
type twoHanging struct {
	*kafkatest.Cluster
	commits [2]bool
	version int16 // of the transactions, if not the cluster's
	test    func(*testing.T, *twoHanging)

	topic, id string
	producer  *kafkatest.Producer
}

// rcc returns both outputs on one line. START in args and in the output stands for the first transaction.
func (h *twoHanging) rcc(t *testing.T, code int, args string) string {
	t.Helper()
	var out strings.Builder
	start := h.topic + "/0@0"
	args = strings.NewReplacer("START", start, "TOPIC", h.topic).Replace(args) + " -b " + h.Addrs()[0]
	require.Equal(t, code, run(t.Context(), strings.Fields(args), nil, &out, &out), "%s: %s", args, &out)
	t.Logf("%s\n%s", args, &out)
	return strings.ReplaceAll(unwrap(out.String()), start, "START")
}

// requireEnded checks what kgo reads before a later record.
func (h *twoHanging) requireEnded(t *testing.T, offsets ...int64) {
	h.WaitLSO(t, h.topic, 0, 3)
	h.RequireKgoReads(t, h.topic, map[int32][]int64{0: append(offsets, h.Produce(t, h.topic, 0, kafkatest.Values("later")))})
}

// Each transaction ends during another outage of its partition.
func TestRealTwoTransactionsHangAsOne(t *testing.T) {
	c := kafkatest.Real(t, kafkatest.Config{Nodes: 3, Private: true, Control: true})
	if !c.SkipsMarkers() {
		t.Skip("this version writes the markers")
	}
	cases := map[string]*twoHanging{
		"two commits":     {commits: [2]bool{true, true}, test: testTwoCommits},
		"commit, abort":   {commits: [2]bool{true, false}, test: testDifferentOutcomes},
		"abort, commit":   {commits: [2]bool{false, true}, test: testDifferentOutcomes},
		"keeps its epoch": {commits: [2]bool{true, true}, version: 1, test: testCommitWithoutProof},
	}
	replica := c.Local().Node(2)
	for _, h := range cases {
		h.Cluster = c
		h.topic = c.Topic(t, kafkatest.TopicConfig{Replication: 1})
		h.id = kafkatest.Name(t)
		h.producer = c.Producer(t, kafkatest.ProducerConfig{TransactionalID: h.id, TransactionVersion: h.version, Timeout: 10 * kafkatest.Timeout})
		c.Reassign(t, h.topic, 0, []int32{replica.ID()})
	}
	for i := range 2 {
		for _, h := range cases {
			h.producer.Produce(t, h.topic, 0, kafkatest.Values("v"))
		}
		require.NoError(t, replica.Stop(t.Context()))
		for _, h := range cases {
			endAndWait(t, c, h.producer, h.id, h.commits[i])
		}
		require.NoError(t, replica.Start(t.Context()))
		for _, h := range cases {
			c.WaitLeader(t, h.topic, 0, replica.ID())
		}
	}

	var wg sync.WaitGroup // the subtests mostly wait for rcc's watch
	for name, h := range cases {
		wg.Go(func() { t.Run(name, func(t *testing.T) { h.test(t, h) }) })
	}
	wg.Wait()
}

func testTwoCommits(t *testing.T, h *twoHanging) {
	// So a marker cannot land in a transaction that the producer has begun since the checks.
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Markers = []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: h.producer.ID(), ProducerEpoch: 0, Committed: true,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: h.topic, Partitions: []int32{0}}},
	}}
	resp, err := req.RequestWith(t.Context(), h.Client(t).Broker(int(h.Partition(t, h.topic, 0).Leader)))
	require.NoError(t, err)
	require.Equal(t, kerr.InvalidProducerEpoch.Code, resp.Markers[0].Topics[0].Partitions[0].ErrorCode, "the marker of an earlier epoch")

	require.Contains(t, h.rcc(t, cli.ExitUndecided, "count TOPIC"), "next: rcc txn commit START -b")
	require.Contains(t, h.rcc(t, cli.ExitError, "txn abort START --yes --force"), "proves a commit")
	dryRun := h.rcc(t, cli.ExitOK, "txn commit START")
	require.Contains(t, dryRun, "epoch 0 committed, epoch 1 committed")
	require.Contains(t, dryRun, "at the same moment, its transaction can fail")
	h.WaitHW(t, h.topic, 0, 2)
	require.Contains(t, h.rcc(t, cli.ExitOK, "txn commit START --yes"), "commit marker written; the LSO moved from 0 to 3")
	h.requireEnded(t, 0, 1)

	// The first transaction still has no marker of its own, so a consumer looks it up.
	inspector := txns.Inspector{Client: h.Client(t)}
	result, err := inspector.Outcome(t.Context(), txns.Unmarked{TopicPartition: txns.TopicPartition{Topic: h.topic}, ProducerID: h.producer.ID()}, 0)
	require.NoError(t, err)
	require.Equal(t, txns.Result{TransactionalID: h.id, Committed: true}, result)

	h.producer.Produce(t, h.topic, 0, kafkatest.Values("the producer goes on"))
	h.producer.Commit(t)
}

func testDifferentOutcomes(t *testing.T, h *twoHanging) {
	const next = "next: save the committed records, .*, then: rcc txn abort START --force"
	require.Regexp(t, next, h.rcc(t, cli.ExitUndecided, "count TOPIC"))
	require.Regexp(t, next, h.rcc(t, cli.ExitFindings, "txn blocked TOPIC"))
	require.Regexp(t, next, h.rcc(t, cli.ExitError, "txn commit START --yes --force"))
	require.Regexp(t, next, h.rcc(t, cli.ExitError, "txn abort START --yes"))
	require.Regexp(t, "save the committed records first.*abort START --force .* --yes", h.rcc(t, cli.ExitOK, "txn abort START --force"))

	outcomes := map[bool]string{true: "committed", false: "aborted"}
	want := fmt.Sprintf(`"outcomes":[{"producer_epoch":0,"outcome":%q},{"producer_epoch":1,"outcome":%q}]`, outcomes[h.commits[0]], outcomes[h.commits[1]])
	require.Contains(t, h.rcc(t, cli.ExitOK, "txn abort START --force --yes -J"), want)
	h.requireEnded(t)
}

func testCommitWithoutProof(t *testing.T, h *twoHanging) {
	require.Regexp(t, "refusing to commit: .* keeps its epoch.* rcc txn commit START --force", h.rcc(t, cli.ExitUndecided, "txn commit START --yes"))
	require.Contains(t, h.rcc(t, cli.ExitOK, "txn commit START --yes --force"), "producer fenced commit marker written")
	h.requireEnded(t, 0, 1)
}

package rcworker_test

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"net"
	"slices"
	"sync/atomic"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var transactionalKeys = []kmsg.Key{kmsg.InitProducerID, kmsg.Produce, kmsg.AddPartitionsToTxn, kmsg.AddOffsetsToTxn, kmsg.TxnOffsetCommit, kmsg.EndTxn}

// transformHistory adds lost responses, aborts and fencing to a history, and judges it by the output topic.
type transformHistory struct {
	*history
	lossPercent int
	// offsetsSentAt has the transactional IDs whose offsets await an EndTxn request. It is guarded by history.mu.
	offsetsSentAt map[string]time.Time
}

func newTransformHistory(h *history) *transformHistory {
	h.createTopic(outputTopic, 1)
	th := &transformHistory{history: h, lossPercent: oneOf(h.r, 0, 3, 15), offsetsSentAt: map[string]time.Time{}}
	h.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit, kmsg.EndTxn}, Count: -1, When: th.observe})
	return th
}

func (h *transformHistory) observe(r kmsg.Request) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	switch req := r.(type) {
	case *kmsg.TxnOffsetCommitRequest:
		h.offsetsSentAt[req.TransactionalID] = time.Now()
	case *kmsg.EndTxnRequest:
		delete(h.offsetsSentAt, req.TransactionalID)
	}
	return false
}

// awaitNoPendingOffsets precedes the deletion of a topic. Kafka then drops its pending offsets, and kfake does not.
func (h *transformHistory) awaitNoPendingOffsets() {
	const transactionTimeout = 40 * time.Second
	for pending := true; pending; {
		time.Sleep(time.Millisecond)
		synctest.Wait()
		h.mu.Lock()
		maps.DeleteFunc(h.offsetsSentAt, func(_ string, at time.Time) bool { return time.Since(at) > transactionTimeout })
		pending = len(h.offsetsSentAt) > 0
		h.mu.Unlock()
	}
}

func outputCount(offset int64) int { return int(offset % 3) }

func outputsOf(r *kgo.Record) (outputs []*kgo.Record) {
	for i := range outputCount(r.Offset) {
		outputs = append(outputs, &kgo.Record{Topic: outputTopic, Key: fmt.Appendln(nil, numberOf(r.Topic, r.Partition), r.Offset, i), Value: r.Value})
	}
	return outputs
}

func (h *transformHistory) steps() []func() {
	if h.clean {
		return []func(){h.abort}
	}
	return []func(){h.abort, h.fence}
}

func (h *transformHistory) abort() {
	h.Fake().Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.TxnOffsetCommit}, Err: kerr.RebalanceInProgress, Count: 1 + h.r.IntN(3)})
}

// fence starts a member with the transactional ID of another, which may have crashed just before.
func (h *transformHistory) fence() {
	if len(h.members) == 0 || len(h.members) > 4 {
		return
	}
	id := oneOf(h.r, h.members...).transactionalID
	if h.r.IntN(2) == 0 {
		h.crash()
	}
	h.members = append(h.members, h.startMember(id))
}

func (h *transformHistory) losesResponse(key kmsg.Key) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.faulty && slices.Contains(transactionalKeys, key) && h.chance.IntN(100) < h.lossPercent
}

// checkOutput requires for each committed input either one dead letter, or its outputs once, in input
// order and in one transaction.
func (h *transformHistory) checkOutput() {
	inputs := make([][]int64, historyPartitions)
	for l, offsets := range h.lanes {
		inputs[l.partition] = append(inputs[l.partition], offsets...)
	}
	for _, r := range readAll(h.t, h.Cluster, deadTopic) {
		id := originOf(r)
		if h.isGone(id.partition, r) {
			continue
		}
		require.Contains(h.t, inputs[id.partition], id.offset, "the dead letter of %v is repeated", id)
		inputs[id.partition] = slices.DeleteFunc(inputs[id.partition], func(offset int64) bool { return offset == id.offset })
	}
	want, got := map[int][]string{}, map[int][]string{}
	for partition, offsets := range inputs {
		for _, offset := range slices.Sorted(slices.Values(offsets)) {
			for i := range outputCount(offset) {
				want[partition] = append(want[partition], fmt.Sprintln(partition, offset, i))
			}
		}
	}
	epochs := map[recordID]string{}
	for _, r := range readAll(h.t, h.Cluster, outputTopic) {
		var id recordID
		var i int
		_, err := fmt.Sscan(string(r.Key), &id.partition, &id.offset, &i)
		require.NoError(h.t, err)
		if h.isGone(id.partition, r) {
			continue
		}
		got[int(id.partition)] = append(got[int(id.partition)], string(r.Key))
		transaction := fmt.Sprint(r.ProducerID, r.ProducerEpoch) // each has its own epoch (KIP-890)
		require.True(h.t, i == 0 || epochs[id] == transaction, "%v is in two transactions", id)
		epochs[id] = transaction
	}
	require.Equal(h.t, want, got)
}

// lossyConn closes in place of some responses, so the read fails, where testnet.Link fails the write. kgo writes each
// request in one call.
type lossyConn struct {
	net.Conn
	loses  func(kmsg.Key) bool
	losing atomic.Bool
}

func (c *lossyConn) Write(request []byte) (int, error) {
	if c.loses(kmsg.Key(binary.BigEndian.Uint16(request[4:]))) {
		c.losing.Store(true)
	}
	return c.Conn.Write(request)
}

func (c *lossyConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.losing.Load() {
		c.Close()
		return 0, io.EOF
	}
	return n, err
}

package rcworker_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/testkit/kafkatest"
)

// transactionVersion1 makes a client use the protocol from before KIP-890, which commits offsets by topic name.
func transactionVersion1() kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.Produce.Int16(), 11)
	versions.SetMaxKeyVersion(kmsg.EndTxn.Int16(), 4)
	versions.SetMaxKeyVersion(kmsg.TxnOffsetCommit.Int16(), 4)
	return kgo.MaxVersions(versions)
}

// brokerFaults lies between members and a real or fake cluster. Unlike testnet.Link, it rewrites responses.
type brokerFaults struct {
	cluster *kafkatest.Cluster

	mu sync.Mutex
	// The broker at the address stalled ignores requests. Meanwhile the others do not know unknownTopic.
	stalled, unknownTopic string
	deaf                  []net.Conn        // have lost a request or a response
	quotas                map[string]*quota // by address
	quotaRate             int               // bytes a second; 0 for none
	uploadRate            int               // bytes a second on each connection; 0 for no limit
	// requestThrottle is the throttle time of a quota on request time, which the client exceeds by far.
	requestThrottle time.Duration
}

func (b *brokerFaults) dialer() kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := b.cluster.Dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &faultyConn{Conn: conn, faults: b, address: address, sent: make(chan sentRequest, 100)}, nil
	})
}

func (b *brokerFaults) stall(address, unknownTopic string) (end func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.stalled = address
	b.unknownTopic = unknownTopic
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.stalled = ""
		for _, conn := range b.deaf {
			conn.Close()
		}
		b.deaf = nil
	}
}

func (b *brokerFaults) drops(c *faultyConn) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if c.address != b.stalled {
		return false
	}
	b.deaf = append(b.deaf, c.Conn)
	return true
}

// edit returns the body of a response as the member gets it.
func (b *brokerFaults) edit(address string, req sentRequest, body []byte) []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case req.key == kmsg.Metadata && b.stalled != "":
		resp := kmsg.MetadataResponse{Version: req.version}
		if resp.ReadFrom(body) != nil {
			return body
		}
		for i, t := range resp.Topics {
			if t.Topic != nil && *t.Topic == b.unknownTopic {
				resp.Topics[i] = kmsg.MetadataResponseTopic{Topic: t.Topic, ErrorCode: kerr.UnknownTopicOrPartition.Code}
			}
		}
		return resp.AppendTo(nil)
	case req.key == kmsg.Produce && b.quotaRate > 0:
		resp := kmsg.ProduceResponse{Version: req.version}
		if resp.ReadFrom(body) != nil {
			return body
		}
		if b.quotas == nil {
			b.quotas = map[string]*quota{}
		}
		if b.quotas[address] == nil {
			b.quotas[address] = new(quota)
		}
		resp.ThrottleMillis = int32(b.quotas[address].throttle(req.bytes, b.quotaRate).Milliseconds())
		return resp.AppendTo(nil)
	case b.requestThrottle > 0 && slices.Contains([]kmsg.Key{kmsg.Produce, kmsg.TxnOffsetCommit, kmsg.EndTxn}, req.key):
		resp, _ := req.key.Response().(kmsg.SetThrottleResponse)
		whole, _ := resp.(kmsg.Response)
		whole.SetVersion(req.version)
		if whole.ReadFrom(body) != nil {
			return body
		}
		resp.SetThrottle(int32(b.requestThrottle.Milliseconds()))
		return whole.AppendTo(nil)
	default:
		return body
	}
}

// quota is like Kafka's: it averages over 11 samples of a second, and over at least 10 s.
type quota struct{ samples []quotaSample }

type quotaSample struct {
	began time.Time
	bytes int
}

func (q *quota) throttle(bytes, rate int) time.Duration {
	now := time.Now()
	for len(q.samples) > 0 && now.Sub(q.samples[0].began) >= 11*time.Second {
		q.samples = q.samples[1:]
	}
	if n := len(q.samples); n == 0 || now.Sub(q.samples[n-1].began) >= time.Second {
		q.samples = append(q.samples, quotaSample{began: now})
	}
	q.samples[len(q.samples)-1].bytes += bytes
	total := 0
	for _, s := range q.samples {
		total += s.bytes
	}
	return max(0, time.Duration(total)*time.Second/time.Duration(rate)-max(10*time.Second, now.Sub(q.samples[0].began)))
}

type sentRequest struct {
	key     kmsg.Key
	version int16
	bytes   int
}

// faultyConn relies on kgo to write each request in one call.
type faultyConn struct {
	net.Conn
	faults  *brokerFaults
	address string
	sent    chan sentRequest // in flight
	unread  bytes.Reader
}

func (c *faultyConn) Write(request []byte) (int, error) {
	if c.faults.drops(c) {
		return len(request), nil
	}
	if rate := c.faults.uploadRate; rate > 0 {
		time.Sleep(time.Duration(len(request)) * time.Second / time.Duration(rate))
	}
	c.sent <- sentRequest{kmsg.Key(binary.BigEndian.Uint16(request[4:])), int16(binary.BigEndian.Uint16(request[6:])), len(request)}
	return c.Conn.Write(request)
}

func (c *faultyConn) Read(p []byte) (int, error) {
	for c.unread.Len() == 0 {
		var size uint32
		if err := binary.Read(c.Conn, binary.BigEndian, &size); err != nil {
			return 0, err
		}
		frame := make([]byte, size)
		if _, err := io.ReadFull(c.Conn, frame); err != nil {
			return 0, err
		}
		req := <-c.sent
		if c.faults.drops(c) {
			continue
		}
		const header = 5 // the correlation ID, and no tagged fields
		body := c.faults.edit(c.address, req, frame[header:])
		c.unread.Reset(bytes.Join([][]byte{binary.BigEndian.AppendUint32(nil, uint32(header+len(body))), frame[:header], body}, nil))
	}
	return c.unread.Read(p)
}

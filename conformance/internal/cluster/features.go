// Package cluster probes the features of a cluster, and tracks and removes the
// resources that a run creates on it.
package cluster

import (
	"context"
	"fmt"
	"math"
	"net"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/wire"
)

// Features describes a cluster's capabilities, which determine the scenarios to
// skip.
type Features struct {
	Versions  wire.Versions // API versions that all brokers support
	Brokers   []int32
	ClusterID string
	TV2       bool // transaction version 2 (KIP-890) is usable
}

// MaxVersion returns the highest version of an API, up to limit, that all
// brokers support, or -1 if there is none.
func (f *Features) MaxVersion(key kmsg.Key, limit int16) int16 {
	return f.Versions.Max(int16(key), limit)
}

// Supports reports whether all brokers support an API at minVersion or later.
func (f *Features) Supports(key kmsg.Key, minVersion int16) bool {
	return f.MaxVersion(key, math.MaxInt16) >= minVersion
}

// missingAPIError reports that the cluster lacks an API that the checker
// requires.
type missingAPIError struct{ api string }

func (e *missingAPIError) Error() string {
	return "cannot check the cluster: it does not support " + e.api
}

// BrokerError reports a failure to connect to a broker listed in the cluster's
// metadata.
type BrokerError struct {
	ID      int32
	Address string // advertised host:port
	Err     error
}

func (e *BrokerError) Error() string {
	return fmt.Sprintf("broker %d advertised at %s: %v", e.ID, e.Address, e.Err)
}

// Unwrap returns the underlying error.
func (e *BrokerError) Unwrap() error { return e.Err }

// Probe connects to every broker and returns the features that all of them
// support.
func Probe(ctx context.Context, client *wire.Client) (*Features, error) {
	conn, err := client.Conn(ctx, wire.Bootstrap, "probe")
	if err != nil {
		return nil, err
	}
	f := &Features{Versions: conn.Versions()}
	req := f.BrokerMetadataRequest()
	if req.Version < 1 {
		return nil, &missingAPIError{"Metadata v1"}
	}
	e := client.DoOn(ctx, conn, req)
	if e.Err != nil {
		return nil, e.Err
	}
	resp := e.Response.(*kmsg.MetadataResponse)
	client.UpdateBrokers(resp)
	if resp.ClusterID != nil {
		f.ClusterID = *resp.ClusterID
	}
	for _, b := range resp.Brokers {
		f.Brokers = append(f.Brokers, b.NodeID)
		conn, err := client.Conn(ctx, b.NodeID, "probe")
		if err != nil {
			return nil, &BrokerError{ID: b.NodeID, Address: net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port))), Err: err}
		}
		f.Versions = intersect(f.Versions, conn.Versions())
	}
	f.TV2 = f.Versions.TransactionVersion() >= 2 && f.Supports(kmsg.EndTxn, 5) && f.Supports(kmsg.Produce, 12)
	return f, f.checkRequiredAPIs()
}

func (f *Features) checkRequiredAPIs() error {
	for _, n := range []struct {
		key        kmsg.Key
		minVersion int16
	}{{kmsg.Fetch, 4}, {kmsg.Produce, 3}, {kmsg.ListOffsets, 2}, {kmsg.InitProducerID, 0}, {kmsg.AddPartitionsToTxn, 0}, {kmsg.EndTxn, 0}, {kmsg.FindCoordinator, 1}} {
		if !f.Supports(n.key, n.minVersion) {
			return &missingAPIError{fmt.Sprintf("%s v%d", n.key.Name(), n.minVersion)}
		}
	}
	return nil
}

func intersect(a, b wire.Versions) wire.Versions {
	out := wire.Versions{RequestVersion: min(a.RequestVersion, b.RequestVersion), Keys: map[int16]wire.Range{}, Features: map[string]int16{}}
	for key, r := range a.Keys {
		if s, ok := b.Keys[key]; ok && max(r.Min, s.Min) <= min(r.Max, s.Max) {
			out.Keys[key] = wire.Range{Min: max(r.Min, s.Min), Max: min(r.Max, s.Max)}
		}
	}
	for name, level := range a.Features {
		if other, ok := b.Features[name]; ok {
			out.Features[name] = min(level, other)
		}
	}
	return out
}

// FindCoordinatorRequest builds a FindCoordinator request for one transactional
// ID or group.
func (f *Features) FindCoordinatorRequest(key string, kind int8) *kmsg.FindCoordinatorRequest {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version = f.MaxVersion(kmsg.FindCoordinator, 3) // last version with a single key
	req.CoordinatorKey = key
	req.CoordinatorType = kind
	return req
}

// batchFindCoordinatorRequest builds a FindCoordinator request for several keys,
// which requires v4.
func (f *Features) batchFindCoordinatorRequest(keys []string, kind int8) *kmsg.FindCoordinatorRequest {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version = f.MaxVersion(kmsg.FindCoordinator, 4)
	req.CoordinatorKeys = keys
	req.CoordinatorType = kind
	return req
}

// DeleteTopicsRequest builds a DeleteTopics request for the named topics.
func (f *Features) DeleteTopicsRequest(names ...string) *kmsg.DeleteTopicsRequest {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Version = f.MaxVersion(kmsg.DeleteTopics, 5) // last version with TopicNames
	req.TimeoutMillis = 10_000
	req.TopicNames = names
	return req
}

// BrokerMetadataRequest builds a Metadata request for only the brokers and the
// controller.
func (f *Features) BrokerMetadataRequest() *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = f.MaxVersion(kmsg.Metadata, 12)
	req.Topics = []kmsg.MetadataRequestTopic{} // empty requests no topics; null requests all
	return req
}

package broker_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/testkit/bubble"
)

// stub has one response of each kind, and fails other requests.
type stub []kmsg.Response

func (s stub) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	for _, resp := range s {
		if resp.Key() == req.Key() {
			return resp, nil
		}
	}
	return nil, io.EOF
}

var (
	orders0 = broker.TopicPartition{Topic: "orders", Partition: 0}
	orders1 = broker.TopicPartition{Topic: "orders", Partition: 1}
)

func TestErrorClasses(t *testing.T) {
	const retriable, permanent, neither = "retriable", "permanent", "neither"
	for _, tt := range []struct {
		err  error
		want string
	}{
		{kerr.NotLeaderForPartition, retriable},
		{broker.ErrOmitted, retriable},
		{&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}, retriable},
		{context.DeadlineExceeded, retriable},
		{&kgo.ErrFirstReadEOF{}, retriable},
		{errors.New("unable to dial: 502 Bad Gateway"), retriable},
		{fmt.Errorf("unable to dial: %w", broker.ErrQuotaTooLow), permanent},
		{fmt.Errorf("unable to dial: %w", x509.UnknownAuthorityError{}), neither}, // from tls.Config.VerifyConnection
		{errors.New("unable to dial: tls: server selected unsupported protocol version 301"), neither},
		{kerr.TopicAuthorizationFailed, permanent},
		{kerr.SaslAuthenticationFailed, permanent},
		{&net.OpError{Op: "remote error", Err: errors.New("tls: bad certificate")}, permanent},
		{&tls.CertificateVerificationError{Err: errors.New("expired")}, permanent},
		{tls.RecordHeaderError{}, permanent},
		{errors.New("tls: failed to parse certificate from server: x509: unsupported elliptic curve"), permanent},
		{&broker.VersionError{}, permanent},
		{broker.ErrQuotaTooLow, permanent},
		{broker.ErrNegativeOffset, neither},
	} {
		err := fmt.Errorf("wrapped: %w", tt.err)
		require.Equal(t, tt.want == retriable, broker.IsRetriable(err), err)
		require.Equal(t, tt.want == permanent, broker.IsPermanent(err), err)
	}
	require.False(t, broker.IsRetriable(nil) || broker.IsPermanent(nil))
}

func TestMetadataFailsOnlyTheTopicsWithErrors(t *testing.T) {
	type partitions = []kmsg.MetadataResponseTopicPartition
	for version, epoch := range map[int16]int32{8: -1, 9: 5} {
		resp := &kmsg.MetadataResponse{Version: version, Topics: []kmsg.MetadataResponseTopic{
			{Topic: new("orders"), Partitions: partitions{{Partition: 1, Leader: 2, LeaderEpoch: 5}, {Partition: 0, Leader: -1, LeaderEpoch: 5}}},
			{Topic: new("forbidden"), ErrorCode: kerr.TopicAuthorizationFailed.Code},
			{Topic: new("gap"), Partitions: partitions{{Partition: 0}, {Partition: 2}}},
			{Topic: new("empty")},
		}}
		cluster, err := broker.Metadata(t.Context(), stub{resp}, "orders", "forbidden", "gap", "empty", "omitted")
		require.NoError(t, err)
		require.Equal(t, []broker.Leader{{ID: -1, Epoch: epoch}, {ID: 2, Epoch: epoch}}, cluster.Topics["orders"].Leaders)
		require.ErrorIs(t, cluster.Topics["forbidden"].Err, kerr.TopicAuthorizationFailed)
		for _, name := range []string{"gap", "empty", "omitted"} {
			require.ErrorIs(t, cluster.Topics[name].Err, broker.ErrOmitted, name)
		}
	}
}

// listed returns a ListOffsets response for orders/0.
func listed(version int16, offset int64) *kmsg.ListOffsetsResponse {
	return &kmsg.ListOffsetsResponse{Version: version, Topics: []kmsg.ListOffsetsResponseTopic{
		{Topic: "orders", Partitions: []kmsg.ListOffsetsResponseTopicPartition{{Offset: offset}}},
	}}
}

func TestListOffsetsBelievesOnlyWhatTheVersionSupports(t *testing.T) {
	for _, tt := range []struct {
		timestamp int64
		resp      *kmsg.ListOffsetsResponse
		want      int64
		err       error
	}{
		{broker.Latest, listed(2, 7), 7, nil},
		{broker.Latest, listed(1, 7), -1, &broker.VersionError{Request: "ListOffsets", Got: 1, Need: 2}},
		{broker.Latest, listed(2, -1), -1, broker.ErrNegativeOffset},
		{broker.Latest, &kmsg.ListOffsetsResponse{Version: 2}, -1, broker.ErrOmitted},
		{1000, listed(2, -1), -1, nil},
		{broker.MaxTimestamp, listed(6, 7), -1, nil},
		{broker.MaxTimestamp, listed(7, 7), 7, nil},
		{broker.EarliestLocal, listed(7, 7), -1, nil},
		{broker.EarliestLocal, listed(8, 7), 7, nil},
	} {
		got, _, _ := broker.ListOffsets(t.Context(), stub{tt.resp}, broker.ReadCommitted, []broker.OffsetQuery{{TopicPartition: orders0, Timestamp: tt.timestamp}})
		require.Equal(t, tt.want, got[0].Offset, "%+v", tt)
		require.Equal(t, tt.err, got[0].Err, "%+v", tt)
	}
}

func configs(policy, tiered string) *kmsg.DescribeConfigsResponse {
	return &kmsg.DescribeConfigsResponse{Resources: []kmsg.DescribeConfigsResponseResource{{
		ResourceName: "orders",
		Configs:      []kmsg.DescribeConfigsResponseResourceConfig{{Name: "cleanup.policy", Value: &policy}, {Name: "remote.storage.enable", Value: &tiered}},
	}}}
}

func TestCheckTails(t *testing.T) {
	for name, tt := range map[string]struct {
		leader stub
		want   broker.Tail
	}{
		"compacted":                     {stub{configs("compact,delete", "false")}, broker.TailLocal},
		"neither compacted nor tiered":  {stub{configs("delete", "false"), listed(8, 0)}, broker.TailLost},
		"tiered":                        {stub{configs("delete", "true"), listed(8, 0)}, broker.TailUnproven},
		"both, and local":               {stub{configs("compact", "true"), listed(8, 10)}, broker.TailLocal},
		"both, and remote":              {stub{configs("compact", "true"), listed(8, 11)}, broker.TailUnproven},
		"no config, and local":          {stub{listed(8, 0)}, broker.TailLocal},
		"no config, and no local start": {stub{listed(7, 0)}, broker.TailUnproven},
		"no ACL, and no local start":    {stub{&kmsg.DescribeConfigsResponse{}, listed(7, 0)}, broker.TailDenied},
		"no response":                   {nil, broker.TailUnproven},
	} {
		require.Equal(t, []broker.Tail{tt.want}, broker.CheckTails(t.Context(), tt.leader, []broker.TailQuery{{TopicPartition: orders0, Offset: 10}}), name)
	}
}

// fetch returns the result of a response with a throttle time of a minute.
func fetch(t *testing.T, version int16, partitions ...kmsg.FetchResponseTopicPartition) broker.FetchResult {
	resp := &kmsg.FetchResponse{Version: version, ThrottleMillis: 60_000, Topics: []kmsg.FetchResponseTopic{{Topic: "orders", Partitions: partitions}}}
	result, err := broker.Fetch(t.Context(), stub{resp}, broker.FetchRequest{Partitions: []broker.FetchQuery{{TopicPartition: orders0}, {TopicPartition: orders1}}})
	require.NoError(t, err)
	return result
}

func TestOnlyAResponseThatWithholdsRecordsIsThrottled(t *testing.T) {
	_, err := fetch(t, 12).Partition(orders0)
	require.ErrorIs(t, err, broker.ErrThrottled)

	require.True(t, fetch(t, 12, kmsg.FetchResponseTopicPartition{HighWatermark: 1}).Throttled())
	require.False(t, fetch(t, 12, kmsg.FetchResponseTopicPartition{HighWatermark: 1, RecordBatches: []byte{0}}).Throttled())

	served := fetch(t, 12, kmsg.FetchResponseTopicPartition{})
	_, err = served.Partition(orders0)
	require.NoError(t, err)
	_, err = served.Partition(orders1)
	require.ErrorIs(t, err, broker.ErrOmitted)
}

func TestThrottles(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		var throttles broker.Throttles
		waitAfter := func(r broker.FetchResult, node int32) time.Duration {
			require.NoError(t, throttles.Record(node, r))
			began := time.Now()
			require.NoError(t, throttles.Wait(t.Context(), 1))
			return time.Since(began)
		}
		served := kmsg.FetchResponseTopicPartition{}
		require.Zero(t, waitAfter(fetch(t, 12), 2), "another broker")
		require.Zero(t, waitAfter(fetch(t, 7, served), 1), "the broker has waited")
		require.Equal(t, time.Minute, waitAfter(fetch(t, 7), 1))
		require.Equal(t, time.Minute, waitAfter(fetch(t, 8, served), 1))
		for range broker.MaxThrottled / time.Minute {
			waitAfter(fetch(t, 12), 1)
		}
		require.ErrorIs(t, throttles.Record(1, fetch(t, 12)), broker.ErrQuotaTooLow)
	})
}

func TestCoordinatorProbesCoverEveryPartition(t *testing.T) {
	for _, tt := range [][2]int32{{1, 1}, {50, 50}, {1000, 50}, {1000, 64}, {1000, 1000}, {40_000, 40_000}} {
		probes, partitions := tt[0], tt[1]
		covered := make(map[int32]bool)
		for _, key := range broker.CoordinatorProbes(int(probes)) {
			var hash int32
			for _, r := range key {
				hash = 31*hash + r
			}
			covered[max(hash, -hash)%partitions] = true
		}
		require.Equal(t, int(partitions), len(covered))
	}
}

func TestOneBrokersFailureLeavesTheOtherCoordinators(t *testing.T) {
	groups := func(a, b *kerr.Error) stub {
		return stub{&kmsg.DescribeGroupsResponse{Groups: []kmsg.DescribeGroupsResponseGroup{{Group: "a", ErrorCode: a.Code}, {Group: "b", ErrorCode: b.Code}}}}
	}
	brokers := []stub{nil, groups(kerr.GroupIDNotFound, kerr.NotCoordinator), groups(kerr.NotCoordinator, kerr.CoordinatorLoadInProgress)}
	served, failures := broker.Coordinators(t.Context(), []int32{0, 1, 2}, func(id int32) kmsg.Requestor { return brokers[id] }, broker.GroupKeys, []string{"a", "b"})
	require.Equal(t, map[string]int32{"a": 1}, served)
	require.Equal(t, map[int32]error{0: io.EOF, 2: kerr.CoordinatorLoadInProgress}, failures)
}

// recorder keeps the last request, and fails it.
type recorder struct{ last kmsg.Request }

func (r *recorder) Request(_ context.Context, req kmsg.Request) (kmsg.Response, error) {
	r.last = req
	return nil, io.EOF
}

func TestPartitionLimitStaysWithinTheRequests(t *testing.T) {
	var to recorder
	query := broker.FetchQuery{TopicPartition: orders0, TopicID: [16]byte{1}, MaxBytes: 200}
	_, err := broker.Fetch(t.Context(), &to, broker.FetchRequest{MaxBytes: 100, Partitions: []broker.FetchQuery{query}})
	require.ErrorIs(t, err, io.EOF)
	require.EqualValues(t, 100, to.last.(*kmsg.FetchRequest).Topics[0].Partitions[0].PartitionMaxBytes)
}

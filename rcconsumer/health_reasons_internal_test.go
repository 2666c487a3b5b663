package rcconsumer

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"example.com/readcommitted/rcconsumer/internal/partition"
)

func partitionResource(topic string, partition int32) resource {
	return resource{topic: topic, partition: partition}
}

var noon = time.Date(2026, 1, 2, 12, 0, 0, 0, time.UTC)

func TestReasonsAreSortedBySeverity(t *testing.T) {
	fs := make(findings)
	fs.add(CauseBlocked, partitionResource("orders", 1), noon, "last stable offset 5, high watermark 9")
	fs.add(CauseClosed, resource{}, noon.Add(-time.Hour), "")
	fs.add(CauseBroker, brokerResource(2), noon.Add(-time.Minute), "timeout")
	got := fs.reasons(noon.Add(time.Second))
	require.Equal(t, []Reason{
		{CauseClosed, noon.Add(-time.Hour), time.Hour + time.Second, 1, "the consumer is closed; since 2026-01-02T11:00:00Z"},
		{CauseBroker, noon.Add(-time.Minute), time.Minute + time.Second, 1, "broker unreachable: broker 2 (timeout); since 2026-01-02T11:59:00Z"},
		{CauseBlocked, noon, time.Second, 1, "blocked by an open transaction: orders/1 (last stable offset 5, high watermark 9); since 2026-01-02T12:00:00Z"},
	}, got)
}

func TestReasonNamesAtMostThreeResources(t *testing.T) {
	fs := make(findings)
	for p := int32(9999); p >= 0; p-- {
		fs.add(CauseMissingRight, partitionResource("orders", p), noon.Add(time.Duration(-p)*time.Second), "TOPIC_AUTHORIZATION_FAILED")
	}
	got := fs.reasons(noon)
	require.Len(t, got, 1)
	require.Equal(t, 10000, got[0].Count)
	require.Equal(t, 9999*time.Second, got[0].Age, "age of the oldest finding")
	require.Equal(t, "missing ACL: orders/0, orders/1, orders/2 and 9997 more (TOPIC_AUTHORIZATION_FAILED); since 2026-01-02T09:13:21Z", got[0].Text)

	fs.add(CauseMissingRight, partitionResource("audit", -1), noon, "GROUP_AUTHORIZATION_FAILED")
	require.Equal(t,
		"missing ACL: audit (GROUP_AUTHORIZATION_FAILED), orders/0 (TOPIC_AUTHORIZATION_FAILED), "+
			"orders/1 (TOPIC_AUTHORIZATION_FAILED) and 9998 more; since 2026-01-02T09:13:21Z",
		fs.reasons(noon)[0].Text)
}

// Both Metadata and Fetch responses report a leader change.
func TestDuplicateFindingsKeepOldest(t *testing.T) {
	fs := make(findings)
	fs.add(CauseLeader, partitionResource("orders", 0), noon, "NOT_LEADER_FOR_PARTITION")
	fs.add(CauseLeader, partitionResource("orders", 0), noon.Add(-time.Second), "LEADER_NOT_AVAILABLE")
	got := fs.reasons(noon)
	require.Len(t, got, 1)
	require.Equal(t, 1, got[0].Count)
	require.Equal(t, "leader unavailable: orders/0 (LEADER_NOT_AVAILABLE); since 2026-01-02T11:59:59Z", got[0].Text)
}

func TestReasonTextIsStable(t *testing.T) {
	var texts []string
	for _, order := range [][]int32{{0, 1, 2, 3, 4}, {4, 2, 0, 1, 3}} {
		fs := make(findings)
		for _, p := range order {
			fs.add(CauseFetch, partitionResource("orders", p), noon, fmt.Sprintf("error %d", p))
		}
		for _, age := range []time.Duration{0, time.Hour} {
			texts = append(texts, fs.reasons(noon.Add(age))[0].Text)
		}
	}
	for _, text := range texts {
		require.Equal(t, texts[0], text)
	}
}

func TestCauseSummariesAreUnique(t *testing.T) {
	seen := make(map[string]bool)
	for _, c := range causeSummaries {
		require.False(t, seen[c.summary] || seen[string(c.cause)], "%s", c.cause)
		seen[c.summary] = true
		seen[string(c.cause)] = true
	}
	require.Len(t, causeSummaries, 24)
}

func TestErrorCauseAndSummary(t *testing.T) {
	broker := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 9092}
	local := &net.TCPAddr{IP: net.IPv4(10, 0, 0, 9), Port: 54321}
	opError := func(op string, err error) error {
		return fmt.Errorf("unable to dial: %w", &net.OpError{Op: op, Net: "tcp", Source: local, Addr: broker, Err: err})
	}
	other := CauseFetch
	for _, test := range []struct {
		err   error
		cause Cause
		text  string
	}{
		{opError("dial", os.NewSyscallError("connect", syscall.ECONNREFUSED)), other, "dial 10.0.0.1:9092: connection refused"},
		{opError("read", os.NewSyscallError("read", syscall.ECONNRESET)), other, "read 10.0.0.1:9092: connection reset by peer"},
		{opError("read", os.ErrDeadlineExceeded), other, "read 10.0.0.1:9092: timeout"},
		{opError("dial", &net.DNSError{Err: "no such host", Name: "kafka.internal", Server: "10.0.0.53", IsNotFound: true}), other, "no such host: kafka.internal"},
		{&net.DNSError{Err: "server misbehaving", Name: "kafka.internal"}, other, "cannot resolve host: kafka.internal"},
		{&net.OpError{Op: "remote error", Err: tls.AlertError(42)}, CauseAuthentication, "remote error: tls: bad certificate"},
		{tls.RecordHeaderError{Msg: "first record does not look like a TLS handshake"}, CauseAuthentication, "the listener does not use TLS"},
		{&tls.CertificateVerificationError{Err: x509.UnknownAuthorityError{}}, CauseAuthentication, "certificate signed by unknown authority"},
		{&tls.CertificateVerificationError{Err: x509.CertificateInvalidError{}}, CauseAuthentication, "invalid certificate"},
		{fmt.Errorf("sasl: %w", kerr.SaslAuthenticationFailed), CauseAuthentication, "SASL_AUTHENTICATION_FAILED"},
		{fmt.Errorf("x: %w", io.EOF), other, "connection closed"},
		{context.DeadlineExceeded, other, "timeout"},
		{errors.New("unknown broker"), other, "broker not in cluster metadata"},
		{&kgo.ErrGroupSession{Err: kerr.GroupAuthorizationFailed}, CauseMissingRight, "GROUP_AUTHORIZATION_FAILED"},
		{kerr.TopicAuthorizationFailed, CauseMissingRight, "TOPIC_AUTHORIZATION_FAILED"},
		{kerr.UnknownTopicID, CauseTopic, "UNKNOWN_TOPIC_ID"},
		{kerr.NotLeaderForPartition, CauseLeader, "NOT_LEADER_FOR_PARTITION"},
		{kerr.CorruptMessage, CauseUnreadable, "CORRUPT_MESSAGE"},
		{&NoProgressError{Topic: "t", Offset: 7}, CauseUnreadable, "no complete batch at offset 7"},
		{&BatchError{Topic: "t", BaseOffset: 7, errs: []error{errors.New("secret record")}}, CauseUnreadable, "batch at offset 7 is corrupt or unsupported"},
		{&AnomalyError{Anomaly: Anomaly{Kind: "leaked", Offset: 7}}, CauseUnreadable, "offset 7: aborted transaction anomaly (leaked), producer 0"},
		{&VersionError{Request: "Fetch"}, CauseUnreadable, "request version does not support isolation levels"},
		{&OffsetOutOfRangeError{Topic: "t"}, other, "OFFSET_OUT_OF_RANGE"},
		{kerr.KafkaStorageError, other, "KAFKA_STORAGE_ERROR"},
		{fmt.Errorf("x: %w", partition.ErrOmitted), other, partition.ErrOmitted.Error()},
		{errors.New("token for alice:hunter2 refused"), other, "other error; see poll errors or the log"},
		{opError("dial", errors.New("proxy alice:hunter2 refused")), other, "dial 10.0.0.1:9092: other error; see poll errors or the log"},
	} {
		require.Equal(t, test.cause, causeOf(test.err, other), "%v", test.err)
		require.Equal(t, test.text, summarize(test.err), "%v", test.err)
	}
}

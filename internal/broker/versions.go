package broker

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kgovalue"
)

// RequestVersions sends ApiVersions through to, which is cl or one of its brokers.
func RequestVersions(ctx context.Context, cl *kgo.Client, to kmsg.Requestor) (*kmsg.ApiVersionsResponse, error) {
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = kgovalue.Software(cl) // brokers reject a request without them
	resp, err := req.RequestWith(ctx, to)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, fmt.Errorf("ApiVersions: %w", err)
	}
	return resp, nil
}

// KeepsMarkers reports whether a broker serves transaction markers as Apache Kafka does. Kafka's coordinator writes
// them with WriteTxnMarkers. A broker without that request has its own way, and may hide or remove them by design.
func KeepsMarkers(versions *kmsg.ApiVersionsResponse) bool {
	return slices.ContainsFunc(versions.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey == kmsg.WriteTxnMarkers.Int16()
	})
}

package cli

// A broker that does not know a version of ApiVersions must respond in version 0 (KIP-511). Some close the
// connection instead, which kgo takes for missing TLS, or send a malformed response. Only a new connection with a
// lower version tells those brokers from a wrong setting.

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/broker"
	"example.com/readcommitted/internal/kgovalue"
)

// apiVersionsFallbacks are the last version before KIP-1242, the last without flexible encoding, and the first.
var apiVersionsFallbacks = []int16{4, 2, 0}

// negotiate returns a client that has had a response. If that takes a lower version of ApiVersions,
// later calls of [App.ClientOptions] include the limit.
func (a *App) negotiate(ctx context.Context, seeds []string, opts []kgo.Opt) (*kgo.Client, error) {
	first := new(handshake)
	client, firstErr := a.dialOnce(ctx, seeds, append(slices.Clone(opts), kgo.WithHooks(first)))
	if firstErr == nil && first.ignoredVersion(ctx, client, a.pingTimeout()) {
		client.Close()
	} else if !first.mayNeedLowerVersion(firstErr) {
		return client, firstErr
	}
	for _, version := range apiVersionsFallbacks {
		versions := kversion.Stable()
		versions.SetMaxKeyVersion(kmsg.ApiVersions.Int16(), version)
		next := new(handshake)
		client, err := a.dialOnce(ctx, seeds, append(slices.Clone(opts), kgo.WithHooks(next), kgo.MaxVersions(versions)))
		if err == nil || next.passed.Load() { // any error is from a later step, such as a wrong password
			a.maxVersions.Store(versions)
			return client, err
		}
		firstErr = cmp.Or(firstErr, err)
		if !next.mayNeedLowerVersion(err) {
			break
		}
	}
	return nil, firstErr
}

// handshake is a kgo hook that records whether a client got past ApiVersions.
type handshake struct {
	began, passed atomic.Bool
	responses     atomic.Int32 // to ApiVersions
	responder     atomic.Int32 // kgo's ID of the seed that sent the latest
}

// OnBrokerRead implements [kgo.HookBrokerRead].
func (h *handshake) OnBrokerRead(meta kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == kmsg.ApiVersions.Int16() && err == nil {
		h.responses.Add(1)
		h.responder.Store(meta.NodeID)
	}
}

// ignoredVersion reports whether a seed has accepted v5 without supporting it. That can work by chance, because a
// request to a seed leaves the new fields empty. The connections to the brokers from its metadata would then fail.
func (h *handshake) ignoredVersion(ctx context.Context, client *kgo.Client, timeout time.Duration) bool {
	if h.responses.Load() > 1 { // it has made kgo use a lower version
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req := kmsg.NewPtrApiVersionsRequest()
	req.ClientSoftwareName, req.ClientSoftwareVersion = kgovalue.Software(client)
	resp, err := req.RequestWith(ctx, client.Broker(int(h.responder.Load())))
	return err == nil && resp.Version <= apiVersionsFallbacks[0] // kgo has used the highest that it advertises
}

// OnBrokerWrite implements [kgo.HookBrokerWrite].
func (h *handshake) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == kmsg.ApiVersions.Int16() {
		h.began.Store(true)
	} else {
		h.passed.Store(true)
	}
}

// mayNeedLowerVersion reports whether ApiVersions failed without another known cause. The client has
// sent no password then, so further attempts cannot lock an account.
func (h *handshake) mayNeedLowerVersion(err error) bool {
	if err == nil || !h.began.Load() || h.passed.Load() {
		return false
	}
	return !IsTimeout(err) && !broker.IsTLS(err) && !broker.IsPlaintextToTLS(err) && !broker.IsOtherProtocol(err)
}

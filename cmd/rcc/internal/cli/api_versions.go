package cli

// A broker that does not know a version of ApiVersions must respond in version 0 (KIP-511). Some close the
// connection instead, which kgo takes for missing TLS, or send a malformed response. Only a new connection with a
// lower version tells those brokers from a wrong setting.

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"example.com/readcommitted/internal/broker"
)

// apiVersionsFallbacks are the last version before KIP-1242, the last without flexible encoding, and the first.
var apiVersionsFallbacks = []int16{4, 2, 0}

// negotiate returns a client that has had a response. If that takes a lower version of ApiVersions,
// later calls of [App.ClientOptions] include the limit.
func (a *App) negotiate(ctx context.Context, seeds []string, opts []kgo.Opt) (*kgo.Client, error) {
	first := new(handshake)
	client, firstErr := a.dialOnce(ctx, seeds, append(slices.Clone(opts), kgo.WithHooks(first)))
	if !first.mayNeedLowerVersion(firstErr) {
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
		if !next.mayNeedLowerVersion(err) {
			break
		}
	}
	return nil, firstErr
}

// handshake is a kgo hook that records whether a client got past ApiVersions.
type handshake struct{ began, passed atomic.Bool }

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

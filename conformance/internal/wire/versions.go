package wire

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Range is an inclusive range of API versions.
type Range struct{ Min, Max int16 }

// Versions holds the APIs and features that a broker advertises.
type Versions struct {
	RequestVersion int16 // version of the ApiVersions request that succeeded
	Keys           map[int16]Range
	Features       map[string]int16 // finalized features, such as transaction.version
}

// Has reports whether the broker supports any version of an API.
func (v Versions) Has(key int16) bool {
	_, ok := v.Keys[key]
	return ok
}

// Max returns the highest version of an API, up to limit, that both the broker
// and kmsg support, or -1 if there is none.
func (v Versions) Max(key, limit int16) int16 {
	r, ok := v.Keys[key]
	if !ok {
		return -1
	}
	newest := min(r.Max, kmsg.RequestForKey(key).MaxVersion(), limit)
	if newest < r.Min {
		return -1
	}
	return newest
}

// Supports reports whether a request version may be sent. ApiVersions is always
// allowed.
func (v Versions) Supports(key, version int16) bool {
	if key == int16(kmsg.ApiVersions) || v.Keys == nil && isSASL(key) {
		return true
	}
	r, ok := v.Keys[key]
	return ok && r.Min <= version && version <= r.Max
}

// Describe formats the supported version range of an API.
func (v Versions) Describe(key int16) string {
	r, ok := v.Keys[key]
	if !ok {
		return "none"
	}
	return fmt.Sprintf("v%d to v%d", r.Min, r.Max)
}

// TransactionVersion returns the finalized level of transaction.version, or 1 if
// the feature is absent or at level 0.
func (v Versions) TransactionVersion() int16 {
	return max(v.Features["transaction.version"], 1)
}

func isSASL(key int16) bool {
	return key == int16(kmsg.SASLHandshake) || key == int16(kmsg.SASLAuthenticate)
}

// versionsOf converts an ApiVersions response.
func versionsOf(resp *kmsg.ApiVersionsResponse) (Versions, error) {
	if err := kerr.ErrorForCode(resp.ErrorCode); err != nil {
		return Versions{}, err
	}
	v := Versions{RequestVersion: resp.Version, Keys: map[int16]Range{}, Features: map[string]int16{}}
	for _, k := range resp.ApiKeys {
		v.Keys[k.ApiKey] = Range{k.MinVersion, k.MaxVersion}
	}
	for _, f := range resp.FinalizedFeatures {
		v.Features[f.Name] = f.MaxVersionLevel
	}
	return v, nil
}

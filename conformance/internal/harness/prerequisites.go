package harness

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/cluster"
)

// Prerequisite is a cluster feature or run option that a scenario requires.
type Prerequisite struct {
	description string
	api         string                                            // name of the required API, if any
	missing     func(*cluster.Features, *Options) (reason string) // returns "" if the prerequisite is met
}

// DescribedAs returns the same prerequisite with another description.
func (n Prerequisite) DescribedAs(description string) Prerequisite {
	n.description = description
	return n
}

// Reason codes of skipped scenarios.
const (
	ReasonAbsent        = "api-absent"
	ReasonNotAuthorized = "not-authorised"
	ReasonRefused       = "config-refused"
	ReasonFewBrokers    = "too-few-brokers"
	ReasonNoFollower    = "no-preferred-replica"
	ReasonNoHook        = "no-hook"
	ReasonNoAdmin       = "no-allow-admin"
	ReasonNoLevel       = "tv-absent"
	ReasonProfile       = "profile"
	ReasonNoClient      = "no-client"
	ReasonMaxTime       = "max-time"
	ReasonFailFast      = "fail-fast"
	ReasonNoTiering     = "no-tiered-storage"
	ReasonNoShareGroups = "no-share-groups"
	ReasonOneLogDir     = "one-log-dir"
	ReasonNoMarkers     = "no-markers"
)

// RequiresAPI requires support for an API at the given version or later.
func RequiresAPI(key kmsg.Key, minVersion int16) Prerequisite {
	return Prerequisite{
		description: fmt.Sprintf("%s v%d", key.Name(), minVersion),
		api:         key.Name(),
		missing: func(f *cluster.Features, _ *Options) string {
			if f.Supports(key, minVersion) {
				return ""
			}
			return ReasonAbsent
		},
	}
}

// RequiresBrokers requires at least n brokers.
func RequiresBrokers(n int) Prerequisite {
	return Prerequisite{
		description: fmt.Sprintf("%d brokers", n),
		missing: func(f *cluster.Features, _ *Options) string {
			if len(f.Brokers) >= n {
				return ""
			}
			return ReasonFewBrokers
		},
	}
}

// Prerequisites without parameters.
var (
	requiresTV2 = Prerequisite{description: "transaction.version 2", missing: func(f *cluster.Features, _ *Options) string {
		if f.TV2 {
			return ""
		}
		return ReasonNoLevel
	}}
	// RequiresTiering rules out clusters that cannot report a local log start
	// offset. Only creating a topic shows whether the others have tiered storage.
	RequiresTiering = Prerequisite{description: "tiered storage", missing: func(f *cluster.Features, _ *Options) string {
		if f.Supports(kmsg.ListOffsets, 8) {
			return ""
		}
		return ReasonNoTiering
	}}
	RequiresShareGroups = Prerequisite{description: "share groups (share.version 1)", missing: func(f *cluster.Features, _ *Options) string {
		if f.Versions.Features["share.version"] >= 1 && f.Supports(kmsg.ShareGroupHeartbeat, 1) && f.Supports(kmsg.ShareFetch, 1) {
			return ""
		}
		return ReasonNoShareGroups
	}}
	RequiresHook = Prerequisite{description: "a broker hook", missing: func(_ *cluster.Features, c *Options) string {
		if c.Hook != nil {
			return ""
		}
		return ReasonNoHook
	}}
	RequiresAdmin = Prerequisite{description: "permission to send admin requests", missing: func(_ *cluster.Features, c *Options) string {
		if c.AllowAdmin {
			return ""
		}
		return ReasonNoAdmin
	}}
	RequiresConsumer = Prerequisite{description: "a consumer under test", missing: func(_ *cluster.Features, c *Options) string {
		if len(c.Consumers) > 0 {
			return ""
		}
		return ReasonNoClient
	}}
)

// isConfigReason reports whether a skip reason comes from the checker or its options
// rather than the cluster.
func isConfigReason(reason string) bool {
	return slices.Contains([]string{ReasonNoHook, ReasonNoAdmin, ReasonNoClient, ReasonProfile}, reason)
}

// skipReasonOf returns the skip reason for an error code, or "" if there is none.
// Whether the scenario is skipped depends on the request; see [T.StopRejected].
func skipReasonOf(code int16) string {
	switch code {
	case kerr.ClusterAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code, kerr.GroupAuthorizationFailed.Code,
		kerr.TransactionalIDAuthorizationFailed.Code:
		return ReasonNotAuthorized
	case kerr.InvalidConfig.Code, kerr.PolicyViolation.Code, kerr.InvalidPartitions.Code:
		return ReasonRefused
	case kerr.UnsupportedVersion.Code, kerr.UnsupportedForMessageFormat.Code, kerr.UnsupportedCompressionType.Code:
		return ReasonAbsent
	}
	return ""
}

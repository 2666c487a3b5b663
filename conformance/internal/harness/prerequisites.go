package harness

import (
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/conformance/internal/cluster"
)

// Prerequisite is something that a scenario cannot do without.
type Prerequisite struct {
	what    string
	api     string                                            // name of the required API, if any
	missing func(*cluster.Features, *Options) (reason string) // "" if it is there
}

// DescribedAs returns the same prerequisite with another description.
func (n Prerequisite) DescribedAs(description string) Prerequisite {
	n.what = description
	return n
}

// Reasons for which scenarios are skipped, as reports have them.
const (
	ReasonUnsupportedAPI = "api-absent"
	ReasonNotAuthorized  = "not-authorised"
	ReasonConfigRejected = "config-refused"
	ReasonFewBrokers     = "too-few-brokers"
	ReasonNoFollower     = "no-preferred-replica"
	ReasonNoHook         = "no-hook"
	ReasonNoAdmin        = "no-allow-admin"
	ReasonNoTV2          = "tv-absent"
	ReasonProfile        = "profile"
	ReasonNoClient       = "no-client"
	ReasonMaxTime        = "max-time"
	ReasonNotImplemented = "not-built" // the catalogue has it, this checker does not
)

// RequiresAPI is the need of a request in a version.
func RequiresAPI(key kmsg.Key, least int16) Prerequisite {
	return Prerequisite{
		what: fmt.Sprintf("%s v%d", key.Name(), least),
		api:  key.Name(),
		missing: func(f *cluster.Features, _ *Options) string {
			if f.Supports(key, least) {
				return ""
			}
			return ReasonUnsupportedAPI
		},
	}
}

// RequiresBrokers is the need of several brokers.
func RequiresBrokers(n int) Prerequisite {
	return Prerequisite{
		what: fmt.Sprintf("%d brokers", n),
		missing: func(f *cluster.Features, _ *Options) string {
			if len(f.Brokers) >= n {
				return ""
			}
			return ReasonFewBrokers
		},
	}
}

// NotImplemented is the need of something that this checker cannot bring about: the
// scenario is listed, and never run.
func NotImplemented(what string) Prerequisite {
	return Prerequisite{what: what, missing: func(*cluster.Features, *Options) string { return ReasonNotImplemented }}
}

var (
	needTV2 = Prerequisite{what: "transaction.version 2", missing: func(f *cluster.Features, _ *Options) string {
		if f.TV2 {
			return ""
		}
		return ReasonNoTV2
	}}
	RequiresHook = Prerequisite{what: "a hook to the brokers", missing: func(_ *cluster.Features, c *Options) string {
		if c.Hook != nil {
			return ""
		}
		return ReasonNoHook
	}}
	RequiresAdmin = Prerequisite{what: "leave to use admin requests", missing: func(_ *cluster.Features, c *Options) string {
		if c.AllowAdmin {
			return ""
		}
		return ReasonNoAdmin
	}}
	RequiresConsumer = Prerequisite{what: "a client to judge", missing: func(_ *cluster.Features, c *Options) string {
		if len(c.Consumers) > 0 {
			return ""
		}
		return ReasonNoClient
	}}
)

// isOfConfig reports whether a reason to skip lies in the configuration.
func isOfConfig(reason string) bool {
	return slices.Contains([]string{ReasonNoHook, ReasonNoAdmin, ReasonNoClient, ReasonProfile, ReasonNotImplemented}, reason)
}

// refusal is the reason for a SKIP that an error code may stand for, "" for codes
// that are none. Whether it does depends on what was asked, see [T.StopRejected].
func refusal(code int16) string {
	switch code {
	case kerr.ClusterAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code, kerr.GroupAuthorizationFailed.Code,
		kerr.TransactionalIDAuthorizationFailed.Code:
		return ReasonNotAuthorized
	case kerr.InvalidConfig.Code, kerr.PolicyViolation.Code, kerr.InvalidPartitions.Code:
		return ReasonConfigRejected
	case kerr.UnsupportedVersion.Code, kerr.UnsupportedForMessageFormat.Code, kerr.UnsupportedCompressionType.Code:
		return ReasonUnsupportedAPI
	}
	return ""
}

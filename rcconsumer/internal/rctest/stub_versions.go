package rctest

import (
	"github.com/twmb/franz-go/pkg/kmsg"
)

// StubAPIVersions makes ApiVersions advertise the given version ranges. The
// other APIs that a consumer needs keep ranges that kfake supports.
func StubAPIVersions(env *Env, ranges map[kmsg.Key][2]int16) {
	known := map[kmsg.Key][2]int16{
		kmsg.Fetch: {4, 18}, kmsg.ListOffsets: {0, 10}, kmsg.Metadata: {0, 12}, kmsg.ApiVersions: {0, 4},
		kmsg.OffsetForLeaderEpoch: {3, 4},
	}
	env.ControlKey(int16(kmsg.ApiVersions), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		resp := kreq.ResponseKind().(*kmsg.ApiVersionsResponse)
		for k, r := range known {
			if override, ok := ranges[k]; ok {
				r = override
			}
			key := kmsg.NewApiVersionsResponseApiKey()
			key.ApiKey = int16(k)
			key.MinVersion = r[0]
			key.MaxVersion = r[1]
			resp.ApiKeys = append(resp.ApiKeys, key)
		}
		return resp, nil, true
	})
}

// WithoutWriteTxnMarkers makes the brokers look like some that hide markers. It must precede the consumer.
func WithoutWriteTxnMarkers(env *Env) { StubAPIVersions(env, nil) }

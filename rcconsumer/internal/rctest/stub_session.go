package rctest

import (
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// SessionPartitions is a partition count at which the consumer uses a fetch
// session.
const SessionPartitions = 120

// StubSessions makes the stubs accept fetch sessions. An incremental response has only
// the partitions in its request, as if the others never changed.
func (env *Env) StubSessions() {
	env.Update(func() {
		env.EditFetch = func(req *kmsg.FetchRequest, resp *kmsg.FetchResponse) {
			if req.SessionEpoch >= 0 {
				resp.SessionID = 1
			}
		}
	})
}

// FailSession fails the next incremental Fetch with a top-level error, or closes
// the connection if err is nil.
func (env *Env) FailSession(err *kerr.Error) {
	done := false
	env.ControlKey(int16(kmsg.Fetch), func(kreq kmsg.Request) (kmsg.Response, error, bool) {
		env.KeepControl()
		req := kreq.(*kmsg.FetchRequest)
		if done || req.SessionEpoch <= 0 {
			return nil, nil, false
		}
		done = true
		if err == nil {
			return nil, kerr.UnknownServerError, true // kfake then closes the connection
		}
		resp := req.ResponseKind().(*kmsg.FetchResponse)
		resp.ErrorCode = err.Code
		return resp, nil, true
	})
}

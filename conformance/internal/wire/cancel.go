package wire

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// cancelGrace is how long a cancelled request that may create a resource still waits for
// its response. Without it, the cleanup could overtake the request.
const cancelGrace = 2 * time.Second

// mayCreate reports whether req can create a topic, group, config or transactional ID.
func mayCreate(req kmsg.Request) bool {
	switch req := req.(type) {
	case *kmsg.MetadataRequest:
		return req.AllowAutoTopicCreation
	case *kmsg.CreateTopicsRequest, *kmsg.InitProducerIDRequest, *kmsg.JoinGroupRequest, *kmsg.OffsetCommitRequest, *kmsg.TxnOffsetCommitRequest,
		*kmsg.ShareGroupHeartbeatRequest, *kmsg.IncrementalAlterConfigsRequest:
		return true
	default:
		return false
	}
}

// withCancelGrace returns a context with the deadline of parent that ends cancelGrace
// after parent is cancelled.
func withCancelGrace(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(parent))
	stop := context.AfterFunc(parent, func() {
		select {
		case <-time.After(cancelGrace):
			cancel()
		case <-ctx.Done():
		}
	})
	deadline, limited := parent.Deadline()
	if !limited {
		return ctx, func() { stop(); cancel() }
	}
	limitedCtx, cancelLimited := context.WithDeadline(ctx, deadline)
	return limitedCtx, func() { stop(); cancelLimited(); cancel() }
}

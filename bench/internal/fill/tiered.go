package fill

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

// tieredConfigs has large segments, because a remote read ends with its segment.
var tieredConfigs = map[string]*string{
	"remote.storage.enable": kadm.StringPtr("true"),
	"local.retention.ms":    kadm.StringPtr("3000"),
	"segment.bytes":         kadm.StringPtr(fmt.Sprint(128 << 20)),
}

// awaitRemote waits until the broker has deleted its local copy of every offset below end.
func (w *Writer) awaitRemote(ctx context.Context, topic string, end int64) error {
	return retry(ctx, 200*time.Millisecond, func() error {
		starts, err := w.admin.ListLocalLogStartOffsets(ctx, topic)
		if err == nil {
			err = starts.Error()
		}
		starts.Each(func(start kadm.ListedOffset) {
			if err == nil && start.Offset < end {
				err = fmt.Errorf("the local log still starts at offset %d of %d: %w", start.Offset, end, kerr.RequestTimedOut)
			}
		})
		return err
	})
}

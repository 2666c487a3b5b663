package rcconsumer_test

import (
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"example.com/readcommitted/internal/kafkatest"
	"example.com/readcommitted/rcconsumer"
)

// commitWithDelayedAttempt commits offset 1 without output. The first OffsetCommit
// reaches the coordinator when arrive is called.
func (e *etl) commitWithDelayedAttempt() (arrive func()) {
	delayed := make(chan kmsg.Request, 1)
	e.cluster.Fake().ControlKey(kmsg.OffsetCommit.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		delayed <- req
		return nil, io.EOF, true
	})
	e.read("a")
	e.commit()
	req := <-delayed
	return func() {
		_, err := e.Client().Broker(0).Request(e.t.Context(), req)
		require.NoError(e.t, err)
		e.waitCommitted(1)
	}
}

func TestTransactSessionRepairsDelayedOffsetCommit(t *testing.T) {
	withETL(t, func(_ *testing.T, e *etl) {
		arrive := e.commitWithDelayedAttempt()
		e.copy("b")
		e.commit()
		e.read("c")
		arrive()
		e.waitCommitted(2)
		arrive()
		e.Close()
		e.waitCommitted(2)
	})
}

func TestTransactSessionDistrustsOffsetsAfterUnconfirmedCommit(t *testing.T) {
	kafkatest.Virtual(t, kafkatest.Config{}, func(t *testing.T, c *kafkatest.Cluster) {
		var loss endTxnLoss
		e := newETL(t, c, loss.options(c)...)
		e.commitWithDelayedAttempt()
		e.copy("b")
		loss.requests.Store(true)
		e.end(kgo.TryCommit, false, rcconsumer.ErrTransactionOutcomeUnknown)
	})
}

func TestTransactSessionCloseInterruptsEnd(t *testing.T) {
	withETL(t, func(t *testing.T, e *etl) {
		e.copy("a")
		e.fail(kmsg.TxnOffsetCommit, kerr.CoordinatorLoadInProgress, -1)
		began := time.Now()
		time.AfterFunc(time.Second, e.Close)
		e.end(kgo.TryCommit, false, kgo.ErrClientClosed)
		require.Less(t, time.Since(began), 5*time.Second)
	})
}

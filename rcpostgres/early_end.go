package rcpostgres

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
	"time"
)

// This file notices that Apply or Reject has ended the sink's transaction.
//
// The row moves past the whole batch before Apply runs. If Apply commits after 7 of 1,000 records and then fails, the
// next attempt would take the row for another member's work, and skip the other 993. If Apply rolls back and writes
// on, its results are stored without their offset, and each attempt would repeat them.
//
// The drivers do not notice a COMMIT statement, and database/sql has one error for Commit, Rollback and a timeout.
// So the evidence comes from the server: from the session if that still responds, and otherwise from the row.

// txState is the state of the sink's transaction when Apply or Reject returns.
type txState int

const (
	// txUnknown means that the session cannot tell, and cannot commit either: a statement has failed, the time is
	// up, the connection is lost, or the sink is about to roll back.
	txUnknown txState = iota
	txOpen
	txCommitted
	txRolledBack
)

// call is one call of Apply or Reject.
type call struct {
	partition
	first, next int64 // the offset of its first record, and the one after its last
	txID        int64

	err   error
	state txState
	// closed is set if the driver refuses further statements, as it does after Tx.Commit and Tx.Rollback.
	closed bool
	// uncommitted is set if the session may have writes that still need a COMMIT.
	uncommitted bool
}

// xmin is the transaction's ID as the rows that it writes have it.
func (c *call) xmin() int64 { return c.txID % (1 << 32) }

var errRolledBack = errors.New("it has returned no error")

// run calls store, and returns nil if the sink may commit.
func (c *call) run(ctx context.Context, tx transaction, store func(context.Context, transaction) error) error {
	tag := tx.session().applicationName
	c.err = recovering(func() error { return store(ctx, tx) })
	c.state = c.readState(ctx, tx, tag)
	if c.err == nil && c.state == txRolledBack {
		// After a ROLLBACK and a BEGIN, the sink's COMMIT would store results without their offset.
		return errRolledBack
	}
	return c.err
}

func (c *call) readState(ctx context.Context, tx transaction, tag string) txState {
	s := tx.session()
	c.uncommitted = s.txStatus != noTransaction
	switch {
	case s.txStatus == failedTransaction:
		// The query would only add an error to the server's log.
		return txUnknown
	case strings.HasPrefix(tag, tagPrefix) && s.applicationName == tag:
		// The tag ends with the transaction, and the server reports each change of it. So a healthy write needs no query.
		return txOpen
	case s.fragile && c.err == nil:
		// Apply may have left rows open, and every attempt would then fail at the query.
		return txOpen
	case s.fragile:
		// The row will show whether Apply has committed before it failed.
		return txUnknown
	}

	const query = `SELECT txid_status($1), txid_current_if_assigned() IS NOT NULL`
	var status string
	err := tx.queryRow(ctx, query, c.txID).Scan(&status, &c.uncommitted)
	if errors.Is(err, driver.ErrBadConn) {
		// Apply may only have left rows open, which database/sql closes before it commits. With txUnknown, that
		// COMMIT could be taken for Apply's.
		return txOpen
	}
	c.closed = isTxClosed(err)
	if c.closed {
		err = tx.queryRowAfterEnd(ctx, query, c.txID).Scan(&status, &c.uncommitted)
	}
	switch {
	case err != nil:
		return txUnknown
	case status == "committed":
		return txCommitted
	case status == "aborted":
		return txRolledBack
	default:
		return txOpen
	}
}

// checkEnd takes the error of the call's transaction. It returns nil if the records are stored.
func (w *batchWrite) checkEnd(c *call, err error) error {
	switch {
	case c.state == txCommitted && c.err == nil && (err == nil || !c.uncommitted):
		// The offset and all writes are stored. The sink's own COMMIT may have failed, but had nothing left to commit.
		if w.status.isDue(&w.status.commitLoggedAt, time.Minute) {
			w.warn("Apply or Reject has committed the sink's transaction; remove that commit, because any write after it can be lost",
				"topic", c.Topic, "partition", c.ID, "first_offset", c.first, "last_offset", c.next-1)
		}
		return nil
	case c.state == txCommitted:
		// The row is past records that may have no results. A retry would drop them as applied.
		return w.stopAtEarlyEnd(w.committedError(c, err))
	case c.state == txRolledBack && c.closed && c.err != nil && !mentionsEndedTx(c.err):
		// A deferred Rollback has followed a failure, or a final Commit has met a conflict. The driver has let no
		// write through since, so this is as good as the sink's own rollback.
		return err
	case c.state == txRolledBack:
		// Each retry would repeat the writes that followed the rollback. And a Permanent may only be about the closed
		// transaction.
		return w.stopAtEarlyEnd(rolledBackError(c, err))
	case err == nil:
		return nil
	}

	// Apply may have committed before its session failed. But if it has succeeded, the sink's COMMIT or a final one of
	// its own can take effect after a timeout. A rewind of those records would repeat them.
	mayBeComplete := c.err == nil && (c.state == txOpen || c.closed || !c.uncommitted)
	if !mayBeComplete {
		c.err = err
		w.a.failedCall = c
	}
	if c.closed && !errors.Is(err, errTimeout) && !isUnencodableBatch(err) {
		// Apply's own Rollback has hidden the lost connection from transact. A Permanent would reject a good record.
		return fmt.Errorf("%w: %w", errConnectionLost, err)
	}
	return err
}

// checkFailedCall stops the sink if the transaction of the failed call has written the row. txid_status cannot tell that
// on another connection: after a crash or a failover, the server gives the IDs of lost transactions to new ones.
func (w *batchWrite) checkFailedCall(ctx context.Context) error {
	const query = `SELECT count(*) > 0 FROM kafka_offsets
		WHERE (group_id, topic, partition, next_offset) = ($1, $2, $3, $4) AND xmin::text::bigint = $5`
	c := w.a.failedCall
	var committed bool
	err := w.transact(ctx, sql.LevelReadCommitted, w.statements.setup, func(ctx context.Context, tx transaction) error {
		return tx.queryRow(ctx, query, w.group, c.Topic, c.ID, c.next, c.xmin()).Scan(&committed)
	})
	if committed {
		return w.stopAtEarlyEnd(w.committedError(c, c.err))
	}
	return err
}

// checkBeforeBackoff does not leave failedCall to the next attempt, which a stop or a rebalance can prevent.
func (w *batchWrite) checkBeforeBackoff(ctx context.Context, err error) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	if ended := w.checkFailedCall(ctx); errors.Is(ended, ErrTransactionEnded) {
		return w.retry(ended)
	}
	return err // failedCall stays, because the database may be down, or a COMMIT still in flight
}

// stopAtEarlyEnd keeps err for Run. The member keeps only its first cause, but each partition needs its own rewind.
func (w *batchWrite) stopAtEarlyEnd(err error) error {
	w.a.failedCall = nil
	w.status.addEarlyEnd(err)
	w.warn("stopping the sink", "err", err) // the process may be killed before Run returns
	w.invalidate(err)
	return err
}

package rcpostgres

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
)

// This file keeps Apply and Reject from committing the sink's transaction.
//
// The row moves past the whole batch before Apply runs, so a commit after 7 of 1,000 records would skip the other 993.
// Each write therefore declares the guard, a cursor WITH HOLD whose query fails. The server runs the query of such a cursor
// at the COMMIT, and the failure rolls the transaction back. The sink closes the guard just before its own COMMIT.
//
// The query fails only if it gets an advisory lock whose key is unique to the transaction. That lock has two uses:
//
//   - It belongs to the session, and so outlasts the rollback as the evidence of a refused commit; see early_end.go. The sink
//     then closes the connection. If a pooler keeps the session, the lock stays, but nobody ever waits for it.
//   - If the sink cannot close the guard, it holds the lock on a second connection, which permits the COMMIT.

const (
	guardName = "rcpostgres_guard"
	// guardLockBase plus the transaction's ID is the key of the lock. Its high bytes are "rcpg".
	guardLockBase = "8242555330702082048"
	// refusalPrefix and the transaction's ID are in the error of a refused commit.
	refusalPrefix = "only the sink may commit transaction "
)

// declareGuard has a query that fails by a cast, because SQL has no function that raises an error. The value is not
// constant, or the planner would fail at it.
func declareGuard(name string) string {
	return "DECLARE " + name + " NO SCROLL CURSOR WITH HOLD FOR SELECT concat('" + refusalPrefix + "', txid_current())::integer" +
		" WHERE pg_try_advisory_lock(" + guardLockBase + " + txid_current())"
}

// isRefusal compares texts, because BadRecords and %v do not wrap the driver's error. The ID keeps a record's
// value, which an error may quote, from passing for a refusal.
func isRefusal(err error, txID int64) bool {
	return err != nil && strings.Contains(err.Error(), fmt.Sprint(refusalPrefix, txID))
}

// transactGuarded is transact for a function that calls Apply or Reject.
func (w *batchWrite) transactGuarded(ctx context.Context, fn func(context.Context, transaction) error) error {
	if w.types.waived {
		// The latest call seems to have left rows open, and the driver would then refuse the CLOSE too.
		return w.transactWithPermit(ctx, fn)
	}
	return w.transact(ctx, w.statements.write, fn)
}

var (
	errNoPermit      = errors.New("the COMMIT needs a second connection; if this repeats, close all rows in Apply and Reject")
	errNotInProgress = errors.New("the server has rolled it back")
)

// transactWithPermit sends nothing between fn and the COMMIT, before which database/sql closes any open rows. Dropping the
// guard instead would let a commit on a rare path of Apply skip records.
func (w *batchWrite) transactWithPermit(ctx context.Context, fn func(context.Context, transaction) error) error {
	ctx, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	// The guard outlasts this transaction. If a pooler keeps the session, the usual name would fail the next write there.
	script := txScript{level: w.isolation, afterBegin: w.statements.timeouts + "; " + declareGuard(guardName+"_"+rand.Text()), leavesCursor: true}

	var txID int64
	var permit transaction // nil until fn has succeeded
	err := w.transact(ctx, script, func(txCtx context.Context, tx transaction) error {
		if err := tx.queryRow(txCtx, "SELECT txid_current()").Scan(&txID); err != nil {
			return err
		}
		if err := fn(txCtx, tx); err != nil {
			return err
		}
		var err error
		if permit, err = w.db.begin(ctx, w.statements.maintenance); err != nil { // txCtx ends before the permit's rollback
			return fmt.Errorf("%w: %w", errNoPermit, err)
		}
		return takePermit(ctx, permit, txID)
	})
	if permit == nil {
		return err
	}
	permit.release(permit.rollback(ctx) != nil)
	if isRefusal(err, txID) { // the second connection has failed before the COMMIT
		return fmt.Errorf("%w: %w", errNoPermit, err)
	}
	return err
}

// takePermit also does what a CLOSE would: it notices a ROLLBACK and a BEGIN, after which the COMMIT would store
// results without their offset.
func takePermit(ctx context.Context, permit transaction, txID int64) error {
	const query = `SELECT pg_try_advisory_xact_lock(` + guardLockBase + ` + $1::bigint) AND txid_status($1::bigint) = 'in progress'`
	var inProgress bool
	if err := permit.queryRow(ctx, query, txID).Scan(&inProgress); err != nil {
		return fmt.Errorf("%w: %w", errNoPermit, err)
	}
	if !inProgress {
		return errNotInProgress
	}
	return nil
}

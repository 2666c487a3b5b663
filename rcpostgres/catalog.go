package rcpostgres

import (
	"context"
	"maps"
	"sync"
	"time"
)

// This file reads column types from PostgreSQL's catalog, and compares them.

// catalog is a reading of a database's column types. Its types never change.
type catalog struct {
	readAt    time.Time // by the server's clock
	relations map[oid]definition
	// functions is a hash of their names and OIDs. It stands for all parameter types, which never change under one OID.
	functions int64
	// laterSessions has the PIDs of the sessions that are known to have begun after readAt.
	laterSessions *sync.Map
}

// oid identifies an object in the catalog. JSON has it as a number only after a cast to bigint.
type oid int64

// definition identifies the state of a relation or type.
type definition struct {
	// Hash covers its name, and the names and types of its columns.
	Hash int64 `json:"hash"`
	// Replacers covers the transactions that have replaced its columns in the catalog. Above read committed, a transaction sees
	// the rows from before a later migration, although its statements get the new table. So only xmax shows that migration.
	Replacers int64 `json:"replacers"`
}

// reading is the result of either statement.
type reading struct {
	At        time.Time `json:"at"`
	Functions int64     `json:"functions"`
	Relations []struct {
		definition
		OID oid `json:"oid"`
		// Own is set if this transaction has created the relation.
		Own bool `json:"own"`
	} `json:"relations"`
}

const (
	// userObject excludes the objects that initdb has created.
	userObject = ` >= 16384`
	// isLasting omits indexes and sequences, which no statement writes, and temporary tables, which
	// may be new in each transaction. One that is LIKE another table locks that too.
	isLasting = `c.relkind IN ('r', 'p', 'v', 'm', 'f', 'c') AND c.relpersistence <> 't'`
	// hashOf has the current name, which the transaction's snapshot may not show.
	hashOf = `hashtext((pg_identify_object('pg_class'::regclass, c.oid, 0)).identity) + sum_of_columns`
	// hashOfFunctions does not go by the highest OID, because that counter can wrap, and two functions can swap their names.
	// Above read committed, the snapshot can have one that was changed since. It then has an xmax, and a lookup shows that.
	// OFFSET has each schema tested once, because a database can have thousands of functions.
	hashOfFunctions = `(SELECT coalesce(sum(hashtext(pronamespace::regnamespace || ' ' || hash)), 0) FROM (
			SELECT pronamespace, sum(CASE WHEN xmax = '0' THEN hashnameextended(proname, oid::bigint)
				ELSE hashtext((pg_identify_object('pg_proc'::regclass, oid, 0)).identity) END) AS hash
			FROM pg_proc WHERE oid` + userObject + ` GROUP BY 1 OFFSET 0) s
		WHERE pronamespace <> pg_my_temp_schema() AND NOT pg_is_other_temp_schema(pronamespace))`
	columnsOf = `SELECT sum(hashtext(concat_ws(' ', attnum, attname, atttypid, atttypmod))) AS sum_of_columns`
)

// catalogStatement omits partitions, which have the types of their root. It adds enums, domains and ranges, because
// a statement that casts to one fails once that is recreated. It adds the roles' settings under the OID 0, because only
// a new session gets a new search_path.
const catalogStatement = `SELECT json_build_object('at', clock_timestamp(),
	'functions', ` + hashOfFunctions + `,
	'relations', (SELECT json_agg(r) FROM (
		SELECT c.oid::bigint, ` + hashOf + ` AS hash
		FROM pg_class c, LATERAL (` + columnsOf + ` FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) a
		WHERE c.oid` + userObject + ` AND NOT c.relispartition AND ` + isLasting + `
		UNION ALL SELECT oid::bigint, 0 FROM pg_type WHERE oid` + userObject + ` AND typtype IN ('e', 'd', 'r')
		UNION ALL SELECT 0, sum(hashtext(setconfig::text)) FROM pg_db_role_setting) r))`

// lockedStatement goes by the locks, so that its time does not grow with the catalog, and other tables' migrations do not
// matter. A locked relation has no row if this transaction has dropped it, or if it is newer than the snapshot. It has no
// parameter, or the server would plan it anew each time.
const lockedStatement = `SELECT json_build_object('at', clock_timestamp(),
	'functions', ` + hashOfFunctions + `,
	'relations', (SELECT json_agg(r) FROM (
		SELECT l.oid::bigint, ` + hashOf + ` AS hash, l.exclusive AND a.recent IS NOT FALSE AS own,
			CASE WHEN current_setting('transaction_isolation') <> 'read committed' THEN a.replacers END AS replacers
		FROM (SELECT coalesce(pg_partition_root(relation)::oid, relation) AS oid, bool_or(mode = 'AccessExclusiveLock') AS exclusive
			FROM pg_locks WHERE pid = pg_backend_pid() AND locktype = 'relation' AND relation` + userObject + ` GROUP BY 1) l
		LEFT JOIN pg_class c ON c.oid = l.oid,
		LATERAL (` + columnsOf + `, sum(xmax::text::bigint) AS replacers, bool_and(age(xmin) <= 0) AS recent
			FROM pg_attribute WHERE attrelid = l.oid AND attnum > 0) a
		WHERE c.oid IS NULL OR ` + isLasting + `) r))`

// queryCatalog reads the types of all relations.
func queryCatalog(ctx context.Context, tx transaction) (*catalog, error) {
	all, err := scanJSON[reading](tx.queryRow(ctx, catalogStatement))
	if err != nil {
		return nil, err
	}
	c := &catalog{readAt: all.At, relations: make(map[oid]definition), functions: all.Functions, laterSessions: new(sync.Map)}
	for _, r := range all.Relations {
		c.relations[r.OID] = r.definition
	}
	return c, nil
}

// queryLocked reads the types of the relations that tx has locked.
func queryLocked(ctx context.Context, tx transaction) (reading, error) {
	return scanJSON[reading](tx.queryRow(ctx, lockedStatement))
}

// updatedBy returns nil if the locked relations match c. The result keeps what the transaction has seen, and is no new
// reading: an Apply that alters a table itself would never match one.
func (c *catalog) updatedBy(locked reading) *catalog {
	changes := make(map[oid]definition)
	for _, r := range locked.Relations {
		// No old statement can refer to a relation that the transaction has created. Its retry would create another.
		if old, isKnown := c.relations[r.OID]; isKnown && old != r.definition || !isKnown && !r.Own {
			changes[r.OID] = r.definition
		}
	}
	if len(changes) == 0 && locked.Functions == c.functions {
		return nil
	}
	next := &catalog{readAt: locked.At, relations: maps.Clone(c.relations), functions: locked.Functions, laterSessions: new(sync.Map)}
	maps.Copy(next.relations, changes)
	return next
}

func (c *catalog) hasTypesOf(other *catalog) bool {
	return c.functions == other.functions && maps.EqualFunc(c.relations, other.relations, func(a, b definition) bool { return a.Hash == b.Hash })
}

// notAfter returns a copy whose time is not after now. If the clock has gone back, as at a failover, every new
// session would otherwise count as old.
func (c *catalog) notAfter(now time.Time) *catalog {
	next := *c
	if now.Before(c.readAt) {
		next.readAt = now
	}
	return &next
}

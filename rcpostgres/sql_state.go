package rcpostgres

import (
	"errors"
	"slices"
	"strings"
)

// PostgreSQL's error codes. The first two characters are a class.
const (
	readOnly              = "25006" // as after a switchover
	insufficientPrivilege = "42501"
	queryCanceled         = "57014"
)

// sqlState returns the server's error code, or "". The errors of pgx and lib/pq have that method.
func sqlState(err error) string {
	type coded interface {
		error
		SQLState() string
	}
	if e, ok := errors.AsType[coded](err); ok {
		return e.SQLState()
	}
	return ""
}

func hasSQLState(err error, prefixes ...string) bool {
	code := sqlState(err)
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(code, prefix) })
}

// isMissingGrant excludes a row that violates a policy, which has the same code. In another language, that stops Run too.
func isMissingGrant(err error) bool {
	return sqlState(err) == insufficientPrivilege && !strings.Contains(err.Error(), "violates row-level security")
}

// isSetupError is final only at the start. If a table vanishes later, a dump may be about to restore it.
func isSetupError(err error) bool {
	const login, unknownDatabase, schemaOrPrivilege = "28", "3D", "42"
	return hasSQLState(err, login, unknownDatabase, schemaOrPrivilege)
}

// isOutage reports whether any batch would have failed.
func isOutage(err error) bool {
	const (
		connection, idleTimeout, shutdown, system, diskFull = "08", "25P03", "57P", "58", "53100"
		unknownSchema, unknownTable, unknownColumn          = "3F", "42P01", "42703"
		unknownStatement, duplicateStatement                = "26", "42P05"    // behind a pooler
		unknownFunction, stalePlan                          = "42883", "0A000" // during a migration
	)
	return hasSQLState(err, connection, idleTimeout, shutdown, system, diskFull, readOnly, unknownSchema, unknownTable, unknownColumn,
		unknownStatement, duplicateStatement, unknownFunction, stalePlan)
}

// isOverload reports whether the same records may succeed later, and more likely in smaller transactions.
func isOverload(err error) bool {
	const deadlockOrConflict, outOfResources, lockTimeout = "40", "53", "55P03"
	// A client that cannot encode a row of COPY cancels that statement, and the record has caused that.
	cancelled := sqlState(err) == queryCanceled && !strings.Contains(err.Error(), "COPY")
	// A batch can break its connection too. An outage does that only once, because the next attempts fail before Apply.
	return errors.Is(err, errTimeout) || errors.Is(err, errConnectionLost) || cancelled || hasSQLState(err, deadlockOrConflict, outOfResources, lockTimeout)
}

package rcpostgres

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"
)

// A pool's hook, such as AfterConnect, prepares its statements outside a transaction. PgBouncer may then describe them from
// a session's old statements, which no write has checked. So the sink prepares them again in its next write on that connection.
// pgx cannot list them, so a tracer notes them.

// hookStatements has the SQL of a connection's statements by their names, until they are prepared again.
type hookStatements map[string]string

func hookStatementsOf(conn *pgx.Conn) hookStatements {
	const key = "rcpostgres.hookStatements"
	data := conn.PgConn().CustomData()
	statements, ok := data[key].(hookStatements)
	if !ok {
		statements = make(hookStatements)
		data[key] = statements
	}
	return statements
}

func prepareAgain(ctx context.Context, conn *pgx.Conn) error {
	statements := hookStatementsOf(conn)
	for name, text := range statements {
		if err := conn.Deallocate(ctx, name); err != nil {
			return err
		}
		if _, err := conn.Prepare(ctx, name, text); err != nil {
			return err
		}
		delete(statements, name)
	}
	return nil
}

type hookTracer struct{}

type preparingKey struct{}

func (hookTracer) TracePrepareStart(ctx context.Context, _ *pgx.Conn, statement pgx.TracePrepareStartData) context.Context {
	return context.WithValue(ctx, preparingKey{}, statement)
}

func (hookTracer) TracePrepareEnd(ctx context.Context, conn *pgx.Conn, result pgx.TracePrepareEndData) {
	statement, _ := ctx.Value(preparingKey{}).(pgx.TracePrepareStartData)
	isOfCache := statement.Name == "" || strings.HasPrefix(statement.Name, "stmtcache_") // it serves one of the hook's own queries
	if result.Err == nil && !result.AlreadyPrepared && !isOfCache && conn.PgConn().TxStatus() == noTransaction {
		hookStatementsOf(conn)[statement.Name] = statement.SQL
	}
}

// pgx takes only tracers of queries.

func (hookTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (hookTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

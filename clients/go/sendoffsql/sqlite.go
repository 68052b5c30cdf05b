package sendoffsql

import (
	"context"
	"database/sql"

	"sendoff/internal/driver"
)

// inspectSQLite finds the database's file, and checks that the pool's transactions wait for the relay's writes.
func inspectSQLite(ctx context.Context, db *sql.DB, pool *driver.Pool) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	var file string
	var busyTimeout int
	var isReadOnly bool
	const settings = "SELECT file, timeout, query_only FROM pragma_database_list, pragma_busy_timeout, pragma_query_only WHERE name = 'main'"
	if err := conn.QueryRowContext(ctx, settings).Scan(&file, &busyTimeout, &isReadOnly); err != nil || file == "" {
		return err
	}
	pool.URL = "sqlite:" + file
	if !isReadOnly && (busyTimeout == 0 || beginsDeferred(context.WithoutCancel(ctx), conn)) {
		pool.Warning = "the application's transactions can fail with SQLITE_BUSY while the relay writes; " +
			"add _txlock=immediate to the DSN, and with modernc.org/sqlite also _pragma=busy_timeout(5000)"
	}
	return nil
}

// beginsDeferred reports whether transactions begin without the write lock. The drivers hide that setting,
// but a connection that may only read refuses BEGIN IMMEDIATE.
func beginsDeferred(ctx context.Context, conn *sql.Conn) bool {
	if _, err := conn.ExecContext(ctx, "PRAGMA query_only = ON"); err != nil {
		return false
	}
	defer conn.ExecContext(ctx, "PRAGMA query_only = OFF")
	tx, err := conn.BeginTx(ctx, nil)
	return err == nil && tx.Rollback() == nil
}

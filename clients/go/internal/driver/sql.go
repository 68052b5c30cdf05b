package driver

import (
	"context"
	"database/sql"
)

// SQL is the Executor for database/sql.
type SQL struct {
	On interface {
		ExecContext(context.Context, string, ...any) (sql.Result, error)
		QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	}
}

func (e SQL) Exec(ctx context.Context, query string, args ...any) (int64, error) {
	result, err := e.On.ExecContext(ctx, query, args...)
	if err != nil {
		return 0, err
	}
	return result.RowsAffected()
}

func (e SQL) Query(ctx context.Context, query string, args ...any) ([][]string, error) {
	rows, err := e.On.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.Columns()
	if err != nil {
		return nil, err
	}
	return Collect(rows, len(columns))
}

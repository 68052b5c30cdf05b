package sendoff

import (
	"context"
	"embed"
	"regexp"

	"sendoff/internal/driver"
)

// queryFiles has the statements that all clients share on MySQL and SQLite. PostgreSQL has them as functions.
//
//go:embed queries/*.sql
var queryFiles embed.FS

var placeholder = regexp.MustCompile(`:[a-z_]+`)

// parameters has the values of a shared statement's placeholders. Each is a string or nil.
type parameters map[string]any

func (s *store) queryText(name string) string {
	suffix := ".sqlite.sql"
	if s.dialect == driver.MySQL {
		suffix = ".mysql.sql"
	}

	text, _ := queryFiles.ReadFile("queries/" + name + suffix) // The names are constants, and the files are compiled in.
	return string(text)
}

// sharedQuery returns the named statement with positional parameters.
func (s *store) sharedQuery(name string, values parameters) (query string, args []any) {
	query = placeholder.ReplaceAllStringFunc(s.queryText(name), func(found string) string {
		args = append(args, values[found[1:]])
		return "?"
	})
	return query, args
}

func nullIfEmpty(text string) any {
	if text == "" {
		return nil
	}
	return text
}

func asDigit(isTrue bool) string {
	if isTrue {
		return "1"
	}
	return "0"
}

// lockSQLite takes SQLite's write lock, because a transaction that begins with a read cannot wait for it.
func (s *store) lockSQLite(ctx context.Context, db driver.Executor) (err error) {
	if s.dialect == driver.SQLite {
		_, err = db.Exec(ctx, "DELETE FROM sendoff_outbox WHERE 0")
	}
	return err
}

package sendoff

import (
	"context"
	"strconv"
	"strings"

	"sendoff/internal/driver"
)

func (d *Delivery) hasMemberResult() bool {
	return d.result != nil && d.Subscriber != "" && d.Batch() != ""
}

// storeMemberResult stores the result that the member's barrier gets.
func (s *store) storeMemberResult(ctx context.Context, db driver.Executor, d *Delivery) error {
	if !d.hasMemberResult() {
		return nil
	}

	sql := "REPLACE INTO sendoff_barrier_result VALUES (?, ?, ?, ?)"
	if s.dialect == driver.Postgres {
		sql = "INSERT INTO " + s.prefix + "barrier_result VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING"
	}
	_, err := db.Exec(ctx, sql, d.Batch(), d.ID, d.Subscriber, string(d.result))
	return err
}

// resultToKeep returns the result for MessageDetails, or an empty string.
func (m *claimed) resultToKeep() string {
	// The encoder does not check a json.RawMessage for this, and the database's refusal would fail the handler.
	return strings.ToValidUTF8(string(m.result), "\uFFFD")
}

// keepResult returns the statement that stores the result. It runs after the check of the claim.
func (s *store) keepResult(m *claimed) driver.Statement {
	if s.dialect == driver.Postgres {
		sql := "SELECT " + s.prefix + "delivery_keep_result($1::bigint, $2::bigint, $3::text)"
		return driver.Statement{SQL: sql, Args: []any{m.Seq, m.Claim, m.resultToKeep()}}
	}

	sql, args := s.sharedQuery("keep-result", parameters{
		"seq": strconv.FormatInt(m.Seq, 10), "claim": strconv.FormatInt(m.Claim, 10), "result": m.resultToKeep()})
	return driver.Statement{SQL: sql, Args: args}
}

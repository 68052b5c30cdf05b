package sendoff

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"

	"sendoff/internal/driver"
)

// Status is a barrier's state. On MySQL and SQLite, it shows the changes that a relay has applied.
type Status struct {
	State  string // One of the State constants.
	Reason string // Why it ended: one of the Reason constants.
	Epoch  int
	Sealed bool
	Value  json.RawMessage // The plan's State.
}

// Result is a member with its outcome.
type Result struct {
	Member string
	Status string // One of the Member constants.
	Error  string
	Result json.RawMessage
}

// Status returns a RefusedError with the code "not_found" if there is no such barrier.
func (b Barrier[Tx]) Status(ctx context.Context, tx Tx) (Status, error) {
	return b.status(ctx, b.client.driver.Executor(tx))
}

func (b Barrier[Tx]) status(ctx context.Context, db driver.Executor) (Status, error) {
	rows, err := db.Query(ctx, [...]string{
		driver.Postgres: `SELECT s->>'state', s->>'reason', s->>'epoch', s->>'sealed', (s->'state_value')::text
			FROM ` + b.client.prefix + `barrier_status(id => $1::text) AS s WHERE s IS NOT NULL`,
		driver.MySQL: `SELECT b.state, b.reason, b.epoch, b.sealed, s.state_value
			FROM sendoff_barrier b LEFT JOIN sendoff_barrier_state s ON s.barrier = b.no
			WHERE b.tenant = '' AND b.id = ? ORDER BY b.no DESC LIMIT 1`,
		driver.SQLite: `SELECT state, reason, epoch, sealed, state_value FROM sendoff_barrier WHERE tenant = '' AND id = ? AND NOT gone`,
	}[b.client.dialect], b.id)
	if err != nil {
		return Status{}, err
	}
	if len(rows) == 0 {
		return Status{}, &RefusedError{Code: "not_found", Detail: fmt.Sprintf("there is no barrier %q", b.id)}
	}
	row := rows[0]
	epoch, _ := strconv.Atoi(row[2])
	sealed, _ := strconv.ParseBool(row[3])
	return Status{row[0], row[1], epoch, sealed, json.RawMessage(cmp.Or(row[4], "null"))}, nil
}

// Results returns every member with its outcome, in the byte order of their names.
func (b Barrier[Tx]) Results(ctx context.Context, tx Tx) ([]Result, error) {
	if _, err := b.Status(ctx, tx); err != nil {
		return nil, err
	}
	rows, err := b.client.driver.Executor(tx).Query(ctx, [...]string{
		driver.Postgres: `SELECT member_bytes, jsonb_build_object('error', error, 'result', result)::text, status
			FROM ` + b.client.prefix + `barrier_results(id => $1::text)`,
		driver.MySQL: `SELECT m.name, m.outcome,
				CASE m.state WHEN -1 THEN 'ok' WHEN -2 THEN 'failed' WHEN b.generation THEN 'pending' ELSE 'missing' END
			FROM sendoff_barrier b JOIN sendoff_barrier_member m ON m.barrier = b.no AND m.name > ''
			WHERE b.no = (SELECT MAX(no) FROM sendoff_barrier WHERE tenant = '' AND id = ?) ORDER BY m.name`,
		driver.SQLite: `SELECT m.name, m.outcome,
				CASE WHEN m.missing THEN 'missing' WHEN m.ok THEN 'ok' WHEN NOT m.ok THEN 'failed' ELSE 'pending' END
			FROM sendoff_barrier b JOIN sendoff_barrier_member m ON m.barrier = b.no
			WHERE b.tenant = '' AND b.id = ? AND NOT b.gone ORDER BY m.name`,
	}[b.client.dialect], b.id)
	results := make([]Result, len(rows))
	for i, row := range rows {
		results[i] = Result{Member: row[0], Status: row[2], Result: json.RawMessage("null")}
		if err := json.Unmarshal([]byte(cmp.Or(row[1], "{}")), &results[i]); err != nil {
			return nil, err
		}
	}
	return results, err
}

// LateResults returns how a batch's messages last ended, for the members whose Results do not show that.
// Those ended after the batch did, as after a cancellation or a deadline.
func (b Barrier[Tx]) LateResults(ctx context.Context, tx Tx) ([]Result, error) {
	if _, err := b.Status(ctx, tx); err != nil {
		return nil, err
	}

	const late = `SELECT name, NULLIF(coalesce(final_outcome, last_failure), outcome) FROM sendoff_barrier_member`
	rows, err := b.client.driver.Executor(tx).Query(ctx, [...]string{
		driver.Postgres: `SELECT member_bytes, ` + b.client.prefix + `barrier_late($1::text, member_bytes)::text
			FROM ` + b.client.prefix + `barrier_results(id => $1::text) WHERE status <> 'ok'`,
		driver.MySQL: late + ` WHERE barrier = (SELECT MAX(no) FROM sendoff_barrier WHERE tenant = '' AND id = ?)
			AND state <> -1 ORDER BY name`,
		driver.SQLite: late + ` WHERE barrier = (SELECT no FROM sendoff_barrier WHERE tenant = '' AND id = ? AND NOT gone)
			AND ok IS NOT 1 ORDER BY name`,
	}[b.client.dialect], b.id)
	if err != nil {
		return nil, err
	}

	var results []Result
	for _, row := range rows {
		if row[1] == "" {
			continue
		}
		outcome := struct {
			OK     bool
			Error  string
			Result json.RawMessage
		}{Result: json.RawMessage("null")}
		if err := json.Unmarshal([]byte(row[1]), &outcome); err != nil {
			return nil, err
		}

		result := Result{Member: row[0], Status: MemberFailed, Error: outcome.Error, Result: outcome.Result}
		if outcome.OK {
			result.Status = MemberOK
		}
		results = append(results, result)
	}
	return results, nil
}

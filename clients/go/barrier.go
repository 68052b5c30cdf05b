package sendoff

import (
	"context"
	"encoding/json"
	"errors"
	"slices"

	"sendoff/internal/driver"
)

// These take the id as $1, and a command's fields as f.
const (
	createArguments = `id => $1::text, members => ARRAY(SELECT jsonb_array_elements_text(f->'members')),
		continue_with => f->>'continue_with', state => f->'state', deadline => make_interval(secs => (f->>'deadline_s')::float8),
		on_deadline => coalesce(f->>'on_deadline', 'mark'), at_least => (f->>'at_least')::bigint,
		counting => coalesce(f->>'counting', 'resolved'), first_failure_ends => (f->>'first_failure_ends')::boolean,
		sealed => (f->>'sealed')::boolean, strict => (f->>'strict')::boolean`
	createCall            = `barrier_create(` + createArguments + `)`
	createWithHeadersCall = `barrier_create_with_headers(` + createArguments + `, headers => f->'headers')`

	ackCall    = `barrier_ack(id => $1::text, member => f->>'member', ok => (f->>'ok')::boolean, error => f->>'error', result => f->'result')`
	growCall   = `barrier_change(id => $1::text, action => 'grow', members => ARRAY(SELECT jsonb_array_elements_text(f->'members')))`
	sealCall   = `barrier_change(id => $1::text, action => 'seal')`
	cancelCall = `barrier_change(id => $1::text, action => 'cancel')`
	abortCall  = `barrier_change(id => $1::text, action => 'abort')`
	topicsCall = `barrier_answered_by($1::text, ARRAY(SELECT jsonb_array_elements_text(f)))`
)

// Barrier waits for an outcome from each of its members, and then sends one message, the continuation.
//
// PostgreSQL applies a change at once, or returns a RefusedError. On MySQL and SQLite, the relay applies it after
// the commit, and quarantines a refused one.
type Barrier[Tx any] struct {
	client *Client[Tx]
	id     string
}

// Barrier names a barrier, which need not exist yet.
func (c *Client[Tx]) Barrier(id string) Barrier[Tx] { return Barrier[Tx]{c, id} }

// Create creates the barrier, unless it exists.
func (b Barrier[Tx]) Create(ctx context.Context, tx Tx, members []string, plan Plan) error {
	if _, err := b.create(ctx, tx, members, plan); err != nil {
		return err
	}
	return b.nest(ctx, tx, plan.Parent)
}

func (b Barrier[Tx]) create(ctx context.Context, tx Tx, members []string, plan Plan) (existed bool, err error) {
	f, err := plan.fields(b.id, members)
	if err != nil {
		return false, err
	}
	if b.client.dialect == driver.Postgres {
		f["strict"] = plan.Strict
	}
	// On PostgreSQL, a missing parent is refused before the child is written.
	if plan.Parent != "" {
		if err := b.client.Barrier(plan.Parent).extend(ctx, tx, "add", []string{}); err != nil {
			return false, err
		}
	}

	call := createCall
	if f["headers"] != nil {
		call = createWithHeadersCall
	}
	existed, err = b.change(ctx, tx, "create", call, f)
	if topics, ok := f["answered_by"]; ok && b.client.dialect == driver.Postgres && !existed && err == nil {
		return b.change(ctx, tx, "create", topicsCall, topics)
	}
	return existed, err
}

// Ack records a member's success, with a small JSON result or nil. A member's first outcome counts.
// Inside a handler, it is not an error that the barrier has ended.
func (b Barrier[Tx]) Ack(ctx context.Context, tx Tx, member string, result any) error {
	success, err := succeeded(result)
	if err != nil {
		return err
	}
	return b.resolve(ctx, tx, member, success)
}

// Fail is Ack for a member's failure. It shortens the reason, or omits the result, to fit.
func (b Barrier[Tx]) Fail(ctx context.Context, tx Tx, member, reason string, result any) error {
	return b.resolve(ctx, tx, member, failed(reason, result))
}

func (b Barrier[Tx]) resolve(ctx context.Context, tx Tx, member string, o outcome) error {
	if err := checkID("the member", member); err != nil {
		return err
	}
	_, err := b.change(ctx, tx, "ack", ackCall, struct {
		outcome
		Member string `json:"member"`
	}{o, member})
	if ctx.Value(handledTopic{}) != nil && isRefusal(err, "conflict", "cancelled", "expired") {
		return nil
	}
	return err
}

// Grow adds members to a barrier that is not sealed.
func (b Barrier[Tx]) Grow(ctx context.Context, tx Tx, members []string) error {
	err := checkMembers(members)
	if err == nil {
		_, err = b.change(ctx, tx, "grow", growCall, fields{"members": append([]string{}, members...)})
	}
	return err
}

// Seal fixes the list of members, so that the barrier can complete.
func (b Barrier[Tx]) Seal(ctx context.Context, tx Tx) error {
	_, err := b.change(ctx, tx, "seal", sealCall, fields{})
	return err
}

// Cancel ends the barrier without a continuation, and skips a batch's members that have not started.
func (b Barrier[Tx]) Cancel(ctx context.Context, tx Tx) error {
	_, err := b.change(ctx, tx, "cancel", cancelCall, fields{})
	return err
}

// Abort is Cancel, and also ends the contexts of the batch's running handlers, with the cause ErrAborted.
func (b Barrier[Tx]) Abort(ctx context.Context, tx Tx) error {
	_, err := b.change(ctx, tx, "abort", abortCall, fields{})
	return err
}

// change calls the function on PostgreSQL, and elsewhere sends the command.
func (b Barrier[Tx]) change(ctx context.Context, tx Tx, action, call string, body any) (existed bool, err error) {
	if err := b.checkID(); err != nil {
		return false, err
	}
	db, command := b.client.driver.Executor(tx), b.command(action, body)
	if b.client.dialect != driver.Postgres {
		if err := checkSize("the command", len(command.Body), bodyBytesMax); err != nil {
			return false, err
		}
		return false, b.client.insert(ctx, db, command)
	}
	rows, err := db.Query(ctx, "SELECT "+b.client.prefix+call+"::text FROM CAST($2::text AS jsonb) AS f", b.id, string(command.Body))
	if err != nil {
		return false, err
	}
	var answer struct {
		RefusedError
		Existing bool
	}
	if err = json.Unmarshal([]byte(rows[0][0]), &answer); answer.Code != "" {
		return false, &answer.RefusedError
	}
	return answer.Existing, err
}

func (b Barrier[Tx]) command(action string, body any) Message {
	text, _ := encode("the command", body) // The caller's values are already JSON.
	return Message{ID: newID(), Source: b.client.config.Source, Topic: "$sendoff.barrier." + action, Key: "barrier:" + b.id,
		Headers: map[string]string{"content-type": "application/json"}, Body: text}
}

func (b Barrier[Tx]) checkID() error { return checkName("the barrier's id", b.id) }

func isRefusal(err error, codes ...string) bool {
	var refused *RefusedError
	return errors.As(err, &refused) && slices.Contains(codes, refused.Code)
}

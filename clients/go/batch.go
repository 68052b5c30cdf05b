package sendoff

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"

	"sendoff/internal/driver"
)

// Longer lists are split, so that each command is small and quickly applied.
const commandMembersMax = 1000

// FanOut creates the barrier as a batch, sends the messages as its members and returns their ids.
// Workers resolve each member when its message ends. The barrier must not exist.
func (b Barrier[Tx]) FanOut(ctx context.Context, tx Tx, messages []Message, plan Plan) ([]string, error) {
	return b.sendMembers(ctx, tx, messages, func(ids []string) error {
		create := b.createByCommands
		if b.client.dialect == driver.Postgres {
			create, plan.Strict = b.create, true
		}
		if existed, err := create(ctx, tx, ids, plan); err != nil {
			return err
		} else if existed {
			return &RefusedError{Code: "conflict", Detail: fmt.Sprintf("the barrier %q already exists", b.id)}
		}
		return b.nest(ctx, tx, plan.Parent)
	})
}

// Add sends further members of a batch, and returns their ids. Call it in a member's handler, or before the
// batch is sealed, so that it cannot finish in between.
func (b Barrier[Tx]) Add(ctx context.Context, tx Tx, messages []Message) ([]string, error) {
	return b.sendMembers(ctx, tx, messages, func(ids []string) error { return b.extend(ctx, tx, "add", ids) })
}

// AddOnce is Add, but leaves out each message whose id is in use. It returns the ids of the others.
func (b Barrier[Tx]) AddOnce(ctx context.Context, tx Tx, messages []Message) (ids []string, err error) {
	members, _, err := b.members(ctx, messages)
	members, ids = withoutRepeats(members)
	if err = cmp.Or(err, checkMembers(ids)); err == nil {
		// On PostgreSQL, a missing batch is refused before a message is written.
		err = b.extend(ctx, tx, "add", nil)
	}
	if err != nil {
		return nil, err
	}

	db := b.client.driver.Executor(tx)
	if err := b.sortForInsert(ctx, db, members); err != nil {
		return nil, err
	}

	ctx, end := b.client.traceSend(ctx, members)
	defer func() { end(err) }()
	sent := map[string]bool{}
	for _, member := range members {
		if sent[member.ID], err = b.client.insertOnce(ctx, db, member); err != nil {
			return nil, err
		}
	}

	if ids = slices.DeleteFunc(ids, func(id string) bool { return !sent[id] }); len(ids) == 0 {
		return nil, nil
	}
	return ids, b.extend(ctx, tx, "add", ids)
}

// withoutRepeats keeps the first message of each id.
func withoutRepeats(messages []Message) (kept []Message, ids []string) {
	seen := map[string]bool{}
	for _, message := range messages {
		if !seen[message.ID] {
			seen[message.ID] = true
			kept = append(kept, message)
			ids = append(ids, message.ID)
		}
	}
	return kept, ids
}

// Two calls would deadlock if they inserted the same ids in different orders.
// The messages of one key must keep their order, so on PostgreSQL calls with such messages take turns.
func (b Barrier[Tx]) sortForInsert(ctx context.Context, db driver.Executor, members []Message) error {
	slices.SortStableFunc(members, func(left, right Message) int {
		if left.Key == "" && right.Key == "" {
			return cmp.Compare(left.ID, right.ID)
		}
		return cmp.Compare(left.Key, right.Key)
	})
	if b.client.dialect != driver.Postgres {
		return nil
	}

	for i := 1; i < len(members); i++ {
		if members[i].Key != "" && members[i].Key == members[i-1].Key {
			_, err := db.Exec(ctx, `SELECT 1 FROM pg_advisory_xact_lock(hashtextextended($1::text, 0))`, batchHeader+":"+b.id)
			return err
		}
	}
	return nil
}

func (b Barrier[Tx]) members(ctx context.Context, messages []Message) ([]Message, []string, error) {
	members, ids, err := b.client.buildAll(ctx, messages)
	if err = cmp.Or(err, b.checkID()); err != nil {
		return nil, nil, err
	}
	for _, member := range members {
		member.Headers[batchHeader] = b.id
	}
	return members, ids, nil
}

func (b Barrier[Tx]) sendMembers(ctx context.Context, tx Tx, messages []Message, enrol func(ids []string) error) ([]string, error) {
	members, ids, err := b.members(ctx, messages)
	if err = cmp.Or(err, checkMembers(ids)); err != nil {
		return nil, err
	}
	// MySQL and SQLite undo only the statement that failed, so the caller could commit a part of a batch.
	db := b.client.driver.Executor(tx)
	savepoint := func(verb string) (err error) {
		if b.client.dialect != driver.Postgres {
			_, err = db.Exec(ctx, verb+"SAVEPOINT sendoff_batch")
		}
		return err
	}
	if err := savepoint(""); err != nil {
		return nil, err
	}
	if err = enrol(ids); err == nil {
		err = b.client.insertTraced(ctx, db, members)
	}
	if err != nil {
		_ = savepoint("ROLLBACK TO ") // The error may have ended the whole transaction.
		return nil, err
	}
	return ids, savepoint("RELEASE ")
}

func (b Barrier[Tx]) createByCommands(ctx context.Context, tx Tx, ids []string, plan Plan) (existed bool, err error) {
	db := b.client.driver.Executor(tx)
	f, err := plan.fields(b.id, ids)
	if err == nil {
		err = b.client.lockSQLite(ctx, db)
	}
	if err != nil {
		return false, err
	}
	if err := b.find(ctx, db); !isRefusal(err, "not_found") {
		return true, err
	}
	// The first command may have fewer members than AtLeast.
	first, sealsLater := min(len(ids), commandMembersMax), !plan.Unsealed && plan.AtLeast > commandMembersMax
	f["members"], f["sealed"] = ids[:first], !plan.Unsealed && !sealsLater
	// Until the relay has applied it, the command's id shows that the barrier exists.
	command := b.command("create", f)
	command.Source, command.ID = "sendoff.barrier", fmt.Sprintf("batch-%x", sha256.Sum256([]byte(b.id)))
	if sent, err := b.client.insertOnce(ctx, db, command); !sent {
		return true, err
	}
	if err := b.extend(ctx, tx, "add", ids[first:]); err != nil || !sealsLater {
		return false, err
	}
	return false, b.Seal(ctx, tx)
}

// find returns the error of Status. On MySQL, a plain read would fix a handler's snapshot, and a locking read would
// block the relay. So a handler looks on another connection, unless the pool has none to spare.
func (b Barrier[Tx]) find(ctx context.Context, db driver.Executor) error {
	if b.client.dialect == driver.MySQL && ctx.Value(handledTopic{}) != nil && !b.client.driver.IsExhausted() {
		limited, cancel := context.WithTimeout(ctx, cleanupTime)
		defer cancel()
		err := b.client.apart(limited, func(other driver.Executor) error { _, err := b.status(limited, other); return err })
		if err == nil || isRefusal(err, "not_found") {
			return err
		}
	}
	_, err := b.status(ctx, db)
	return err
}

func (b Barrier[Tx]) nest(ctx context.Context, tx Tx, parent string) error {
	if parent == "" {
		return nil
	}
	return b.client.Barrier(parent).extend(ctx, tx, "nest", []string{b.id})
}

// extend adds members, even to a sealed barrier.
func (b Barrier[Tx]) extend(ctx context.Context, tx Tx, action string, members []string) error {
	if b.client.dialect == driver.Postgres {
		// An unsealed one grows at once, or Seal would overtake the command.
		if err := b.Grow(ctx, tx, members); !isRefusal(err, "conflict", "cancelled") && (err != nil || action == "add") {
			return err
		}
	}
	var commands []Message
	for some := range slices.Chunk(members, commandMembersMax) {
		commands = append(commands, b.command(action, fields{"members": some}))
	}
	return b.client.insert(ctx, b.client.driver.Executor(tx), commands...)
}

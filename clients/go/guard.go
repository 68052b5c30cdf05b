package sendoff

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"strings"

	"sendoff/internal/driver"
)

const (
	savepoint           = "SAVEPOINT sendoff_handler"
	consumerBytesMax    = 255
	noActiveTransaction = "25P01"
)

// rollbackError matches the errors with which a database rolls a transaction back by itself.
// A handler that passes one on has written nothing after the rollback.
var rollbackError = regexp.MustCompile(
	"must not commit|Deadlock found|Record has changed|Lock wait timeout|disk is full|disk I/O error|interrupted")

// admitGuarded calls the handler of a new message on MySQL and SQLite, which cannot refuse a commit. So a marker replaces
// the inbox row meanwhile. An early commit stores the marker, and an attempt that finds it refuses the message.
func (t *transaction[Tx]) admitGuarded(ctx context.Context, db driver.Executor, tx Tx, d *Delivery, call func() error) (err error) {
	if isNew, err := t.record(ctx, db, t.consumer, d); err != nil || !isNew {
		return err
	}

	marker := "_running." + t.consumer
	marker = strings.ToValidUTF8(marker[:min(len(marker), consumerBytesMax)], "")
	if isNew, err := t.record(ctx, db, marker, d); err != nil {
		return err
	} else if !isNew {
		return Reject(fmt.Errorf("an earlier attempt may have committed some of its writes; "+
			"check them, and requeue the message or delete its inbox row for the consumer %s", marker))
	}
	if _, err := db.Exec(ctx, "DELETE FROM sendoff_inbox"+whereKey, t.consumer, d.Source, d.ID); err != nil {
		return err
	}

	// The savepoint shows an early commit, after which MySQL's next transaction would have the default level.
	setsIsolation := t.dialect == driver.MySQL && t.isolation != sql.LevelDefault
	if setsIsolation {
		if _, err := db.Exec(ctx, savepoint); err != nil {
			return err
		}
	}

	isRestored := false
	defer func() {
		// After a rollback, this commits by itself exactly if the handler's later writes did. It follows a panic too.
		if !isRestored && !rollbackError.MatchString(fmt.Sprint(err)) {
			_, _ = t.record(ctx, t.driver.Executor(tx), marker, d)
		}
	}()
	if err := call(); err != nil {
		return err
	}

	count, err := db.Exec(ctx, "UPDATE sendoff_inbox SET consumer = ?"+whereKey, t.consumer, marker, d.Source, d.ID)
	if err != nil {
		return err
	} else if count != 1 {
		return ErrTxEnded
	}
	isRestored = true

	if t.dialect == driver.SQLite {
		// After an early commit, this begins the transaction that COMMIT and the rest of a batch need.
		_, err = db.Exec(ctx, savepoint)
	} else if setsIsolation {
		err = t.keepIsolation(ctx, db)
	}
	return err
}

// keepIsolation begins another transaction for the rest of a batch, if the handler has committed.
func (t *transaction[Tx]) keepIsolation(ctx context.Context, db driver.Executor) error {
	if _, err := db.Exec(ctx, "RELEASE "+savepoint); err == nil {
		return nil
	}

	for _, statement := range []string{"COMMIT", "SET TRANSACTION ISOLATION LEVEL " + t.isolation.String(), "BEGIN"} {
		if _, err := db.Exec(ctx, statement); err != nil {
			return err
		}
	}
	return nil
}

// explainFailure rejects the message if its handler went on after its PostgreSQL transaction had ended.
// With database/sql, each later statement has then committed by itself.
func (t *transaction[Tx]) explainFailure(ctx context.Context, tx Tx, failure error) error {
	if rollbackError.MatchString(fmt.Sprint(failure)) {
		return failure
	}
	if _, err := t.driver.Executor(tx).Exec(ctx, savepoint); sqlState(err) != noActiveTransaction {
		return failure
	}

	return Reject(fmt.Errorf("the handler ended its transaction, so its later writes may have committed; "+
		"check them, and requeue the message: %w", failure))
}

package sendoff

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"sendoff/internal/driver"
)

const (
	savepoint           = "SAVEPOINT sendoff_handler"
	consumerBytesMax    = 255
	inFailedTransaction = "25P02"
	invalidCursorName   = "34000"
)

// errWentOn is in the rejection of a message whose handler could still write after its transaction had ended.
var errWentOn = errors.New("the handler ended its transaction, so its later writes may have committed")

// These match the errors with which a database rolls a transaction back by itself.
// A handler that passes one on has written nothing after the rollback.
var (
	mysqlRollbackError  = regexp.MustCompile("Deadlock found|Record has changed|Lock wait timeout")
	sqliteRollbackError = regexp.MustCompile("disk is full|disk I/O error|interrupted")
)

// admitGuarded calls the handler of a new message on MySQL and SQLite, which cannot refuse a commit. So a marker replaces
// the inbox row meanwhile. An early commit stores the marker, and an attempt that finds it refuses the message.
func (t *transaction[Tx]) admitGuarded(ctx context.Context, db driver.Executor, tx Tx, d *Delivery, call func() error) error {
	if isNew, err := t.record(ctx, db, t.consumer, d); err != nil || !isNew {
		return err
	}

	marker := "_running." + t.consumer
	marker = strings.ToValidUTF8(marker[:min(len(marker), consumerBytesMax)], "")
	advice := "check them, and requeue the message or delete its inbox row for the consumer " + marker
	if isNew, err := t.record(ctx, db, marker, d); err != nil {
		return err
	} else if !isNew {
		return Reject(fmt.Errorf("an earlier attempt may have committed some of its writes; %s", advice))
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

	callAndRestore := func() error {
		if err := call(); err != nil {
			return err
		}
		count, err := db.Exec(ctx, "UPDATE sendoff_inbox SET consumer = ?"+whereKey, t.consumer, marker, d.Source, d.ID)
		if err == nil && count != 1 {
			return ErrTxEnded
		}
		return err
	}
	// Only a rollback removes the marker. If tx refuses this statement, it has refused the handler's later writes too.
	hasLostMarker := func(error) bool {
		isNew, _ := t.record(ctx, t.driver.Executor(tx), marker, d)
		return isNew
	}
	err := t.rejectIfEnded(callAndRestore, hasLostMarker, advice)
	if err != nil {
		return err
	}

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

// guardCursor runs work on PostgreSQL, and rejects the message if that fails and the transaction's cursor is gone.
func (t *transaction[Tx]) guardCursor(ctx context.Context, tx Tx, work func() error) error {
	hasLostCursor := func(failure error) bool {
		// If tx refuses this statement, it has refused the handler's later writes too.
		_, err := t.driver.Executor(tx).Exec(ctx, checkCursor)

		// If the handler has left a transaction of its own open, the check that missed the cursor has aborted it.
		hasMissedCursor := errors.Is(failure, ErrTxEnded) && sqlState(failure) == invalidCursorName
		return sqlState(err) == invalidCursorName || sqlState(err) == inFailedTransaction && hasMissedCursor
	}
	return t.rejectIfEnded(work, hasLostCursor, "check them, and requeue the message")
}

// rejectIfEnded turns work's error or panic into a rejection if the transaction has ended, since a retry could repeat writes.
func (t *transaction[Tx]) rejectIfEnded(work func() error, hasEnded func(failure error) bool, advice string) (err error) {
	reject := func(failure error) error { return Reject(fmt.Errorf("%w; %s: %w", errWentOn, advice, failure)) }

	hasReturned := false
	defer func() {
		// Any other panic is not recovered, so that it keeps its stack.
		if hasReturned || !hasEnded(nil) {
			return
		}
		if value := recover(); value != nil {
			failure := newPanicError(value, stack())
			if t.isRollbackError(failure) {
				panic(value)
			}
			err = reject(failure)
		}
	}()
	err = searchable(work())
	hasReturned = true

	if err == nil || t.isRollbackError(err) || !hasEnded(err) {
		return err
	}
	return reject(err)
}

// isRollbackError also looks at the causes, because an application's error may leave out their text.
func (t *transaction[Tx]) isRollbackError(err error) bool {
	switch t.dialect {
	case driver.Postgres:
		// The error of a refused commit is not trusted, because a deferred function may have written after it.
		return false
	case driver.SQLite:
		return isSQLiteRollbackError(err) || slices.ContainsFunc(causes(err), t.isRollbackError)
	default:
		return mysqlRollbackError.MatchString(fmt.Sprint(err)) || slices.ContainsFunc(causes(err), t.isRollbackError)
	}
}

func isSQLiteRollbackError(err error) bool {
	// The end of a context interrupts a write, which rolls the transaction back, but the driver returns the context's error.
	if err == context.DeadlineExceeded || err == context.Canceled {
		return true
	}

	// SQLite's words are so common that an application's own error may have them too.
	// Only the name of the type shows a driver's error, because this package imports no driver.
	typeName := strings.TrimPrefix(fmt.Sprintf("%T", err), "*")
	return strings.HasPrefix(typeName, "sqlite") && sqliteRollbackError.MatchString(fmt.Sprint(err))
}

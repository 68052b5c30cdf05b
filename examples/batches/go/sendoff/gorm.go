package sendoff

import (
	"errors"

	"gorm.io/gorm"
)

// ErrNoTransaction means that the message would have committed alone.
var ErrNoTransaction = errors.New("sendoff: pass the transaction's tx, not db")

// SendGORM is Send for GORM, whose pools and transactions have the same type.
func SendGORM(tx *gorm.DB, message Message) error {
	if _, ok := tx.Statement.ConnPool.(gorm.TxCommitter); !ok {
		return ErrNoTransaction
	}
	arguments, err := message.arguments()
	if err = errors.Join(tx.Error, err); err == nil && !tx.DryRun {
		// tx.Raw would run nothing without Scan, and tx.Exec could log the body.
		_, err = tx.Statement.ConnPool.ExecContext(tx.Statement.Context, sendSQL, arguments...)
	}
	return err
}

// HandleGORM is Handle for GORM. It takes its context from db.
func HandleGORM(db *gorm.DB, consumer, source, id string, apply func(*gorm.DB) error) error {
	limit := limitMs(db.Statement.Context)
	if _, isNested := db.Statement.ConnPool.(gorm.TxCommitter); isNested {
		limit = 0 // The outer transaction may rightly outlast this context.
	}
	return db.Transaction(func(tx *gorm.DB) error {
		var found admission
		if err := tx.Raw(admitSQL, consumer, source, id, limit).Scan(&found).Error; err != nil || !found.IsNew {
			return err
		}
		return found.guard(func(sql string) error { return tx.Exec(sql).Error }, func() error { return apply(tx) })
	})
}

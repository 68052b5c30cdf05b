package sendoff_test

import (
	"crypto/rand"
	"errors"
	"os"
	"testing"
	"time"

	"batches/sendoff"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
)

// connect needs the database that scripts/check-languages prepares.
func connect(t *testing.T) (*pgxpool.Pool, *gorm.DB) {
	url := os.Getenv("SENDOFF_TEST_GO_URL")
	if url == "" {
		t.Skip("run ./test languages")
	}
	pool, err := pgxpool.New(t.Context(), url)
	expect(t, err, nil)
	t.Cleanup(pool.Close)
	db, err := gorm.Open(postgres.Open(url))
	expect(t, err, nil)
	return pool, db
}

func expect(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

// expectSent empties the outbox, which must hold one message that meets the condition.
func expectSent(t *testing.T, pool *pgxpool.Pool, condition string) {
	t.Helper()
	rows, _ := pool.Query(t.Context(), "DELETE FROM sendoff.outbox RETURNING "+condition)
	if ok, err := pgx.CollectExactlyOneRow(rows, pgx.RowTo[bool]); !ok {
		t.Fatalf("not %s: %v", condition, err)
	}
}

func TestGORMNeedsTheTransaction(t *testing.T) {
	pool, db := connect(t)
	type Batch struct{ ID string }
	batch := Batch{rand.Text()}
	err := db.Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(&batch).Error; err != nil {
			return err
		}
		return sendoff.SendGORM(tx, sendoff.Message{Topic: "batches.created", Key: batch.ID, JSON: batch})
	})
	expect(t, err, nil)
	for _, outside := range []*gorm.DB{db, db.Session(&gorm.Session{PrepareStmt: true})} {
		expect(t, sendoff.SendGORM(outside, sendoff.Message{Topic: "alone"}), sendoff.ErrNoTransaction)
	}
	expectSent(t, pool, "key IN (TABLE batches)")
}

func TestGORMDryRunSendsNothing(t *testing.T) {
	pool, db := connect(t)
	expect(t, db.Transaction(func(tx *gorm.DB) error {
		expect(t, sendoff.SendGORM(tx.Session(&gorm.Session{DryRun: true}), sendoff.Message{Topic: "dry"}), nil)
		return sendoff.SendGORM(tx, sendoff.Message{Topic: "real"})
	}), nil)
	expectSent(t, pool, "topic = 'real'")
}

func TestHandlersSendOnce(t *testing.T) {
	pool, db := connect(t)
	// Each handler ignores the error of its send, and returns the given one.
	for name, handle := range map[string]func(string, sendoff.Message, error) error{
		"pgx": func(id string, message sendoff.Message, result error) error {
			return sendoff.Handle(t.Context(), pool, "test", "shop", id, func(tx pgx.Tx) error {
				_ = sendoff.Send(t.Context(), tx, message)
				return result
			})
		},
		"GORM": func(id string, message sendoff.Message, result error) error {
			return sendoff.HandleGORM(db, "test", "shop", id, func(tx *gorm.DB) error {
				_ = sendoff.SendGORM(tx, message)
				return result
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			due, failure := time.Unix(4e9, 0), errors.New("failure")
			named := sendoff.Message{Topic: "t", Source: "shop", ID: rand.Text()}
			for condition, message := range map[string]sendoff.Message{
				`key IS NULL AND headers = '{}' AND body = '' AND source = 'shop'`: named,

				`body = '\x5c5c00ff'`:              {Topic: "t", Body: []byte("\\\\\x00\xff")},
				`body = '\x225c5c22'`:              {Topic: "t", JSON: `\`},
				`headers ? 'content-type'`:         {Topic: "t", JSON: 1},
				`headers = '{"content-type":"a"}'`: {Topic: "t", JSON: 1, Headers: map[string]string{"Content-Type": "a"}},
				`due_at = to_timestamp(4e9)`:       {Topic: "t", DueAt: &due},
			} {
				id := rand.Text()
				for _, result := range []error{failure, nil, nil} {
					expect(t, handle(id, message, result), result)
				}
				expectSent(t, pool, condition)
			}
			expect(t, handle(rand.Text(), named, nil), pgx.ErrTxCommitRollback)
		})
	}
}

package sendoff

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"sendoff/internal/driver"
)

// Drain is for tests. It runs the subscribers until no committed message is left for them now, or returns a handler's
// first error. If the worker is not running, Drain starts and stops it.
// It fails if the relay and the pool reach different outboxes.
//
// It needs the binary, and SQLite in a file. A topic that no subscriber takes is logged, and does not fail it. A worker
// that Drain or RunTick starts makes no ticks by itself, and ignores Wait.
func (w *Worker[Tx]) Drain(ctx context.Context) error { return w.drain(ctx, nil) }

// RunTick is for tests. It runs one tick of the named schedule without waiting for its time, and then drains as Drain does.
// The tick's Since is optional.
func (w *Worker[Tx]) RunTick(ctx context.Context, name string, tick Tick) error {
	tick = Tick{At: tick.At.UTC(), Since: tick.Since.UTC()}
	if _, err := json.Marshal(tick); err != nil || tick.At.IsZero() {
		return invalid("a tick needs At, and its times must be in the years 1 to 9999")
	}
	if !w.hasSchedule(name) {
		return invalid("there is no schedule named %q", name)
	}
	return w.drain(ctx, &namedTick{name, tick})
}

func (w *Worker[Tx]) hasSchedule(name string) bool {
	w.mutex.Lock()
	defer w.mutex.Unlock()
	return slices.ContainsFunc(w.subscriptions, func(s *Subscription[Tx]) bool { return s.options.Name == name && s.schedule != nil })
}

func (w *Worker[Tx]) drain(ctx context.Context, tick *namedTick) (err error) {
	w.draining.Lock()
	defer w.draining.Unlock()
	failures := make(chan error, 1)
	r, isNew, err := w.running(ctx, failures)
	if err != nil {
		return err
	}
	if isNew {
		defer func() { err = cmp.Or(err, w.Stop(ctx)) }()
	}
	current := r.current.Load()
	current.drains++
	current.send(outgoing{Type: "drain", Tick: tick})
	for current.drained.Load() < current.drains || len(failures) > 0 {
		select {
		case <-current.progress:
		case err := <-failures:
			return err
		case <-current.ctx.Done():
			return fmt.Errorf("sendoff: %w", context.Cause(current.ctx))
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if refusal := *current.refusal.Load(); refusal != "" {
		return fmt.Errorf("sendoff: %s", refusal)
	}
	return nil
}

const seqsMax = 10_000

// seqSet is a set of deliveries that empties itself when it is full.
type seqSet struct {
	mutex sync.Mutex
	seqs  map[int64]bool
}

func (s *seqSet) add(seq int64) (isNew bool) {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.seqs == nil || len(s.seqs) == seqsMax {
		s.seqs = map[int64]bool{}
	}
	isNew, s.seqs[seq] = !s.seqs[seq], true
	return isNew
}

// Sent is for tests. It lists the outbox's messages in send order. A running relay removes them.
func (c *Client[Tx]) Sent(ctx context.Context, tx Tx) ([]Message, error) {
	columns := "`key`, headers, due_at"
	if c.dialect == driver.Postgres {
		columns = "key, headers::text, (extract(epoch FROM due_at) * 1000000)::bigint::text"
	}
	rows, err := c.driver.Executor(tx).Query(ctx, "SELECT id, source, topic, body, "+columns+" FROM "+c.prefix+"outbox ORDER BY seq")
	var messages []Message
	for _, row := range rows {
		m := Message{ID: row[0], Source: row[1], Topic: row[2], Body: []byte(row[3]), Key: row[4]}
		_ = json.Unmarshal([]byte(row[5]), &m.Headers) // Plain SQL can send other values than strings. They stay empty.
		if dueAt, err := strconv.ParseInt(row[6], 10, 64); err == nil {
			m.DueAt = time.UnixMicro(dueAt)
		}
		if !strings.HasPrefix(m.Topic, "$sendoff.") {
			messages = append(messages, m)
		}
	}
	return messages, err
}

// ResetForTests deletes all messages, deliveries, outcomes, used ids, inbox rows and barriers. Stop the workers first.
func (c *Client[Tx]) ResetForTests(ctx context.Context, tx Tx) error {
	const common = `outbox message_key inbox inbox_claim inbox_quarantine outbox_fanned_out outbox_delivery outbox_outcome
		outbox_abort outbox_result outbox_activity barrier_result barrier_evidence barrier_member`
	own := [...]string{driver.Postgres: "barrier", driver.MySQL: "barrier_state barrier barrier_lock outbox_blocker", driver.SQLite: "barrier_group barrier"}
	for _, table := range slices.Concat(strings.Fields(common), strings.Fields(own[c.dialect])) {
		if _, err := c.driver.Executor(tx).Exec(ctx, "DELETE FROM "+c.prefix+table); err != nil {
			return err
		}
	}
	return nil
}

package sendoff

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

const (
	queuedLinesMax = 1024
	exitTime       = 15 * time.Second
)

// relay is one `sendoff worker` process.
type relay struct {
	// ctx ends with the process, and so do its deliveries. The cause says why.
	ctx       context.Context
	ready     chan struct{}
	isHealthy atomic.Bool
	refusal   atomic.Pointer[string] // The error of the latest line `drained`.
	drained   atomic.Int64           // Counts the lines `drained`,
	progress  chan struct{}          // and tells of each.
	drains    int64                  // Counts the lines `drain`.
	process   *os.Process
	silence   silence
	lines     chan outgoing
	hintedAt  atomic.Int64
	aborts    sync.Map // The []*claimed of each unanswered delivery, by its id.
	turns     sync.Map // The chan struct{} of each delivery that waits for its write turn, by its id.
}

// launch starts a relay. The function receive gets the lines that do not concern the process itself.
func launch(ctx context.Context, p program, start outgoing, logger *slog.Logger, receive func(*relay, incoming)) (_ *relay, err error) {
	command := p.command(context.Background(), "worker")
	command.Stderr = os.Stderr
	if command.SysProcAttr, err = ownSession(); err != nil {
		return nil, err
	}
	input, err := command.StdinPipe()
	if err != nil {
		return nil, err
	}
	output, err := command.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := command.Start(); err != nil {
		return nil, explainMissing(err)
	}
	ctx, end := context.WithCancelCause(ctx)
	r := &relay{ctx: ctx, ready: make(chan struct{}), progress: make(chan struct{}, 1),
		process: command.Process, lines: make(chan outgoing, queuedLinesMax)}
	r.send(start)
	go r.write(input)
	go r.silence.watch(ctx, func() {
		_ = r.process.Kill() // This comes first, because the logger may block.
		logger.ErrorContext(ctx, "sendoff: the relay has stopped responding; replacing it", "event", "relay_frozen")
	})
	go func() {
		reported := r.read(output, receive)
		end(fmt.Errorf("the relay ended: %w", cmp.Or(reported, command.Wait(), errors.New("it was stopped"))))
	}()
	return r, nil
}

// read returns the relay's own error, if it wrote one. It drops the incomplete last line of a killed relay.
func (r *relay) read(output io.Reader, receive func(*relay, incoming)) (reported error) {
	reader := bufio.NewReaderSize(output, 64<<10)
	for {
		r.silence.begin()
		text, err := reader.ReadBytes('\n')
		r.silence.end()
		if err != nil {
			return reported
		}
		var line incoming
		// A line of an unknown type may use a known field otherwise.
		if err := json.Unmarshal(text, &line); err != nil && (line.Type == "" || line.Type == "deliver") {
			_ = r.process.Kill()
			return errors.New("it wrote a line that is not part of the worker protocol")
		}
		switch line.Type {
		case "ready":
			r.isHealthy.Store(true)
			close(r.ready)
		case "health":
			r.isHealthy.Store(line.Ready)
		case "heartbeat":
			r.silence.maxMs.Store(line.SilenceMaxMs)
		case "error":
			reported = errors.New(line.Error)
		case "drained":
			r.refusal.Store(&line.Error)
			r.drained.Add(1)
			offer(r.progress, struct{}{})
		default:
			receive(r, line)
		}
	}
}

// write lets the waiting lines share a write. It ignores a broken pipe, because read reports the exit.
func (r *relay) write(input io.WriteCloser) {
	buffer := bufio.NewWriter(input)
	encoder := json.NewEncoder(buffer)
	for {
		select {
		case line := <-r.lines:
			if line.isEnd {
				_ = buffer.Flush()
				_ = input.Close()
			} else if _ = encoder.Encode(line); len(r.lines) == 0 {
				_ = buffer.Flush()
			}
		case <-r.ctx.Done():
			return
		}
	}
}

func (r *relay) send(line outgoing) {
	select {
	case r.lines <- line:
	case <-r.ctx.Done():
	}
}

// signalAbort signals all messages of an unanswered delivery, or the one that the line names.
func (r *relay) signalAbort(line incoming) {
	stored, _ := r.aborts.Load(line.ID)
	messages, _ := stored.([]*claimed)

	for _, message := range messages {
		if line.Type == "abort" || message.Seq == line.Seq {
			message.abort()
		}
	}
}

// hint has the relay look for a message that is about to commit. It never holds up a sender.
func (r *relay) hint() {
	if now := time.Now().UnixMilli(); r.hintedAt.Swap(now) != now {
		offer(r.lines, outgoing{Type: "sent"})
	}
}

// stop waits for the running deliveries until ctx ends, and then has the relay release them.
func (r *relay) stop(ctx context.Context) error {
	// A frozen relay reads nothing, so these can block. An input that ends before `stop` would count as a crash.
	go func() {
		r.send(outgoing{Type: "stop"})
		select {
		case <-ctx.Done():
			r.send(outgoing{isEnd: true})
		case <-r.ctx.Done():
		}
	}()
	select {
	case <-r.ctx.Done():
		return nil
	case <-ctx.Done():
	}
	defer time.AfterFunc(exitTime, func() { _ = r.process.Kill() }).Stop()
	<-r.ctx.Done()
	return ctx.Err()
}

// offer sends unless the channel is full or nil.
func offer[T any](channel chan T, value T) {
	select {
	case channel <- value:
	default:
	}
}

// inWriteTurn waits until the relay lets the delivery write. On SQLite, the relay spaces out all workers' transactions,
// so that the application can write too.
func (r *relay) inWriteTurn(ctx context.Context, id int64, write func() error) error {
	granted := make(chan struct{}, 1)
	r.turns.Store(id, granted)
	defer r.turns.Delete(id)

	r.send(outgoing{Type: "turn", ID: &id})
	defer r.send(outgoing{Type: "turn_ended", ID: &id})

	select {
	case <-granted:
		return write()
	case <-ctx.Done():
		return ctx.Err()
	}
}

package sendoff

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync/atomic"
	"time"
)

const (
	queuedLinesMax = 1024
	exitTime       = 15 * time.Second
)

// incoming is a line from the relay. See docs/reference/worker-protocol.md.
type incoming struct {
	Type, Error          string
	ID                   int64
	Subscriber, Consumer string
	Messages             []*claimed
}

// outgoing is a line to the relay.
type outgoing struct {
	Type        string         `json:"type"`
	Protocol    int            `json:"protocol,omitempty"`
	Concurrency int            `json:"concurrency,omitempty"`
	Subscribers []registration `json:"subscribers,omitzero"`
	ID          *int64         `json:"id,omitempty"`
	Outcome     string         `json:"outcome,omitempty"`
	AfterMs     int64          `json:"after_ms,omitempty"`
	Error       string         `json:"error,omitempty"`
	Detail      string         `json:"detail,omitempty"`
	Stack       string         `json:"stack,omitempty"`
}

// program is how to start a relay.
type program struct {
	binary string
	env    []string
	start  outgoing
}

// relay is one `sendoff worker` process.
type relay struct {
	// ctx ends with the process, and so do its deliveries. The cause says why.
	ctx      context.Context
	ready    chan struct{}
	drained  atomic.Int64  // Counts the lines `drained`,
	progress chan struct{} // and tells of each.
	drains   int64         // Counts the lines `drain`.
	process  *os.Process
	input    io.Closer
	lines    chan outgoing
	hintedAt atomic.Int64
}

func launch(ctx context.Context, p program, deliver func(*relay, incoming)) (_ *relay, err error) {
	command := exec.Command(p.binary, "worker")
	command.Env, command.Stderr = p.env, os.Stderr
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
	if err := command.Start(); errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("put the sendoff binary on the PATH, or name it in SENDOFF_BINARY or the option Binary: %w", err)
	} else if err != nil {
		return nil, err
	}
	ctx, end := context.WithCancelCause(ctx)
	r := &relay{ctx: ctx, ready: make(chan struct{}), progress: make(chan struct{}, 1),
		process: command.Process, input: input, lines: make(chan outgoing, queuedLinesMax)}
	r.send(p.start)
	go r.write(input)
	go func() {
		reported := r.read(output, deliver)
		end(fmt.Errorf("the relay ended: %w", cmp.Or(reported, command.Wait(), errors.New("it was stopped"))))
	}()
	return r, nil
}

// read returns the relay's own error, if it wrote one. It drops the incomplete last line of a killed relay.
func (r *relay) read(output io.Reader, deliver func(*relay, incoming)) (reported error) {
	reader := bufio.NewReaderSize(output, 64<<10)
	for {
		text, err := reader.ReadBytes('\n')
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
		case "deliver":
			deliver(r, line)
		case "ready":
			close(r.ready)
		case "error":
			reported = errors.New(line.Error)
		case "drained":
			r.drained.Add(1)
			offer(r.progress, struct{}{})
		}
	}
}

// write lets the waiting lines share a write. It ignores a broken pipe, because read reports the exit.
func (r *relay) write(input io.Writer) {
	buffer := bufio.NewWriter(input)
	encoder := json.NewEncoder(buffer)
	for {
		select {
		case line := <-r.lines:
			if _ = encoder.Encode(line); len(r.lines) == 0 {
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

// hint has the relay look for a message that is about to commit. It never holds up a sender.
func (r *relay) hint() {
	if now := time.Now().UnixMilli(); r.hintedAt.Swap(now) != now {
		offer(r.lines, outgoing{Type: "sent"})
	}
}

// stop waits for the running deliveries until ctx ends, and then has the relay release them.
func (r *relay) stop(ctx context.Context) error {
	go r.send(outgoing{Type: "stop"}) // A frozen relay reads nothing.
	select {
	case <-r.ctx.Done():
		return nil
	case <-ctx.Done():
	}
	_ = r.input.Close()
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

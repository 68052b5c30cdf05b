package tests

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"sendoff"
)

// The short lease allows a silence of 12 seconds.
const pastTheSilenceLimit = 15 * time.Second

// trackedRelay returns a binary with a short lease, and a function that reads the id of its latest process.
func trackedRelay(t *testing.T) (path string, pid func() int) {
	path = script(t, `echo $$ >"$0.pid"; `+shortLease+` exec "$SENDOFF_TEST_BINARY" "$@"`)
	return path, func() int { return must(strconv.Atoi(strings.TrimSpace(read(path + ".pid")))) }
}

func TestAFrozenRelayIsReplacedAndBlocksNeitherASendNorAStop(t *testing.T) {
	onlyInFull(t)
	a := onPgx(t)
	wrapper, pid := trackedRelay(t)
	worker := a.worker(sendoff.WorkerConfig{Binary: wrapper, GracePeriod: patience})

	var hasFrozen atomic.Bool
	sendoff.Subscribe(worker, subscriber(sendoff.Subscriber{}), func(_ context.Context, tx pgx.Tx, _ *sendoff.Delivery, name string) error {
		if hasFrozen.Swap(true) {
			return a.write(tx, name)
		}
		must(0, syscall.Kill(pid(), syscall.SIGSTOP))
		return errors.New(strings.Repeat("this error fills the pipe ", 10_000))
	})
	a.start(worker)
	frozen := pid()

	a.send("first")
	equal(t, eventually(func() bool { return strings.Contains(a.logged(), "a handler failed") }), true)
	a.send("second")
	is(t, syscall.Kill(frozen, 0), nil)

	a.settle()
	equal(t, a.effects(), []string{"first", "second"})
	equal(t, strings.Count(a.logged(), "event=relay_frozen"), 1)
	equal(t, eventually(worker.Ready), true)
	is(t, syscall.Kill(frozen, 0), syscall.ESRCH)

	is(t, syscall.Kill(pid(), syscall.SIGSTOP), nil)
	is(t, worker.Stop(a.ctx), nil)
}

func TestNeitherIdlenessNorASlowLoggerEndsAHealthyRelay(t *testing.T) {
	onlyInFull(t)
	a := onPgx(t)
	wrapper, pid := trackedRelay(t)
	worker := a.recorder(sendoff.WorkerConfig{Binary: wrapper})
	a.start(worker)
	first := pid()
	time.Sleep(pastTheSilenceLimit)

	// The relay logs this message, and the logger waits for the mutex.
	a.mutex.Lock()
	a.column("SELECT sendoff.send(topic => 'unwanted', body => ''::bytea)")
	time.Sleep(pastTheSilenceLimit)
	a.mutex.Unlock()

	is(t, a.drain(worker), nil)
	contains(t, a.logged(), "unwanted")
	equal(t, pid(), first)
}

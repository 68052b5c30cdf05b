package sendoff

import (
	"context"
	"sync/atomic"
	"time"
)

const silenceCheckInterval = time.Second

// silence measures how long the client has waited for the relay's next line.
// It counts checks instead of reading a clock, so that a pause of the application is not held against the relay.
type silence struct {
	maxMs     atomic.Int64 // Zero until the first heartbeat tells the limit.
	countedMs atomic.Int64
	isWaiting atomic.Bool // False while the reader is busy with a line, as in the application's logger.
}

func (s *silence) begin() {
	s.countedMs.Store(0)
	s.isWaiting.Store(true)
}

func (s *silence) end() { s.isWaiting.Store(false) }

// watch calls onFrozen once a silence has lasted too long, unless ctx ends first.
func (s *silence) watch(ctx context.Context, onFrozen func()) {
	for {
		select {
		case <-time.After(silenceCheckInterval):
		case <-ctx.Done():
			return
		}

		maxMs := s.maxMs.Load()
		if maxMs > 0 && s.isWaiting.Load() && s.countedMs.Add(silenceCheckInterval.Milliseconds()) > maxMs {
			onFrozen()
			return
		}
	}
}

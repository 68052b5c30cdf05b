package sendoff

import "time"

// Limit limits handlers across all replicas, and across all subscribers that have a limit of its Name.
// Give Rate, Running or both. The relay checks it when the worker starts.
//
// Waiting for a limit uses no attempt. The handler of OnGiveUp is not limited, and Drain ignores limits.
type Limit struct {
	// Name is 1 to 64 ASCII letters, digits, - and _.
	Name string
	// Rate is how many handlers may start in each period. Starts are evenly spaced over it, and every attempt is a start.
	Rate int
	// Per is the period of Rate, up to a day. The default is a second.
	Per time.Duration
	// Running is how many handlers may run at once.
	Running int
}

// Limit sets a limit that all replicas share, as do all subscribers that name it. Call it before the worker starts.
func (s *Subscription[Tx]) Limit(limit Limit) *Subscription[Tx] {
	s.warnIfRunning("Limit")
	s.limit = limit.fields()
	return s
}

// GroupBy lets the values of this header take turns. Messages without it form one group. A schedule cannot have it.
// Call it before the worker starts.
func (s *Subscription[Tx]) GroupBy(header string) *Subscription[Tx] {
	s.warnIfRunning("GroupBy")
	s.groupBy = &header
	return s
}

// GroupLimit sets a limit that applies to each value of the header of GroupBy. Call it before the worker starts.
func (s *Subscription[Tx]) GroupLimit(limit Limit) *Subscription[Tx] {
	s.warnIfRunning("GroupLimit")
	s.groupLimit = limit.fields()
	return s
}

// limitFields is a Limit in the line `start`.
type limitFields struct {
	Name    string `json:"name"`
	Rate    int    `json:"rate,omitempty"`
	Per     *int64 `json:"per_ms,omitempty"`
	Running int    `json:"running,omitempty"`
}

func (l Limit) fields() *limitFields {
	fields := &limitFields{Name: l.Name, Rate: l.Rate, Running: l.Running}

	// A period below a millisecond must reach the relay too, which refuses it.
	if l.Per != 0 {
		fields.Per = new(l.Per.Milliseconds())
	}
	return fields
}

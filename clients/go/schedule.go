package sendoff

import (
	"context"
	"time"
)

// Timing says when a schedule ticks. Give Cron or Every. The relay checks it when the worker starts.
type Timing struct {
	// Cron is an expression such as "0 3 * * MON-FRI".
	Cron string
	// Zone is the time zone of Cron, such as "Europe/Oslo". The default is UTC.
	Zone string
	// Every is an interval of at least a second.
	Every time.Duration
}

// Tick is one run of a schedule. In OnGiveUp and Around, read it with Delivery.Decode.
type Tick struct {
	// At is when the tick was due.
	At time.Time `json:"at"`
	// Since is the previous tick's At.
	Since time.Time `json:"since,omitzero"`
}

// Schedule calls handler in a transaction for each tick, on one of the workers that have the schedule.
// Its writes through tx are applied once. The subscriber has no Topics.
func Schedule[Tx any](w *Worker[Tx], s Subscriber, when Timing, handler func(ctx context.Context, tx Tx, d *Delivery, tick Tick) error) *Subscription[Tx] {
	added := Subscribe(w, s, handler)
	added.schedule = when.fields()
	return added
}

// ScheduleWithoutTx is Schedule for a handler that holds no connection. Each tick is delivered at least once.
func ScheduleWithoutTx[Tx any](w *Worker[Tx], s Subscriber, when Timing, handler func(ctx context.Context, d *Delivery, tick Tick) error) *Subscription[Tx] {
	added := SubscribeWithoutTx(w, s, handler)
	added.schedule = when.fields()
	return added
}

// scheduleFields is a Timing in the line `start`.
type scheduleFields struct {
	Cron  string `json:"cron,omitempty"`
	Zone  string `json:"zone,omitempty"`
	Every int64  `json:"every_ms,omitempty"`
}

func (t Timing) fields() *scheduleFields {
	return &scheduleFields{t.Cron, t.Zone, t.Every.Milliseconds()}
}

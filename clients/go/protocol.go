package sendoff

import "encoding/json"

const protocolVersion = 6

// incoming is a line from the relay. See docs/contributing/worker-protocol.md.
type incoming struct {
	Type, Error          string
	ID, Seq              int64
	Subscriber, Consumer string
	Messages             []*claimed
	Exclusive            bool
	TakesTurns           bool `json:"takes_turns"`
	SQL                  string
	Ready                bool
	SilenceMaxMs         int64 `json:"silence_max_ms"`
	Level, Message       string
	Fields               map[string]json.RawMessage
}

// outgoing is a line to the relay.
type outgoing struct {
	Type        string          `json:"type"`
	Protocol    int             `json:"protocol,omitempty"`
	Concurrency int             `json:"concurrency,omitempty"`
	Subscribers []registration  `json:"subscribers,omitzero"`
	Pool        poolDescription `json:"pool,omitzero"`
	Log         bool            `json:"log,omitempty"`
	Heartbeat   bool            `json:"heartbeat,omitempty"`
	Value       *string         `json:"value,omitempty"`
	URL         string          `json:"url,omitempty"`
	ID          *int64          `json:"id,omitempty"`
	Outcome     string          `json:"outcome,omitempty"`
	Result      string          `json:"result,omitempty"`
	Undecodable bool            `json:"undecodable,omitempty"`
	AfterMs     int64           `json:"after_ms,omitempty"`
	Error       string          `json:"error,omitempty"`
	Detail      string          `json:"detail,omitempty"`
	Stack       string          `json:"stack,omitempty"`
	Tick        *namedTick      `json:"tick,omitempty"`

	isEnd bool // Marks the end of the relay's input, and is not written.
}

// poolDescription lets the relay check that it has the pool's outbox.
type poolDescription struct {
	Dialect   string `json:"dialect"`
	Schema    string `json:"schema,omitempty"`
	MustMatch bool   `json:"must_match,omitempty"`
}

// namedTick is the tick that a line `drain` asks for.
type namedTick struct {
	Name string `json:"name"`
	Tick
}

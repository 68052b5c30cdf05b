package sendoff

// The values of Status.State.
const (
	StateOpen      = "open"
	StateClosing   = "closing"
	StateComplete  = "complete"
	StateDeadline  = "deadline"
	StateCancelled = "cancelled"
	StateExpired   = "expired"
)

// The values of Status.Reason.
const (
	ReasonAll          = "all"
	ReasonPolicy       = "policy"
	ReasonUnmet        = "unmet"
	ReasonFirstFailure = "first_failure"
	ReasonDeadline     = "deadline"
	ReasonCancelled    = "cancelled"
)

// The values of Result.Status.
const (
	MemberOK      = "ok"
	MemberFailed  = "failed"
	MemberPending = "pending"
	MemberMissing = "missing"
)

// The usual values of GiveUp.Reason.
const (
	GiveUpAttempts  = "attempts"
	GiveUpPermanent = "permanent"
	GiveUpOperator  = "operator"
)

// The values of MessageStatus.State and DeliveryStatus.State.
const (
	MessageQuarantined = "quarantined"
	MessageRetrying    = "retrying"
	MessageRunning     = "running"
	MessageWaiting     = "waiting"
	MessageDelayed     = "delayed"
	MessageDiscarded   = "discarded"
	MessageSkipped     = "skipped"
	MessageSuperseded  = "superseded"
	MessageHandled     = "handled"
	MessageUnknown     = "unknown"
)

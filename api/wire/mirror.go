package wire

import (
	"time"

	"bsmtpd/mail"
)

// Values of Mirror.State.
const (
	MirrorOff   = "off"
	MirrorOn    = "on"
	MirrorNoKey = "no-key"
)

// Mirror is the status of a domain's mirror, which stores encrypted copies of its mail for redelivery.
type Mirror struct {
	Domain  mail.Domain `json:"domain"`
	Account mail.Login  `json:"account"`
	State   string      `json:"state" enum:"off,on,no-key" doc:"no-key: no reachable node has the key part that is excluded from backups, so copies cannot be created or decrypted"`

	KeepHours  int64     `json:"keep_hours,omitempty" doc:"retention period for new mail, in hours"`
	PriceCents int64     `json:"price_cents,omitempty" doc:"monthly price for that retention period"`
	Since      time.Time `json:"since,omitzero" doc:"when the mirror password was set"`

	Copies     int64     `json:"copies"`
	Bytes      int64     `json:"bytes"`
	Oldest     time.Time `json:"oldest,omitzero"`
	Missed     int64     `json:"missed,omitempty" doc:"messages accepted without being mirrored since the password was set"`
	LastMissed time.Time `json:"last_missed,omitzero"`

	LockedUntil time.Time         `json:"locked_until,omitzero" doc:"end of the lockout after too many incorrect passwords"`
	Sending     *MirrorRedelivery `json:"sending,omitempty" doc:"the most recent redelivery"`
	Unconfirmed []string          `json:"unconfirmed,omitempty" doc:"nodes that have not yet confirmed the destruction of an old key"`
	Offer       *MirrorOffer      `json:"offer,omitempty" doc:"available options; omitted from lists"`
}

// MirrorOffer lists the options available for a mirror.
type MirrorOffer struct {
	Choices  []MirrorChoice `json:"choices" doc:"suggested retention periods; any whole number of hours up to the last is allowed"`
	Currency string         `json:"currency,omitempty"`
	Room     int64          `json:"room" doc:"storage limit per domain, in bytes"`
	Password string         `json:"password" doc:"a suggested password, generated for this response and not stored"`
}

// MirrorChoice is a retention period and its monthly price.
type MirrorChoice struct {
	KeepHours  int64 `json:"keep_hours"`
	PriceCents int64 `json:"price_cents"`
}

// SetMirror is a request to enable a mirror or to change its retention period or password.
type SetMirror struct {
	Keep     string `json:"keep,omitempty" doc:"retention period for new mail in whole hours, such as 2h or 3d; unchanged if empty, and 2h for a new mirror"`
	Password string `json:"password,omitempty" doc:"at least 12 characters; unchanged if empty. Changing the password destroys all copies"`
	Destroy  bool   `json:"destroy,omitempty" doc:"confirm destroying the copies; required to change the password of a mirror that has copies"`
}

// SendMirror is a request to redeliver the mirrored mail of a time range, or one message.
type SendMirror struct {
	Password string    `json:"password,omitempty"`
	Since    time.Time `json:"since,omitzero" doc:"start of the range, by time of delivery to the customer's server; defaults to the oldest copy"`
	Until    time.Time `json:"until,omitzero" doc:"end of the range; defaults to now"`
	ID       string    `json:"id,omitempty" doc:"instead of a range: the ID of one message in the history, which is delivered again to its recipients in this domain"`
	Again    bool      `json:"again,omitempty" doc:"include messages that are still queued, were already redelivered or were removed"`
	DryRun   bool      `json:"dry_run,omitempty" doc:"only count the messages; no password is required"`
}

// MirrorCount is the number of copies that a redelivery sends, and the number that it skips for each reason.
type MirrorCount struct {
	Send       int64 `json:"send"`
	Waiting    int64 `json:"waiting" doc:"copies skipped because the original is still on this server"`
	SentBefore int64 `json:"sent_before"`
	Removed    int64 `json:"removed" doc:"copies skipped because the original was removed from the queue"`
}

// MirrorRedelivery is the progress of a redelivery from a mirror.
type MirrorRedelivery struct {
	State string    `json:"state" enum:"running,finished,stalled,interrupted" doc:"stalled: the account is full and its queue is not draining. Repeat the request to resume a stalled or interrupted redelivery"`
	Began time.Time `json:"began"`
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until"`

	Total      int64 `json:"total"`
	Done       int64 `json:"done" doc:"copies queued or already delivered"`
	TooLarge   int64 `json:"too_large,omitempty" doc:"copies skipped because they do not fit in the account's quota"`
	Unreadable int64 `json:"unreadable,omitempty" doc:"copies skipped because they have expired or are corrupt"`
}

// Values of MirrorRedelivery.State.
const (
	RedeliveryRunning  = "running"
	RedeliveryFinished = "finished"
	RedeliveryStalled  = "stalled"
)

// MirrorUsage is the usage and price of a domain's mirror for one month.
type MirrorUsage struct {
	Copies     int64 `json:"copies"`
	Bytes      int64 `json:"bytes"`
	KeepHours  int64 `json:"keep_hours" doc:"longest retention period of any copy, in hours"`
	PriceCents int64 `json:"price_cents" doc:"price for that retention period, included in the account's price"`
}

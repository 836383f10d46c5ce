package wire

import (
	"time"

	"bsmtpd/mail"
)

// The states of a Mirror.
const (
	MirrorOff   = "off"
	MirrorOn    = "on"
	MirrorNoKey = "no-key"
)

// Mirror tells of the encrypted copies of a domain's mail.
type Mirror struct {
	Domain  mail.Domain `json:"domain"`
	Account mail.Login  `json:"account"`
	State   string      `json:"state" enum:"off,on,no-key" doc:"no-key: no node that answers has the part of the key that is in no backup, so no copies are made or opened"`

	KeepHours  int64     `json:"keep_hours,omitempty" doc:"for how long new mail is kept"`
	PriceCents int64     `json:"price_cents,omitempty" doc:"of a month of that"`
	Since      time.Time `json:"since,omitzero" doc:"when its password was set"`

	Copies     int64     `json:"copies"`
	Bytes      int64     `json:"bytes"`
	Oldest     time.Time `json:"oldest,omitzero"`
	Missed     int64     `json:"missed,omitempty" doc:"messages that were taken without a copy since the password was set"`
	LastMissed time.Time `json:"last_missed,omitzero"`

	LockedUntil time.Time      `json:"locked_until,omitzero" doc:"no password is tried before, for too many were wrong"`
	Sending     *MirrorSending `json:"sending,omitempty" doc:"the last time that its mail was asked for"`
	Unconfirmed []string       `json:"unconfirmed,omitempty" doc:"nodes that have not said yet that they have destroyed an earlier key"`
	Offer       *MirrorOffer   `json:"offer,omitempty" doc:"not in lists"`
}

// MirrorOffer is what a customer can choose.
type MirrorOffer struct {
	Choices  []MirrorChoice `json:"choices" doc:"usual times; other whole hours up to the last are possible, too"`
	Currency string         `json:"currency,omitempty"`
	Room     int64          `json:"room" doc:"bytes for all copies of a domain"`
	Password string         `json:"password" doc:"a proposal, made up for this answer and kept nowhere"`
}

// MirrorChoice is a time, and what a month of it costs.
type MirrorChoice struct {
	KeepHours  int64 `json:"keep_hours"`
	PriceCents int64 `json:"price_cents"`
}

// SetMirror switches a mirror on, or changes it.
type SetMirror struct {
	Keep     string `json:"keep,omitempty" doc:"for how long new mail is kept: whole hours, as 2h or 3d; empty: as it is, and 2h at first"`
	Password string `json:"password,omitempty" doc:"12 letters or more; empty: as it is. A new one destroys all copies"`
	Destroy  bool   `json:"destroy,omitempty" doc:"that is meant; without it, a mirror with copies gets no new password"`
}

// SendMirror asks for the mail of a period again.
type SendMirror struct {
	Password string    `json:"password,omitempty"`
	Since    time.Time `json:"since,omitzero" doc:"the period is that in which the customer's server got it; none: from the oldest copy on"`
	Until    time.Time `json:"until,omitzero" doc:"none: now"`
	Again    bool      `json:"again,omitempty" doc:"also what still waits, was sent again before, or was removed"`
	DryRun   bool      `json:"dry_run,omitempty" doc:"only count; that needs no password"`
}

// MirrorCount is how many copies are sent, and why others are not.
type MirrorCount struct {
	Send       int64 `json:"send"`
	Waiting    int64 `json:"waiting" doc:"the message itself is still here"`
	SentBefore int64 `json:"sent_before"`
	Removed    int64 `json:"removed" doc:"somebody took the message out of the queue"`
}

// MirrorSending is how far they are.
type MirrorSending struct {
	State string    `json:"state" enum:"running,finished,stalled,interrupted" doc:"stalled: the account had no room for more, and nothing left it. After that, or interrupted, ask again: it goes on where it was"`
	Began time.Time `json:"began"`
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until"`

	Total      int64 `json:"total"`
	Done       int64 `json:"done" doc:"are queued, or delivered since"`
	TooLarge   int64 `json:"too_large,omitempty" doc:"passed over, for the account has no room for them"`
	Unreadable int64 `json:"unreadable,omitempty" doc:"passed over, for their time was over meanwhile, or they are damaged"`
}

// The states of a MirrorSending.
const (
	SendingRuns     = "running"
	SendingFinished = "finished"
	SendingStalled  = "stalled"
)

// MirrorUsage is what the mirror of a domain has done in a month.
type MirrorUsage struct {
	Copies     int64 `json:"copies"`
	Bytes      int64 `json:"bytes"`
	KeepHours  int64 `json:"keep_hours" doc:"the longest time for which one of them was kept"`
	PriceCents int64 `json:"price_cents" doc:"of that; it is a part of the account's price"`
}

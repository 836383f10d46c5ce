package spool

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/rejection"
)

// This file holds what delivery records about refusals. Package delivery/session interprets it.

// BoundsVersion is the protocol version that introduced RetryHistory, Refusals, Concurrency, Recall and RouteState.FastRetryAt.
const BoundsVersion = 25

// FollowMXVersion is the protocol version from which outbound mail for a hosted domain can follow its MX records. Older
// builds would push such mail to the customer's server, and bounce it if that is offline for days.
const FollowMXVersion = 26

// RejectionVersion is the protocol version that introduced Deferral.Rejection, Refusals.Times and partial delivery problems.
const RejectionVersion = 26

// Deferral is what delivery knows about a recipient that stayed queued after an attempt.
type Deferral struct {
	At      mail.Time    `cbor:"1,keyasint,omitempty"`
	RetryAt mail.Time    `cbor:"2,keyasint,omitempty"` // its regular retry; a Message.RetryAt of 0 overrides it
	EarlyAt mail.Time    `cbor:"3,keyasint,omitempty"` // an extra retry before that; 0 if there is none
	Scope   FailureScope `cbor:"4,keyasint,omitempty"`

	Interruptions  int  `cbor:"5,keyasint,omitempty"` // consecutive attempts in which the connection was lost
	LateRejections int  `cbor:"6,keyasint,omitempty"` // consecutive rejections after DATA that may concern another recipient
	Kept           bool `cbor:"7,keyasint,omitempty"` // only in the logs and records of 1.2.0 and earlier
	Skipped        bool `cbor:"8,keyasint,omitempty"` // it is untried, and its LastReply has the code of an earlier message

	History RetryHistory `cbor:"9,keyasint,omitzero"`

	// SilentSince is the first of the consecutive attempts in which no MX host of a hosted domain answered. It needs
	// FollowMXVersion.
	SilentSince mail.Time `cbor:"10,keyasint,omitempty"`

	// Rejection holds the rejections by the route's server or a smarthost. Other failures leave it unchanged.
	Rejection rejection.Record `cbor:"11,keyasint,omitzero"`
}

// RetryHistory is what a recipient's failed attempts at a customer's server have cost. It needs BoundsVersion.
type RetryHistory struct {
	Stage      uint8 `cbor:"1,keyasint,omitempty"` // the replyclass.Stage of the last failure
	IsRejected bool  `cbor:"2,keyasint,omitempty"` // its reply was 5xx
	AtFallback bool  `cbor:"3,keyasint,omitempty"` // it occurred at the fallback route

	Transfers      int       `cbor:"4,keyasint,omitempty"` // how often the data was sent since TransfersSince
	TransfersSince mail.Time `cbor:"5,keyasint,omitempty"` // the first transfer, or a later login
	Backoffs       int       `cbor:"6,keyasint,omitempty"` // rejections and lost final replies, each of which doubles the delay

	// These occur only in the logs and records of 1.2.0.
	NeedsEvidence bool `cbor:"7,keyasint,omitempty"`
	FirstRound    int  `cbor:"8,keyasint,omitempty"`
}

// FailureScope is what a temporary failure probably applies to.
type FailureScope uint8

// The scopes. The values are stored and must not change.
const (
	ScopeNone       FailureScope = 0 // a rejection, a local fault or a possible delivery, which waits for the regular retry
	ScopeMessage    FailureScope = 1
	ScopeRecipient  FailureScope = 2
	ScopeRoute      FailureScope = 3
	ScopeConnection FailureScope = 4
)

// Refusals counts what the server of a customer's route has refused, across attempts. It needs BoundsVersion.
type Refusals struct {
	Streak    RefusalStreak   `cbor:"1,keyasint,omitzero"`
	Addresses AddressRefusals `cbor:"2,keyasint,omitzero"`

	// These occur only in the logs and records of 1.2.0.
	Rejected       int       `cbor:"3,keyasint,omitempty"`
	RejectedAtRcpt int       `cbor:"4,keyasint,omitempty"`
	RejectedSince  mail.Time `cbor:"5,keyasint,omitempty"`
	Rounds         int       `cbor:"6,keyasint,omitempty"`

	// DeniedSince is the only field that an outbound queue uses. It is when a node's resolver first denied the domain
	// while no other node answered, or 0 if a node has found the domain since.
	DeniedSince mail.Time `cbor:"7,keyasint,omitempty"`

	Times RejectionTimes `cbor:"8,keyasint,omitzero"`
}

// RejectionTimes is the route's part of a rejection.Case. It is stored from a rejection until the route has no mail.
type RejectionTimes struct {
	RejectedAt  mail.Time `cbor:"1,keyasint,omitempty"` // the last rejection that has left a copy queued
	AcceptedAt  mail.Time `cbor:"2,keyasint,omitempty"` // the last delivery, except to postmaster and abuse
	AcceptedBy  string    `cbor:"3,keyasint,omitempty"` // the IP address of its server
	RecoveredAt mail.Time `cbor:"4,keyasint,omitempty"` // the last delivery of a copy that had been rejected
	AskedAt     mail.Time `cbor:"5,keyasint,omitempty"` // when ETRN last offered every rejected address again
	ResumedAt   mail.Time `cbor:"6,keyasint,omitempty"` // the last rejection that followed days without one
}

// clearRejections keeps the rejections so far from bouncing q's mail, after a session that has not reported its attempts.
// Its server may have recovered, which only that report would have recorded.
func (txn *Txn) clearRejections(q *Queue) error {
	if q.Refusals.Times.RejectedAt != 0 {
		q.Refusals.Times.RecoveredAt = txn.Now
	}
	if !txn.Since(RejectionVersion) {
		return nil
	}
	s, err := txn.split(q)
	for i := range s.Routes {
		if times := &s.Routes[i].Refusals.Times; times.RejectedAt != 0 {
			times.RecoveredAt = txn.Now
			q.setSplit(s)
		}
	}
	return err
}

// RefusalStreak counts the refusals since a server last accepted mail.
type RefusalStreak struct {
	Since           mail.Time `cbor:"1,keyasint,omitempty"`
	Messages        int       `cbor:"2,keyasint,omitempty"` // different messages
	Deferrals       int       `cbor:"3,keyasint,omitempty"` // transactions that were deferred or cut off
	BeforeRcptSince mail.Time `cbor:"4,keyasint,omitempty"` // since when no transaction has reached RCPT
}

// AddressRetryInterval is the time between two scheduled retries of the addresses that a route has rejected.
const AddressRetryInterval = 2 * time.Hour

// AddressRefusals records when a server has repeated its rejection of an address, for which many servers ban a client.
type AddressRefusals struct {
	RetriedAt  mail.Time `cbor:"1,keyasint,omitempty"` // the last scheduled retry that was rejected
	Extra      int       `cbor:"2,keyasint,omitempty"` // rejections outside that schedule
	ExtraAt    mail.Time `cbor:"3,keyasint,omitempty"` // the last of them
	ProbedAt   mail.Time `cbor:"4,keyasint,omitempty"` // the last probe that was rejected
	ProbesFail bool      `cbor:"5,keyasint,omitempty"` // no recipient has been accepted since the attempt of that probe began
}

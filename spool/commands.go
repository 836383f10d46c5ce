package spool

import (
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Limits on the size of one command.
const (
	MaxResults = 500 // messages in one Settle
	MaxItems   = 500 // messages in one Act
)

// MaxClaimTTL caps the duration of a claim, regardless of what the command requests.
const MaxClaimTTL = 24 * time.Hour

// Claim is the command that locks a queue for a delivery session, or renews the session's lock.
type Claim struct {
	Queue   QueueName `cbor:"1,keyasint"`
	Node    string    `cbor:"2,keyasint"`
	Session uint64    `cbor:"3,keyasint"`           // 0 for a new session; ClaimResult returns its ID
	Until   mail.Time `cbor:"4,keyasint,omitempty"` // expiry by the proposer's clock; used only if TTL is 0
	Cause   Cause     `cbor:"5,keyasint"`

	// TTL is the duration of the claim. It counts from when the command is applied, because the proposing node's
	// clock may differ from cluster time.
	TTL time.Duration `cbor:"6,keyasint,omitempty"`

	RecordEnd bool `cbor:"7,keyasint,omitempty"` // record when the queue's hold ended, for ExpireWithGrace
}

// Denial is the reason why a claim was denied, or Granted.
type Denial uint8

// The possible responses to a claim.
const (
	Granted        Denial = iota
	AlreadyClaimed        // another session holds the claim
	Empty                 // the queue has no messages
	Held                  // the queue is held, suspended, briefly reserved, or leased to a POP3 session
	NotPushed             // this kind of queue is never delivered by SMTP
)

// ClaimResult is the result of a Claim. A successful renewal is also reported as Granted.
type ClaimResult struct {
	Denial Denial `cbor:"1,keyasint,omitempty"`
	Cause  Cause  `cbor:"2,keyasint,omitempty"` // the most urgent known cause, which may differ from Claim.Cause

	// Session and Until describe a granted claim. A new session's ID is unique across all nodes and is never
	// reused.
	Session uint64    `cbor:"3,keyasint,omitempty"`
	Until   mail.Time `cbor:"4,keyasint,omitempty"`

	// The remaining fields are copied from the queue record, so that the session need not read it.
	Messages    int64     `cbor:"5,keyasint,omitempty"`
	LastLogin   mail.Time `cbor:"6,keyasint,omitempty"`
	PrevAttempt mail.Time `cbor:"7,keyasint,omitempty"` // when the previous attempt began

	// SchedulesRoutes means that the spool applies Attempt, Progress and Deferral, which need protocol version 24.
	SchedulesRoutes bool `cbor:"8,keyasint,omitempty"`
}

// Settle is the command that records delivery results. A session may send any number of them, in any order. A Sent
// result is accepted from any session, because the mail has been delivered. Other results are accepted only from
// the session that holds the claim.
type Settle struct {
	Queue       QueueName `cbor:"1,keyasint"`
	Session     uint64    `cbor:"2,keyasint"`
	Results     []Result  `cbor:"3,keyasint"`
	PrevAttempt mail.Time `cbor:"4,keyasint,omitempty"` // from ClaimResult; lets Txn.OnDisposition record why delivery was late
	Attempts    []Attempt `cbor:"5,keyasint,omitempty"` // attempts that have ended while the session continues on other routes
	Recalls     []Recall  `cbor:"6,keyasint,omitempty"` // those of the claim that the session confirms
}

// MinProtocol returns the lowest protocol version that supports all fields set in c.
func (c Settle) MinProtocol() int { return max(resultsVersion(c.Results), attemptsVersion(c.Attempts)) }

// resultsVersion returns the protocol version that the results need, or 0 if that of the previous release will do.
func resultsVersion(results []Result) int {
	for i := range results {
		if len(results[i].Unconfirmed) > 0 {
			return UnconfirmedVersion
		}
		for _, r := range results[i].To {
			if r.Deferral.SilentSince != 0 {
				return FollowMXVersion
			}
			if r.Deferral.Rejection.First != 0 || r.Fault == fault.Generated {
				return RejectionVersion
			}
		}
	}
	return 0
}

// attemptsVersion is like resultsVersion for attempts.
func attemptsVersion(attempts []Attempt) (version int) {
	for i := range attempts {
		version = max(version, attempts[i].Progress.version())
	}
	return version
}

func (p *Progress) version() int {
	if p.Refusals != nil && p.Refusals.Times != (RejectionTimes{}) {
		return RejectionVersion
	}
	if p.Concurrency != nil && p.Concurrency.WentSilent {
		return SilenceVersion
	}
	return 0
}

// Attempt reports a delivery attempt on one route. The fields without a comment are as in Finish and RouteState.
type Attempt struct {
	Route         uint64    `cbor:"1,keyasint"`           // RouteState.ID
	Due           mail.Time `cbor:"2,keyasint,omitempty"` // RouteState.Next when the attempt began, which reveals a later trigger
	Cause         Cause     `cbor:"3,keyasint,omitempty"`
	Began         mail.Time `cbor:"4,keyasint,omitempty"`
	Outcome       Outcome   `cbor:"5,keyasint"`
	Reason        string    `cbor:"6,keyasint,omitempty"`
	Remote        string    `cbor:"7,keyasint,omitempty"`
	Banner        string    `cbor:"8,keyasint,omitempty"`
	LastSuccess   mail.Time `cbor:"9,keyasint,omitempty"`
	HasProblem    bool      `cbor:"10,keyasint,omitempty"`
	EarliestRetry mail.Time `cbor:"11,keyasint,omitempty"`
	Progress      Progress  `cbor:"12,keyasint,omitzero"`
	Unfinished    bool      `cbor:"13,keyasint,omitempty"` // it was stopped before it had tried the route's mail
	Empty         bool      `cbor:"14,keyasint,omitempty"` // no mail is left for the route
	HasSkipped    bool      `cbor:"15,keyasint,omitempty"`

	Fault fault.Info `cbor:"16,keyasint,omitzero"`
}

// Progress describes how far an attempt got at a customer's server.
type Progress struct {
	Delivered bool `cbor:"1,keyasint,omitempty"` // the server accepted some mail
	// Deferred means that the server is reachable, but defers a recipient or all mail, probably not for long.
	Deferred   bool      `cbor:"2,keyasint,omitempty"`
	EarlyRetry mail.Time `cbor:"3,keyasint,omitempty"` // an extra attempt, such as for Deferral.EarlyAt; 0 if there is none
	Refusals   *Refusals `cbor:"4,keyasint,omitempty"` // replaces RouteState.Refusals, unless it is nil
	// WasCutOff means that the last connection was lost, which counts against its message and not against the route.
	WasCutOff   bool         `cbor:"5,keyasint,omitempty"`
	Concurrency *Concurrency `cbor:"6,keyasint,omitempty"` // replaces RouteState.Concurrency, unless it is nil
	IsPaused    bool         `cbor:"7,keyasint,omitempty"` // it ended early because of too many deferrals in a row
}

// Result is a session's delivery result for one message.
type Result struct {
	ID      mail.ID           `cbor:"1,keyasint"`
	To      []RecipientResult `cbor:"2,keyasint"`
	RetryAt mail.Time         `cbor:"3,keyasint,omitempty"` // next attempt for the deferred recipients
	Remote  string            `cbor:"4,keyasint,omitempty"` // host name of the remote server, for DSNs
	IsExtra bool              `cbor:"5,keyasint,omitempty"` // the attempt came before the regular retry, so Message.Attempts omits it

	// Unconfirmed lists the recipients for which Remote may have received the message, because its final reply was
	// lost. It only adds to the history, and needs UnconfirmedVersion.
	Unconfirmed []mail.Address `cbor:"6,keyasint,omitempty"`
}

// DeliveryStatus is the outcome of a delivery attempt for one recipient.
type DeliveryStatus uint8

// The delivery statuses. The values are stored and must not change.
const (
	Sent     DeliveryStatus = 1
	Deferred DeliveryStatus = 2
	Failed   DeliveryStatus = 3
)

// RecipientResult is the delivery status and the remote server's reply for one recipient.
type RecipientResult struct {
	Address mail.Address   `cbor:"1,keyasint"`
	Status  DeliveryStatus `cbor:"2,keyasint"`
	Reply   mail.Reply     `cbor:"3,keyasint,omitempty"`

	// Relayed means that the receiving server does not support DSN, so a sender who requested a success
	// notification gets it now (RFC 3461 section 5.2.2, action "relayed").
	Relayed bool `cbor:"4,keyasint,omitempty"`

	// StartsGrace sets Recipient.UnknownSince. It occurs only in the logs of 1.2.0 and earlier.
	StartsGrace bool     `cbor:"5,keyasint,omitempty"`
	Deferral    Deferral `cbor:"6,keyasint,omitzero"` // for a deferred recipient

	Fault fault.Cause `cbor:"7,keyasint,omitempty"` // the cause of Reply, unless Status is Sent; needs FaultVersion
}

// SettleResult is the result of a Settle.
type SettleResult struct {
	Stale       bool `cbor:"1,keyasint,omitempty"` // the session no longer holds the claim and must stop
	Removed     int  `cbor:"2,keyasint,omitempty"` // messages that left the queue
	PendingDSNs int  `cbor:"3,keyasint,omitempty"` // recipients for which a DSN is now pending
	Damaged     int  `cbor:"4,keyasint,omitempty"` // results for undecodable message records, which were set aside
}

// Finish is the command that ends a delivery session and releases its claim.
type Finish struct {
	Queue   QueueName `cbor:"1,keyasint"`
	Session uint64    `cbor:"2,keyasint"`
	Outcome Outcome   `cbor:"3,keyasint"`
	Began   mail.Time `cbor:"4,keyasint"`
	Reason  string    `cbor:"5,keyasint,omitempty"`
	Remote  string    `cbor:"6,keyasint,omitempty"` // address:port
	Banner  string    `cbor:"7,keyasint,omitempty"`
	Sent    int       `cbor:"8,keyasint,omitempty"` // number of recipients delivered in the session

	// EarliestRetry is when the first message that the session left in the queue is due, or 0. It need not cover
	// the mail that waits for RouteState.RetryAt.
	EarliestRetry mail.Time `cbor:"9,keyasint,omitempty"`
	// Cause is what started the session. It becomes Queue.LastCause.
	Cause Cause `cbor:"10,keyasint,omitempty"`
	// LastSeenID is the highest message ID that the session read, whether it tried or skipped the message. Mail
	// with a higher ID arrived too late for the session and is due immediately.
	LastSeenID mail.ID `cbor:"11,keyasint,omitempty"`
	// Damaged means that the session found undecodable records in the queue. Apply sets them aside.
	Damaged bool `cbor:"12,keyasint,omitempty"`
	// Results are the session's final results, recorded as by a preceding Settle. A short session thus needs one
	// command instead of two.
	Results     []Result  `cbor:"13,keyasint,omitempty"`
	PrevAttempt mail.Time `cbor:"14,keyasint,omitempty"` // as in Settle

	// A split queue has Attempts, which the fields above only summarize, or Routes in protocol version 23. LastSeenID
	// then disregards the routes that are failing.
	Routes   []RouteState `cbor:"15,keyasint,omitempty"`
	Attempts []Attempt    `cbor:"16,keyasint,omitempty"`
	Progress Progress     `cbor:"17,keyasint,omitzero"`
	IsSplit  bool         `cbor:"18,keyasint,omitempty"` // the queue is still split, even if no route had an attempt

	Fault fault.Info `cbor:"19,keyasint,omitzero"` // describes Reason; needs FaultVersion
}

// MinProtocol returns the lowest protocol version that supports all fields set in c.
func (c Finish) MinProtocol() int {
	return max(resultsVersion(c.Results), attemptsVersion(c.Attempts), c.Progress.version())
}

// FinishResult is the result of a Finish. Next is the time of the queue's next attempt.
type FinishResult struct {
	Stale     bool      `cbor:"1,keyasint,omitempty"`
	Next      mail.Time `cbor:"2,keyasint,omitempty"`
	Remaining int64     `cbor:"3,keyasint,omitempty"` // messages left in the queue

	Settled SettleResult `cbor:"4,keyasint,omitempty"` // the result of settling Finish.Results
}

// Trigger is the command that makes a queue due for delivery immediately.
type Trigger struct {
	Queue QueueName `cbor:"1,keyasint"`
	Cause Cause     `cbor:"2,keyasint"`
	By    string    `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Trigger) Result() (_ TriggerResult) { return }

// TriggerResult is the result of a Trigger.
type TriggerResult struct {
	Messages int64  `cbor:"1,keyasint,omitempty"`
	Denial   Denial `cbor:"2,keyasint,omitempty"` // AlreadyClaimed means that the running session was signaled
}

// Sweep is the command that scans one batch of queues (guarantee B4). It makes every non-empty account queue due,
// and reschedules any queue that has mail but no scheduled attempt.
type Sweep struct {
	After QueueName `cbor:"1,keyasint,omitempty"` // continue after this queue; empty to start a sweep
	Limit int       `cbor:"2,keyasint"`

	// RepairOnly leaves scheduled attempts unchanged. The watchdog sets it between full sweeps.
	RepairOnly bool `cbor:"3,keyasint,omitempty"`
}

// Result implements command.WithResult.
func (Sweep) Result() (_ SweepResult) { return }

// SweepResult is the result of a Sweep.
type SweepResult struct {
	Last     QueueName `cbor:"1,keyasint,omitempty"` // the next batch's Sweep.After; empty at the end
	Due      int       `cbor:"2,keyasint,omitempty"`
	Repaired int       `cbor:"3,keyasint,omitempty"` // queues that were missing from the schedule; normally 0
	Damaged  int       `cbor:"4,keyasint,omitempty"` // queues whose undecodable record was rebuilt
}

// Expire is the command that bounces or deletes expired messages, and deletes expired staged bodies, trash entries
// and suspensions. It processes at most Limit records; if ExpireResult.More is set, the caller should repeat it
// immediately.
//
// Expired claims need no cleanup: they lock nothing, and the queue is already scheduled for the time of their
// expiry.
type Expire struct {
	Limit int `cbor:"1,keyasint"`

	// SkipHeld keeps outbound messages from expiring while they are on hold.
	SkipHeld bool `cbor:"2,keyasint,omitempty"`

	ReportBounces bool `cbor:"3,keyasint,omitempty"` // report expired outbound mail to Txn.OnDisposition

	SkipStoppedQueues bool `cbor:"-"` // set by ExpireWithGrace, to spare held and suspended queues
}

// ExpireResult counts the records that an Expire has processed.
type ExpireResult struct {
	Messages    int  `cbor:"1,keyasint,omitempty"` // expired messages that were bounced
	Quarantined int  `cbor:"8,keyasint,omitempty"` // quarantined messages that expired unreleased
	Bodies      int  `cbor:"3,keyasint,omitempty"` // staged bodies that were never used
	Trash       int  `cbor:"4,keyasint,omitempty"`
	Suspensions int  `cbor:"5,keyasint,omitempty"`
	Damaged     int  `cbor:"7,keyasint,omitempty"` // undecodable records that were set aside
	More        bool `cbor:"6,keyasint,omitempty"`
}

package port25

import (
	"cmp"
	"errors"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Stage is the progress or result of a relay test.
type Stage string

// The stages. The last three are results.
const (
	StageQueued       Stage = "wanted"
	StageRunning      Stage = "running"
	StageWaiting      Stage = "waiting" // the server accepted a message, which proves nothing until it arrives
	StageOpen         Stage = "open"
	StageClosed       Stage = "closed"
	StageInconclusive Stage = "unknown" // see InconclusiveReason
)

// Cause is the reason for a relay test.
type Cause string

// The causes.
const (
	CauseRequest   Cause = "request"
	CauseComplaint Cause = "complaint"
	CauseRoutine   Cause = "routine"
	CauseListing   Cause = "listing"
)

// InconclusiveReason explains why a relay test has no result.
type InconclusiveReason string

// The reasons for an inconclusive test.
const (
	Unreachable    InconclusiveReason = "unreached" // no SMTP session could be established
	AmbiguousReply InconclusiveReason = "unclear"   // the server neither accepted nor clearly rejected the recipient
	StillAccepts   InconclusiveReason = "takes"     // nothing arrived, but the server accepts the plain form or a previously relayed one
	NotOwned       InconclusiveReason = "not-his"   // the account no longer owns the address
	Aborted        InconclusiveReason = "broken"    // the test never started, was interrupted, or was never reported
)

// Relay test limits.
const (
	MaxTestDuration    = 10 * time.Minute // of the SMTP session
	MaxTranscriptLines = 100              // lines stored per test
	MaxLineBytes       = 300              // per transcript line
	MaxForms           = 15
	maxBlocklists      = 20
	maxTests           = 128       // tested addresses stored per account
	maxDailyRequests   = 10        // customer requests per address and day
	arrivalTimeout     = time.Hour // wait for an accepted message to arrive
)

// plainForm is the number of the address form user@domain. A correctly configured server never mistakes it for a
// local recipient.
const plainForm = 1

// RelayTest is an open relay test of a customer's server (guarantee A7). Only the arrival of a message with the
// test's token proves an open relay, because many servers reply 250 and reject the message later.
type RelayTest struct {
	Address    netip.Addr `cbor:"1,keyasint"`
	Stage      Stage      `cbor:"2,keyasint"`
	Since      mail.Time  `cbor:"3,keyasint"` // when Stage was entered
	Cause      Cause      `cbor:"4,keyasint"`
	By         string     `cbor:"5,keyasint,omitempty"`
	ClosesCase int        `cbor:"6,keyasint,omitempty"` // number of the case to close if the server passes

	Token         string             `cbor:"7,keyasint,omitempty"`
	InSession     bool               `cbor:"8,keyasint,omitempty"`  // the SMTP session has started and is not yet reported
	AcceptedForms []int              `cbor:"9,keyasint,omitempty"`  // address forms, numbered from 1, that the server accepted
	RelayedForm   int                `cbor:"10,keyasint,omitempty"` // the form whose message arrived; 0 if none has
	Inconclusive  InconclusiveReason `cbor:"11,keyasint,omitempty"`
	Blocklists    []string           `cbor:"12,keyasint,omitempty"` // DNSBLs that listed the address

	Requests      int       `cbor:"13,keyasint,omitempty"` // customer requests in the day starting at RequestsSince
	RequestsSince mail.Time `cbor:"14,keyasint,omitempty"`
}

// TranscriptLine is one line of a relay test's SMTP transcript.
type TranscriptLine struct {
	Text         string `cbor:"1,keyasint"`
	FromClient   bool   `cbor:"2,keyasint,omitempty"`
	ReplyToForm  int    `cbor:"3,keyasint,omitempty"` // for a reply to RCPT, the number of the address form
	ShouldReject bool   `cbor:"4,keyasint,omitempty"` // the server should have rejected the recipient here
}

// IsActive reports whether the test is queued, running or waiting for a message.
func (t *RelayTest) IsActive() bool {
	return t.Stage == StageQueued || t.Stage == StageWaiting || t.InSession
}

// deadline returns the time at which an active test times out.
func (t *RelayTest) deadline() mail.Time {
	switch t.Stage {
	case StageQueued:
		return t.Since.Add(day)
	case StageWaiting:
		return t.Since.Add(arrivalTimeout)
	}
	return t.Since.Add(MaxTestDuration + time.Minute)
}

// countRequest counts a customer's request toward the daily limit.
func (t *RelayTest) countRequest(now mail.Time) {
	if now.Sub(t.RequestsSince) >= day {
		t.Requests, t.RequestsSince = 0, now
	}
	t.Requests++
}

// revokeToken deletes the token's index entry, so that messages with the token are ignored.
func (t *RelayTest) revokeToken(tx kv.Tx) error {
	if t.Token == "" {
		return nil
	}
	return tx.Delete(key(tokenPrefix, t.Token))
}

// LatestTest returns the latest test of an address, or nil if there is none.
func (rec *Record) LatestTest(a netip.Addr) *RelayTest {
	return find(rec.Tests, func(t *RelayTest) bool { return t.Address == a })
}

// LastRelayedForm returns the address form that the server at a most recently relayed in its open case, or 0 if
// there is none.
func (rec *Record) LastRelayedForm(a netip.Addr) int {
	if c := rec.openCaseFor(a); c != nil && len(c.RelayedForms) > 0 {
		return c.RelayedForms[len(c.RelayedForms)-1]
	}
	return 0
}

// queueTest replaces the latest test of an address with a new, queued one. It revokes the old token, because old
// test messages may have waited in the server's queue while the server was being fixed.
func (e *editor) queueTest(a netip.Addr, cause Cause, by string) (*RelayTest, error) {
	t := e.LatestTest(a)
	switch {
	case t == nil && len(e.Tests) < maxTests:
		e.Tests = append(e.Tests, RelayTest{Address: a})
		t = &e.Tests[len(e.Tests)-1]
	case t == nil:
		oldest := slices.MinFunc(e.Tests, func(a, b RelayTest) int { return cmp.Compare(a.Since, b.Since) })
		t = e.LatestTest(oldest.Address)
		t.Requests = 0
	}
	err := errors.Join(t.revokeToken(e.tx), e.tx.Delete(transcriptKey(e.Login, t.Address)))
	*t = RelayTest{Address: a, Stage: StageQueued, Since: e.now, Cause: cause, By: by, Requests: t.Requests, RequestsSince: t.RequestsSince}
	return t, err
}

// RequestTest is the command that requests a relay test. Repeating the request while the test is active has no
// effect.
type RequestTest struct {
	Login        mail.Login `cbor:"1,keyasint"`
	Address      netip.Addr `cbor:"2,keyasint"`
	QueueEmptied bool       `cbor:"3,keyasint,omitempty"` // the server's queue was emptied; required to lift a block (guarantee A10)
	ByCustomer   bool       `cbor:"4,keyasint,omitempty"` // requested by the customer, and so rate limited
	By           string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c RequestTest) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return update(tx, now, c.Login, func(e *editor) (err error) {
		if err := e.checkOwned(c.Address); err != nil {
			return err
		}
		closesCase := 0
		if cs := e.openCaseFor(c.Address); cs != nil && c.QueueEmptied && !cs.HasComplaint {
			closesCase = cs.Number
		}
		t := e.LatestTest(c.Address)
		switch {
		case t == nil || !t.IsActive():
		case t.Stage == StageQueued:
			t.ClosesCase = max(t.ClosesCase, closesCase)
			return nil
		case closesCase == 0 || t.ClosesCase == closesCase:
			return nil
		default:
			return mail.Failf(mail.Conflict, "a test of %s is in progress; try again when it has finished, which takes at most an hour", c.Address)
		}
		if t, err = e.queueTest(c.Address, CauseRequest, c.By); err != nil {
			return err
		}
		t.ClosesCase = closesCase
		if c.ByCustomer {
			if t.countRequest(now); t.Requests > maxDailyRequests {
				return mail.Failf(mail.Limit, "%s has been tested %d times within a day; try again tomorrow, or contact the help desk", c.Address, maxDailyRequests)
			}
		}
		return e.audit(c.By, "test", map[string]any{"address": c.Address, "queue emptied": c.QueueEmptied}, "")
	})
}

// StartTest is the command that registers a test's token. It is committed before connecting, so that a relayed
// message is recognized even if the testing node fails. The node may connect only if Result.Proceed is set. The
// command fails with mail.NotFound if another node has already started the test.
type StartTest struct {
	Login           mail.Login    `cbor:"1,keyasint"`
	Address         netip.Addr    `cbor:"2,keyasint"`
	Token           string        `cbor:"3,keyasint"`
	RoutineInterval time.Duration `cbor:"4,keyasint,omitempty"` // for a routine test, the minimum age of the previous test; otherwise 0
}

// IsRoutineTestDue reports whether the server at an address is due for a routine test.
func (rec *Record) IsRoutineTestDue(a netip.Addr, now mail.Time, interval time.Duration) bool {
	t := rec.LatestTest(a)
	return rec.BlockingCase(a) == nil && (t == nil || !t.IsActive() && now.Sub(t.Since) >= interval)
}

// Apply implements Command.
func (c StartTest) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("token", c.Token, MaxLineBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) (err error) {
		t := e.LatestTest(c.Address)
		if c.RoutineInterval > 0 && e.IsRoutineTestDue(c.Address, now, c.RoutineInterval) {
			if t, err = e.queueTest(c.Address, CauseRoutine, SystemActor); err != nil {
				return err
			}
		}
		if t == nil || t.Stage != StageQueued {
			return mail.Failf(mail.NotFound, "no test of %s has been requested", c.Address)
		}
		if e.result.Proceed, err = (Reader{tx}).Owns(c.Login, c.Address); err != nil {
			return err
		}
		if !e.result.Proceed {
			t.Inconclusive = NotOwned
			return e.finishTest(t)
		}
		t.Stage, t.Since, t.Token, t.InSession = StageRunning, now, c.Token, true
		return tx.Set(key(tokenPrefix, c.Token), []byte(c.Login))
	})
}

// updateByToken is like update, for the record whose test has the token. It returns mail.NotFound if there is no
// such test.
func updateByToken(tx kv.Tx, now mail.Time, token string, fn func(*editor, *RelayTest) error) (Result, error) {
	notFound := mail.Fail(mail.NotFound, "no pending test has this token")
	login, err := tx.Get(key(tokenPrefix, token))
	if err != nil || login == nil {
		return Result{}, cmp.Or[error](err, notFound)
	}
	return update(tx, now, mail.Login(login), func(e *editor) error {
		t := find(e.Tests, func(t *RelayTest) bool { return t.Token == token })
		if t == nil {
			return notFound
		}
		return fn(e, t)
	})
}

// ReportTest is the command that records the outcome of a test's SMTP session.
type ReportTest struct {
	Token         string             `cbor:"1,keyasint"`
	Transcript    []TranscriptLine   `cbor:"2,keyasint,omitempty"`
	AcceptedForms []int              `cbor:"3,keyasint,omitempty"`
	Inconclusive  InconclusiveReason `cbor:"4,keyasint,omitempty"` // empty if every form was either accepted or rejected
	Blocklists    []string           `cbor:"5,keyasint,omitempty"`
}

// Apply implements Command.
func (c ReportTest) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if len(c.Transcript) > MaxTranscriptLines || len(c.AcceptedForms) > MaxForms || slices.ContainsFunc(c.Transcript, func(l TranscriptLine) bool { return len(l.Text) > MaxLineBytes }) {
		return Result{}, mail.Fail(mail.Invalid, "the test report is too long")
	}
	return updateByToken(tx, now, c.Token, func(e *editor, t *RelayTest) error {
		if !t.InSession {
			return mail.Failf(mail.NotFound, "the test of %s has finished", t.Address)
		}
		t.AcceptedForms, t.Inconclusive, t.Blocklists = c.AcceptedForms, c.Inconclusive, c.Blocklists[:min(len(c.Blocklists), maxBlocklists)]
		if err := tx.Set(transcriptKey(e.Login, t.Address), kv.Encode(c.Transcript)); err != nil {
			return err
		}
		return e.endSession(t)
	})
}

// endSession moves a test to its next stage after the SMTP session.
func (e *editor) endSession(t *RelayTest) error {
	t.InSession = false
	switch {
	case t.RelayedForm != 0:
		return e.recordFinding(t)
	case len(t.AcceptedForms) > 0:
		t.Stage, t.Since = StageWaiting, e.now
		return nil
	}
	return e.finishTest(t)
}

// finishTest ends a test from which no message has arrived. It lifts a block only if the server is known to reject
// relaying.
func (e *editor) finishTest(t *RelayTest) error {
	cs := e.openCaseFor(t.Address)
	suggestsRelay := func(form int) bool { return form == plainForm || cs != nil && slices.Contains(cs.RelayedForms, form) }
	if e.BlockingCase(t.Address) != nil && slices.ContainsFunc(t.AcceptedForms, suggestsRelay) {
		t.Inconclusive = StillAccepts // the message may be queued behind spam, or blocked by the provider's relay
	}
	t.Stage, t.Since = StageClosed, e.now
	if t.Inconclusive != "" {
		t.Stage = StageInconclusive
	}
	if cs == nil {
		return nil
	}
	if t.Stage == StageClosed {
		cs.OpenRelayForm = 0
		if t.ClosesCase == cs.Number && !cs.HasComplaint {
			return e.closeCase(cs, SystemActor, "a new test has found the server closed")
		}
	}
	if t.Cause == CauseRequest {
		e.queueNotice(Notice{Kind: NoticeTestResult, Address: t.Address, Case: cs.Number})
	}
	return nil
}

// ConfirmRelay is the command that records the arrival of a test message. A late message still counts, until the
// next test is requested. The command fails with mail.NotFound if the message does not change the result.
type ConfirmRelay struct {
	Token string `cbor:"1,keyasint"`
	Form  int    `cbor:"2,keyasint"`
}

// Apply implements Command.
func (c ConfirmRelay) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return updateByToken(tx, now, c.Token, func(e *editor, t *RelayTest) error {
		owns, err := Reader{tx}.Owns(e.Login, t.Address)
		if err != nil {
			return err
		}
		if t.RelayedForm != 0 || !owns || c.Form < 1 || c.Form > MaxForms {
			return mail.Failf(mail.NotFound, "this test message does not change the result for %s", t.Address)
		}
		t.Stage, t.Since, t.RelayedForm = StageOpen, now, c.Form
		cs := e.ensureCase(t.Address)
		cs.OpenRelayForm, e.result.Case = c.Form, cs.Number
		cs.RelayedForms = append(slices.DeleteFunc(cs.RelayedForms, func(form int) bool { return form == c.Form }), c.Form)
		if !t.InSession { // otherwise the notice waits for the transcript; the block is immediate
			err = e.recordFinding(t)
		}
		return errors.Join(err, e.audit(SystemActor, "found", cs.auditDetails(), ""), e.trimCases())
	})
}

// recordFinding adds the transcript of an open relay result to the case and queues a notice to the customer.
func (e *editor) recordFinding(t *RelayTest) error {
	t.Inconclusive = ""
	cs := e.openCaseFor(t.Address)
	if cs == nil {
		return nil // an operator has already closed the case
	}
	lines, err := Reader{e.tx}.Transcript(e.Login, t)
	if err != nil {
		return err
	}
	if t.Cause == CauseRequest {
		cs.resumeCustomerDeadline()
	}
	e.queueNotice(Notice{Kind: NoticeOpenRelay, Address: t.Address, Case: cs.Number})
	return e.addNote(cs, Note{Kind: NoteFinding, By: SystemActor, Transcript: lines, Blocklists: t.Blocklists})
}

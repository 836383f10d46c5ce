package port25

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Stage is how far a trial has come, or what it has found.
type Stage string

// The stages. The last three are results.
const (
	StageQueued       Stage = "wanted"
	StageRunning      Stage = "running"
	StageWaiting      Stage = "waiting" // the server has taken a message, which proves nothing until it arrives
	StageOpen         Stage = "open"
	StageClosed       Stage = "closed"
	StageInconclusive Stage = "unknown" // see Doubt
)

// Cause is why a server is tested.
type Cause string

// The causes.
const (
	CauseRequest   Cause = "request"
	CauseComplaint Cause = "complaint"
	CauseRoutine   Cause = "routine"
)

// InconclusiveReason is why a trial has no result.
type InconclusiveReason string

// The doubts.
const (
	Unreachable    InconclusiveReason = "unreached" // no server has greeted
	AmbiguousReply InconclusiveReason = "unclear"   // it has neither taken nor refused
	StillAccepts   InconclusiveReason = "takes"     // it takes a stranger's address, or what it has relayed before, though nothing arrived
	NotOwned       InconclusiveReason = "not-his"   // the address is not the customer's any more
	Aborted        InconclusiveReason = "broken"    // the trial did not begin, or its end was never told
)

// Bounds of trials.
const (
	MaxTestDuration    = 10 * time.Minute // of the dialogue
	MaxTranscriptLines = 100              // of it that are kept
	MaxLineBytes       = 300              // bytes
	MaxForms           = 15
	maxBlocklists      = 20
	maxTests           = 128       // addresses of an account
	maxDailyRequests   = 10        // by a customer, for an address, in a day
	arrivalTimeout     = time.Hour // for a message that was taken to arrive
)

// plainForm is the one that names a stranger as he is. No closed server mistakes that for an address of its own.
const plainForm = 1

// RelayTest is a test of whether a server relays for strangers (A7). The only proof is a message that arrives with its
// token: many servers say 250 and refuse later.
type RelayTest struct {
	Address    netip.Addr `cbor:"1,keyasint"`
	Stage      Stage      `cbor:"2,keyasint"`
	Since      mail.Time  `cbor:"3,keyasint"` // of that stage
	Cause      Cause      `cbor:"4,keyasint"`
	By         string     `cbor:"5,keyasint,omitempty"`
	ClosesCase int        `cbor:"6,keyasint,omitempty"` // the case that ends if the server is closed

	Token         string             `cbor:"7,keyasint,omitempty"`
	InSession     bool               `cbor:"8,keyasint,omitempty"`  // the dialogue is not reported yet
	AcceptedForms []int              `cbor:"9,keyasint,omitempty"`  // forms of address, from 1, for which the server took a message
	RelayedForm   int                `cbor:"10,keyasint,omitempty"` // the one whose message has arrived
	Inconclusive  InconclusiveReason `cbor:"11,keyasint,omitempty"`
	Blocklists    []string           `cbor:"12,keyasint,omitempty"` // block lists that had the address

	Requests      int       `cbor:"13,keyasint,omitempty"` // of the customer, within a day from RequestsSince
	RequestsSince mail.Time `cbor:"14,keyasint,omitempty"`
}

// TranscriptLine is one of a dialogue.
type TranscriptLine struct {
	Text         string `cbor:"1,keyasint"`
	FromClient   bool   `cbor:"2,keyasint,omitempty"`
	ReplyToForm  int    `cbor:"3,keyasint,omitempty"` // the form whose RCPT it answers
	ShouldReject bool   `cbor:"4,keyasint,omitempty"` // here the server should have refused
}

// IsActive reports a trial that has not come to its end.
func (t *RelayTest) IsActive() bool {
	return t.Stage == StageQueued || t.Stage == StageWaiting || t.InSession
}

// deadline is when an active trial is over if nothing more is heard.
func (t *RelayTest) deadline() mail.Time {
	switch t.Stage {
	case StageQueued:
		return t.Since.Add(day)
	case StageWaiting:
		return t.Since.Add(arrivalTimeout)
	}
	return t.Since.Add(MaxTestDuration + time.Minute)
}

// revokeToken lets the token count no more.
func (t *RelayTest) revokeToken(tx kv.Tx) error {
	if t.Token == "" {
		return nil
	}
	return tx.Delete(key(tokenPrefix, t.Token))
}

// LatestTest is the latest of an address; nil: there was none.
func (rec *Record) LatestTest(a netip.Addr) *RelayTest {
	return find(rec.Tests, func(t *RelayTest) bool { return t.Address == a })
}

// LastRelayedForm is the form by which the server at an address was last found open in its case; 0: it was not.
func (rec *Record) LastRelayedForm(a netip.Addr) int {
	if c := rec.openCaseFor(a); c != nil && len(c.RelayedForms) > 0 {
		return c.RelayedForms[len(c.RelayedForms)-1]
	}
	return 0
}

// queueTest puts a new trial in the place of the last. Messages of that one prove nothing from now on: they may have
// waited in the server's queue while it was mended.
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

// RequestTest wants a server tested. While that is under way, asking again changes nothing.
type RequestTest struct {
	Login        mail.Login `cbor:"1,keyasint"`
	Address      netip.Addr `cbor:"2,keyasint"`
	QueueEmptied bool       `cbor:"3,keyasint,omitempty"` // the server's own queue was emptied: only then is a block lifted (A10)
	ByCustomer   bool       `cbor:"4,keyasint,omitempty"` // he asks himself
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
			return mail.Fail(mail.Conflict, fmt.Sprintf("a test of %s is in progress; try again when it has finished, which takes at most an hour", c.Address))
		}
		if t, err = e.queueTest(c.Address, CauseRequest, c.By); err != nil {
			return err
		}
		t.ClosesCase = closesCase
		if c.ByCustomer {
			if now.Sub(t.RequestsSince) >= day {
				t.Requests, t.RequestsSince = 0, now
			}
			if t.Requests++; t.Requests > maxDailyRequests {
				return mail.Fail(mail.Limit, fmt.Sprintf("%s has been tested %d times within a day; try again tomorrow, or contact the help desk", c.Address, maxDailyRequests))
			}
		}
		return e.audit(c.By, "test", map[string]any{"address": c.Address, "queue emptied": c.QueueEmptied}, "")
	})
}

// StartTest comes before the connection, so that a proof finds its token whatever becomes of the node. Nobody
// connects unless Done.Go says so. mail.NotFound: another node was faster.
type StartTest struct {
	Login           mail.Login    `cbor:"1,keyasint"`
	Address         netip.Addr    `cbor:"2,keyasint"`
	Token           string        `cbor:"3,keyasint"`
	RoutineInterval time.Duration `cbor:"4,keyasint,omitempty"` // not 0: nobody has asked, and the last trial must be so old
}

// IsRoutineTestDue reports whether the server at an address is due for a trial that nobody has asked for.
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
			return mail.Fail(mail.NotFound, fmt.Sprintf("no test of %s has been requested", c.Address))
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

// updateByToken changes the dossier whose trial has a token; mail.NotFound: none has.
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

// ReportTest tells how a dialogue went.
type ReportTest struct {
	Token         string             `cbor:"1,keyasint"`
	Transcript    []TranscriptLine   `cbor:"2,keyasint,omitempty"`
	AcceptedForms []int              `cbor:"3,keyasint,omitempty"`
	Inconclusive  InconclusiveReason `cbor:"4,keyasint,omitempty"` // empty: all that was not taken was refused
	Blocklists    []string           `cbor:"5,keyasint,omitempty"`
}

// Apply implements Command.
func (c ReportTest) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if len(c.Transcript) > MaxTranscriptLines || len(c.AcceptedForms) > MaxForms || slices.ContainsFunc(c.Transcript, func(l TranscriptLine) bool { return len(l.Text) > MaxLineBytes }) {
		return Result{}, mail.Fail(mail.Invalid, "the test report is too long")
	}
	return updateByToken(tx, now, c.Token, func(e *editor, t *RelayTest) error {
		if !t.InSession {
			return mail.Fail(mail.NotFound, fmt.Sprintf("the test of %s has finished", t.Address))
		}
		t.AcceptedForms, t.Inconclusive, t.Blocklists = c.AcceptedForms, c.Inconclusive, c.Blocklists[:min(len(c.Blocklists), maxBlocklists)]
		if err := tx.Set(transcriptKey(e.Login, t.Address), kv.Encode(c.Transcript)); err != nil {
			return err
		}
		return e.endSession(t)
	})
}

// endSession goes on when the dialogue is over.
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

// finishTest ends a trial of which nothing has arrived. Only a server that is known to refuse has its block lifted.
func (e *editor) finishTest(t *RelayTest) error {
	cs := e.openCaseFor(t.Address)
	suggestsRelay := func(form int) bool { return form == plainForm || cs != nil && slices.Contains(cs.RelayedForms, form) }
	if e.BlockingCase(t.Address) != nil && slices.ContainsFunc(t.AcceptedForms, suggestsRelay) {
		t.Inconclusive = StillAccepts // the message may stand in its queue behind the spam, or our own relay has refused it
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

// ConfirmRelay says that a message of a trial has arrived. It counts however late, until the next trial is wanted.
// mail.NotFound: it is no news.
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
			return mail.Fail(mail.NotFound, fmt.Sprintf("this test message does not change the result for %s", t.Address))
		}
		t.Stage, t.Since, t.RelayedForm = StageOpen, now, c.Form
		cs := e.ensureCase(t.Address)
		cs.OpenRelayForm, e.result.Case = c.Form, cs.Number
		cs.RelayedForms = append(slices.DeleteFunc(cs.RelayedForms, func(form int) bool { return form == c.Form }), c.Form)
		if !t.InSession { // else the letter waits for the dialogue; the block does not
			err = e.recordFinding(t)
		}
		return errors.Join(err, e.audit(SystemActor, "found", cs.auditDetails(), ""), e.trimCases())
	})
}

// recordFinding brings the dialogue into the case, and to the customer.
func (e *editor) recordFinding(t *RelayTest) error {
	t.Inconclusive = ""
	cs := e.openCaseFor(t.Address)
	if cs == nil {
		return nil // an operator was faster
	}
	lines, err := Reader{e.tx}.Transcript(e.Login, t)
	if err != nil {
		return err
	}
	e.queueNotice(Notice{Kind: NoticeOpenRelay, Address: t.Address, Case: cs.Number})
	return e.addNote(cs, Note{Kind: NoteFinding, By: SystemActor, Transcript: lines, Blocklists: t.Blocklists})
}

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
	Wanted  Stage = "wanted"
	Running Stage = "running"
	Waiting Stage = "waiting" // the server has taken a message, which proves nothing until it arrives
	Open    Stage = "open"
	Closed  Stage = "closed"
	Unknown Stage = "unknown" // see Doubt
)

// Cause is why a server is tested.
type Cause string

// The causes.
const (
	OnRequest   Cause = "request"
	OnComplaint Cause = "complaint"
	Routine     Cause = "routine"
)

// Doubt is why a trial has no result.
type Doubt string

// The doubts.
const (
	Unreached Doubt = "unreached" // no server has greeted
	Unclear   Doubt = "unclear"   // it has neither taken nor refused
	Takes     Doubt = "takes"     // it takes a stranger's address, or what it has relayed before, though nothing arrived
	NotHis    Doubt = "not-his"   // the address is not the customer's any more
	BrokenOff Doubt = "broken"    // the trial did not begin, or its end was never told
)

// Bounds of trials.
const (
	MaxRun    = 10 * time.Minute // of the dialogue
	MaxLines  = 100              // of it that are kept
	MaxLine   = 300              // bytes
	MaxForms  = 15
	maxLists  = 20
	maxTrials = 128       // addresses of an account
	maxAsks   = 10        // by a customer, for an address, in a day
	proofTime = time.Hour // for a message that was taken to arrive
)

// plainForm is the one that names a stranger as he is. No closed server mistakes that for an address of its own.
const plainForm = 1

// Trial is a test of whether a server relays for strangers (A7). The only proof is a message that arrives with its
// token: many servers say 250 and refuse later.
type Trial struct {
	Address netip.Addr `cbor:"1,keyasint"`
	Stage   Stage      `cbor:"2,keyasint"`
	Since   mail.Time  `cbor:"3,keyasint"` // of that stage
	Cause   Cause      `cbor:"4,keyasint"`
	By      string     `cbor:"5,keyasint,omitempty"`
	Lifts   int        `cbor:"6,keyasint,omitempty"` // the case that ends if the server is closed

	Token  string   `cbor:"7,keyasint,omitempty"`
	Talks  bool     `cbor:"8,keyasint,omitempty"`  // the dialogue is not reported yet
	Taken  []int    `cbor:"9,keyasint,omitempty"`  // forms of address, from 1, for which the server took a message
	Proved int      `cbor:"10,keyasint,omitempty"` // the one whose message has arrived
	Doubt  Doubt    `cbor:"11,keyasint,omitempty"`
	Lists  []string `cbor:"12,keyasint,omitempty"` // block lists that had the address

	Asks      int       `cbor:"13,keyasint,omitempty"` // of the customer, within a day from AsksSince
	AsksSince mail.Time `cbor:"14,keyasint,omitempty"`
}

// Line is one of a dialogue.
type Line struct {
	Text    string `cbor:"1,keyasint"`
	Ours    bool   `cbor:"2,keyasint,omitempty"`
	Answers int    `cbor:"3,keyasint,omitempty"` // the form whose RCPT it answers
	Wrong   bool   `cbor:"4,keyasint,omitempty"` // here the server should have refused
}

// Active reports a trial that has not come to its end.
func (t *Trial) Active() bool { return t.Stage == Wanted || t.Stage == Waiting || t.Talks }

// ends is when an active trial is over if nothing more is heard.
func (t *Trial) ends() mail.Time {
	switch t.Stage {
	case Wanted:
		return t.Since.Add(day)
	case Waiting:
		return t.Since.Add(proofTime)
	}
	return t.Since.Add(MaxRun + time.Minute)
}

// void lets the token count no more.
func (t *Trial) void(tx kv.Tx) error {
	if t.Token == "" {
		return nil
	}
	return tx.Delete(key(tokenRows, t.Token))
}

// Trial is the latest of an address; nil: there was none.
func (d *Dossier) Trial(a netip.Addr) *Trial {
	return find(d.Trials, func(t *Trial) bool { return t.Address == a })
}

// Suspected is the form by which the server at an address was last found open in its case; 0: it was not.
func (d *Dossier) Suspected(a netip.Addr) int {
	if c := d.caseOf(a); c != nil && len(c.Relayed) > 0 {
		return c.Relayed[len(c.Relayed)-1]
	}
	return 0
}

// want puts a new trial in the place of the last. Messages of that one prove nothing from now on: they may have
// waited in the server's queue while it was mended.
func (e *edit) want(a netip.Addr, why Cause, by string) (*Trial, error) {
	t := e.Trial(a)
	switch {
	case t == nil && len(e.Trials) < maxTrials:
		e.Trials = append(e.Trials, Trial{Address: a})
		t = &e.Trials[len(e.Trials)-1]
	case t == nil:
		oldest := slices.MinFunc(e.Trials, func(a, b Trial) int { return cmp.Compare(a.Since, b.Since) })
		t = e.Trial(oldest.Address)
		t.Asks = 0
	}
	err := errors.Join(t.void(e.tx), e.tx.Delete(dialogueKey(e.Login, t.Address)))
	*t = Trial{Address: a, Stage: Wanted, Since: e.now, Cause: why, By: by, Asks: t.Asks, AsksSince: t.AsksSince}
	return t, err
}

// Ask wants a server tested. While that is under way, asking again changes nothing.
type Ask struct {
	Login    mail.Login `cbor:"1,keyasint"`
	Address  netip.Addr `cbor:"2,keyasint"`
	Emptied  bool       `cbor:"3,keyasint,omitempty"` // the server's own queue was emptied: only then is a block lifted (A10)
	Customer bool       `cbor:"4,keyasint,omitempty"` // he asks himself
	By       string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c Ask) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	return change(tx, now, c.Login, func(e *edit) (err error) {
		if err := e.his(c.Address); err != nil {
			return err
		}
		lifts := 0
		if one := e.caseOf(c.Address); one != nil && c.Emptied && !one.Abused {
			lifts = one.Number
		}
		t := e.Trial(c.Address)
		switch {
		case t == nil || !t.Active():
		case t.Stage == Wanted:
			t.Lifts = max(t.Lifts, lifts)
			return nil
		case lifts == 0 || t.Lifts == lifts:
			return nil
		default:
			return mail.Fail(mail.Conflict, fmt.Sprintf("a test of %s is in progress; try again when it has finished, which takes at most an hour", c.Address))
		}
		if t, err = e.want(c.Address, OnRequest, c.By); err != nil {
			return err
		}
		t.Lifts = lifts
		if c.Customer {
			if now.Sub(t.AsksSince) >= day {
				t.Asks, t.AsksSince = 0, now
			}
			if t.Asks++; t.Asks > maxAsks {
				return mail.Fail(mail.Limit, fmt.Sprintf("%s has been tested %d times within a day; try again tomorrow, or contact the help desk", c.Address, maxAsks))
			}
		}
		return e.audit(c.By, "test", map[string]any{"address": c.Address, "queue emptied": c.Emptied}, "")
	})
}

// Begin comes before the connection, so that a proof finds its token whatever becomes of the node. Nobody
// connects unless Done.Go says so. mail.NotFound: another node was faster.
type Begin struct {
	Login   mail.Login    `cbor:"1,keyasint"`
	Address netip.Addr    `cbor:"2,keyasint"`
	Token   string        `cbor:"3,keyasint"`
	Every   time.Duration `cbor:"4,keyasint,omitempty"` // not 0: nobody has asked, and the last trial must be so old
}

// Rested reports whether the server at an address is due for a trial that nobody has asked for.
func (d *Dossier) Rested(a netip.Addr, now mail.Time, every time.Duration) bool {
	t := d.Trial(a)
	return d.Blocking(a) == nil && (t == nil || !t.Active() && now.Sub(t.Since) >= every)
}

// Apply implements Command.
func (c Begin) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if err := needText("token", c.Token, MaxLine); err != nil {
		return Done{}, err
	}
	return change(tx, now, c.Login, func(e *edit) (err error) {
		t := e.Trial(c.Address)
		if c.Every > 0 && e.Rested(c.Address, now, c.Every) {
			if t, err = e.want(c.Address, Routine, Itself); err != nil {
				return err
			}
		}
		if t == nil || t.Stage != Wanted {
			return mail.Fail(mail.NotFound, fmt.Sprintf("no test of %s has been requested", c.Address))
		}
		if e.done.Go, err = (Reader{tx}).Owns(c.Login, c.Address); err != nil {
			return err
		}
		if !e.done.Go {
			t.Doubt = NotHis
			return e.judge(t)
		}
		t.Stage, t.Since, t.Token, t.Talks = Running, now, c.Token, true
		return tx.Set(key(tokenRows, c.Token), []byte(c.Login))
	})
}

// withToken changes the dossier whose trial has a token; mail.NotFound: none has.
func withToken(tx kv.Tx, now mail.Time, token string, do func(*edit, *Trial) error) (Done, error) {
	none := mail.Fail(mail.NotFound, "no pending test has this token")
	login, err := tx.Get(key(tokenRows, token))
	if err != nil || login == nil {
		return Done{}, cmp.Or[error](err, none)
	}
	return change(tx, now, mail.Login(login), func(e *edit) error {
		t := find(e.Trials, func(t *Trial) bool { return t.Token == token })
		if t == nil {
			return none
		}
		return do(e, t)
	})
}

// Report tells how a dialogue went.
type Report struct {
	Token string   `cbor:"1,keyasint"`
	Lines []Line   `cbor:"2,keyasint,omitempty"`
	Taken []int    `cbor:"3,keyasint,omitempty"`
	Doubt Doubt    `cbor:"4,keyasint,omitempty"` // empty: all that was not taken was refused
	Lists []string `cbor:"5,keyasint,omitempty"`
}

// Apply implements Command.
func (c Report) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if len(c.Lines) > MaxLines || len(c.Taken) > MaxForms || slices.ContainsFunc(c.Lines, func(l Line) bool { return len(l.Text) > MaxLine }) {
		return Done{}, mail.Fail(mail.Invalid, "the test report is too long")
	}
	return withToken(tx, now, c.Token, func(e *edit, t *Trial) error {
		if !t.Talks {
			return mail.Fail(mail.NotFound, fmt.Sprintf("the test of %s has finished", t.Address))
		}
		t.Taken, t.Doubt, t.Lists = c.Taken, c.Doubt, c.Lists[:min(len(c.Lists), maxLists)]
		if err := tx.Set(dialogueKey(e.Login, t.Address), kv.Encode(c.Lines)); err != nil {
			return err
		}
		return e.hangUp(t)
	})
}

// hangUp goes on when the dialogue is over.
func (e *edit) hangUp(t *Trial) error {
	t.Talks = false
	switch {
	case t.Proved != 0:
		return e.tellFinding(t)
	case len(t.Taken) > 0:
		t.Stage, t.Since = Waiting, e.now
		return nil
	}
	return e.judge(t)
}

// judge ends a trial of which nothing has arrived. Only a server that is known to refuse has its block lifted.
func (e *edit) judge(t *Trial) error {
	one := e.caseOf(t.Address)
	telling := func(form int) bool { return form == plainForm || one != nil && slices.Contains(one.Relayed, form) }
	if e.Blocking(t.Address) != nil && slices.ContainsFunc(t.Taken, telling) {
		t.Doubt = Takes // the message may stand in its queue behind the spam, or our own relay has refused it
	}
	t.Stage, t.Since = Closed, e.now
	if t.Doubt != "" {
		t.Stage = Unknown
	}
	if one == nil {
		return nil
	}
	if t.Stage == Closed {
		one.Relays = 0
		if t.Lifts == one.Number && !one.Abused {
			return e.close(one, Itself, "a new test has found the server closed")
		}
	}
	if t.Cause == OnRequest {
		e.owe(Letter{About: Tested, Address: t.Address, Case: one.Number})
	}
	return nil
}

// Prove says that a message of a trial has arrived. It counts however late, until the next trial is wanted.
// mail.NotFound: it is no news.
type Prove struct {
	Token string `cbor:"1,keyasint"`
	Form  int    `cbor:"2,keyasint"`
}

// Apply implements Command.
func (c Prove) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	return withToken(tx, now, c.Token, func(e *edit, t *Trial) error {
		owns, err := Reader{tx}.Owns(e.Login, t.Address)
		if err != nil {
			return err
		}
		if t.Proved != 0 || !owns || c.Form < 1 || c.Form > MaxForms {
			return mail.Fail(mail.NotFound, fmt.Sprintf("this test message does not change the result for %s", t.Address))
		}
		t.Stage, t.Since, t.Proved = Open, now, c.Form
		one := e.open(t.Address)
		one.Relays, e.done.Case = c.Form, one.Number
		one.Relayed = append(slices.DeleteFunc(one.Relayed, func(form int) bool { return form == c.Form }), c.Form)
		if !t.Talks { // else the letter waits for the dialogue; the block does not
			err = e.tellFinding(t)
		}
		return errors.Join(err, e.audit(Itself, "found", one.noted(), ""), e.trimCases())
	})
}

// tellFinding brings the dialogue into the case, and to the customer.
func (e *edit) tellFinding(t *Trial) error {
	t.Doubt = ""
	one := e.caseOf(t.Address)
	if one == nil {
		return nil // an operator was faster
	}
	lines, err := Reader{e.tx}.Dialogue(e.Login, t)
	if err != nil {
		return err
	}
	e.owe(Letter{About: Found, Address: t.Address, Case: one.Number})
	return e.note(one, Note{Kind: Finding, By: Itself, Lines: lines, Lists: t.Lists})
}

package port25

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Bounds of cases.
const (
	MaxComplaint = 64 << 10 // bytes, with its headers
	MaxAnswer    = 4000     // bytes
	maxCases     = 20       // of an account that are kept; the oldest closed one makes room
	maxNotes     = 50       // of a case: so many complaints, so many answers, and so many others

	customerDays = 5 // working days that he has to mend it, or to answer
	providerDays = 2 // and the provider, to answer him
)

// Case is an open relay that was found, or abuse that somebody has complained of. While it is open something is
// blocked: see Dossier.Blocks. Two things close it, and time is neither: an operator (Conclude), and, if there
// was no abuse, a trial that the customer has asked for and that finds the server closed.
type Case struct {
	Number  int        `cbor:"1,keyasint"`           // within the account, from 1
	Address netip.Addr `cbor:"2,keyasint,omitempty"` // invalid: it is about the whole account
	Opened  mail.Time  `cbor:"3,keyasint"`
	Abused  bool       `cbor:"4,keyasint,omitempty"` // there is a complaint
	Relays  int        `cbor:"5,keyasint,omitempty"` // the form by which the server was found open; 0: it was not, or is closed since
	HadPort bool       `cbor:"6,keyasint,omitempty"` // port 25 was open when the case began
	Notes   int        `cbor:"7,keyasint,omitempty"`

	Ours   bool      `cbor:"8,keyasint,omitempty"` // it is the provider's turn, and not the customer's
	Due    mail.Time `cbor:"9,keyasint,omitempty"` // of that turn
	Remind mail.Time `cbor:"10,keyasint,omitempty"`

	Closed   mail.Time `cbor:"11,keyasint,omitempty"`
	ClosedBy string    `cbor:"12,keyasint,omitempty"`
	Reason   string    `cbor:"13,keyasint,omitempty"`

	Relayed    []int `cbor:"14,keyasint,omitempty"` // all forms by which it was found open, the latest last
	Complaints int   `cbor:"15,keyasint,omitempty"` // among the Notes
	Answers    int   `cbor:"16,keyasint,omitempty"` // likewise

	Foreign bool `cbor:"-"` // of Denies: it is a case of the address's owner, and not of who sends
}

// full reports that no more notes of a kind are taken. Complaints, which come by the hundred, take nobody's room.
func (c *Case) full(kind NoteKind) bool {
	switch kind {
	case Complaint:
		return c.Complaints >= maxNotes
	case Answer:
		return c.Answers >= maxNotes
	}
	return c.Notes-c.Complaints-c.Answers >= maxNotes
}

// IsOpen reports a case that is not closed.
func (c *Case) IsOpen() bool { return c.Closed == 0 }

func (c *Case) covers(a netip.Addr) bool {
	return c.IsOpen() && (!c.Address.IsValid() || c.Address == a)
}

// turn says who has to do something next, and until when.
func (c *Case) turn(now mail.Time, ours bool) {
	days := customerDays
	if ours {
		days = providerDays
	}
	c.Ours, c.Due = ours, afterWorkingDays(now, days)
	c.Remind = c.Due
}

// NoteKind says what a note is.
type NoteKind string

// The kinds.
const (
	Complaint NoteKind = "complaint"
	Finding   NoteKind = "finding" // a trial has found the server open
	Answer    NoteKind = "answer"  // of the customer
	Remark    NoteKind = "remark"  // of the provider; the customer reads it, too
)

// Note is something that a case holds.
type Note struct {
	Kind  NoteKind  `cbor:"1,keyasint"`
	At    mail.Time `cbor:"2,keyasint"`
	By    string    `cbor:"3,keyasint"`
	Text  string    `cbor:"4,keyasint,omitempty"`
	Lines []Line    `cbor:"5,keyasint,omitempty"` // of a Finding
	Lists []string  `cbor:"6,keyasint,omitempty"` // likewise: block lists that had the address
}

// Blocks are what a case closes. Mail that is stored for the customer is pushed whatever they say.
type Blocks struct {
	Port   bool // the address is not exported, though it has an exception
	Filter bool // sessions of the line get a filter
	Relay  bool // mail to the world is put off
}

// Blocks says what a case closes now (A6, A8). A fixed line whose port was closed anyway loses the relay: nothing
// else would change anything there.
func (d *Dossier) Blocks(c *Case) Blocks {
	if !c.IsOpen() {
		return Blocks{}
	}
	return Blocks{Port: true, Filter: d.Dials, Relay: c.Abused || !d.Dials && !c.HadPort}
}

// Case is the one of a number; nil: there is none.
func (d *Dossier) Case(number int) *Case {
	return find(d.Cases, func(c *Case) bool { return c.Number == number })
}

// Blocking is an open case that keeps port 25 of an address closed; nil: there is none.
func (d *Dossier) Blocking(a netip.Addr) *Case {
	return find(d.Cases, func(c *Case) bool { return c.covers(a) })
}

// caseOf is the open case about just this address.
func (d *Dossier) caseOf(a netip.Addr) *Case {
	return find(d.Cases, func(c *Case) bool { return c.IsOpen() && c.Address == a })
}

// Denies gives the case for which an account may not send to the world from an address; nil: it may. It does not
// help a server to log in, or to be registered for another account: the cases of the address's owner count, too.
func (r Reader) Denies(login mail.Login, from netip.Addr) (*Case, error) {
	from = from.Unmap().WithZone("")
	if c, err := r.denies(login, from); c != nil || err != nil {
		return c, err
	}
	owner, err := r.owner(from)
	if err != nil || owner == "" || owner == login {
		return nil, err
	}
	c, err := r.denies(owner, from)
	if c != nil {
		c.Foreign = true
	}
	return c, err
}

func (r Reader) denies(login mail.Login, from netip.Addr) (*Case, error) {
	if busy, err := r.R.Get(key(busyRows, login)); err != nil || busy == nil {
		return nil, err // as for nearly all mail
	}
	d, err := r.Dossier(login)
	if err != nil {
		return nil, err
	}
	return find(d.Cases, func(c *Case) bool { return c.covers(from) && d.Blocks(c).Relay }), nil
}

// open gives the open case about an address, which begins now if there is none.
func (e *edit) open(a netip.Addr) *Case {
	if c := e.caseOf(a); c != nil {
		return c
	}
	c := Case{Number: 1, Address: a, Opened: e.now, HadPort: e.Granted(a)}
	if n := len(e.Cases); n > 0 {
		c.Number = e.Cases[n-1].Number + 1
	}
	c.turn(e.now, false)
	e.Cases = append(e.Cases, c)
	return &e.Cases[len(e.Cases)-1]
}

// trimCases forgets the oldest closed case where there are too many. Pointers to cases are void after it.
func (e *edit) trimCases() error {
	i := slices.IndexFunc(e.Cases, func(c Case) bool { return !c.IsOpen() })
	if len(e.Cases) <= maxCases || i < 0 || i == len(e.Cases)-1 { // the last one has the count
		return nil
	}
	notes := notesOf(e.Login, e.Cases[i].Number)
	e.Cases = slices.Delete(e.Cases, i, i+1)
	return kv.DeletePrefix(e.tx, notes)
}

// note adds one, if there is room. A case that is full blocks all the same.
func (e *edit) note(c *Case, n Note) error {
	switch {
	case c.full(n.Kind):
		return nil
	case n.Kind == Complaint:
		c.Complaints++
	case n.Kind == Answer:
		c.Answers++
	}
	c.Notes++
	n.At = e.now
	return e.tx.Set(binary.BigEndian.AppendUint32(notesOf(e.Login, c.Number), uint32(c.Notes)), kv.Encode(n))
}

func (e *edit) openCase(number int) (*Case, error) {
	switch c := e.Case(number); {
	case c == nil:
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no case %d", e.Login, number))
	case !c.IsOpen():
		return nil, mail.Fail(mail.Conflict, fmt.Sprintf("case %d of account %s is closed", number, e.Login))
	default:
		return c, nil
	}
}

func (e *edit) close(c *Case, by, reason string) error {
	c.Closed, c.ClosedBy, c.Reason, c.Ours, c.Due, c.Remind = e.now, by, reason, false, 0, 0
	e.owe(Letter{About: Lifted, Address: c.Address, Case: c.Number})
	return e.audit(by, "close", c.noted(), reason)
}

// noted is a case as the audit names it.
func (c *Case) noted() map[string]any {
	if !c.Address.IsValid() {
		return map[string]any{"case": c.Number}
	}
	return map[string]any{"case": c.Number, "address": c.Address}
}

// Complain blocks for abuse, and only then has the server tested (A11). It joins the open case about its address.
type Complain struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Address netip.Addr `cbor:"2,keyasint,omitempty"` // invalid: the whole account, as of a line whose address changes
	Text    string     `cbor:"3,keyasint"`
	Test    bool       `cbor:"4,keyasint,omitempty"` // the address can be tested
	By      string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c Complain) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if err := needText("complaint", c.Text, MaxComplaint); err != nil {
		return Done{}, err
	}
	return change(tx, now, c.Login, func(e *edit) error {
		if c.Address.IsValid() {
			if err := e.his(c.Address); err != nil {
				return err
			}
		}
		one := e.open(c.Address)
		if one.full(Complaint) {
			return mail.Fail(mail.Limit, fmt.Sprintf("case %d of account %s has reached the limit of %d complaints; its blocks remain in place", one.Number, c.Login, maxNotes))
		}
		e.done.Case = one.Number
		if !one.Abused { // a run of spam brings complaints for days: one letter and one trial will do
			one.Abused = true
			one.turn(now, false)
			e.owe(Letter{About: Complained, Address: c.Address, Case: one.Number})
			if t := e.Trial(c.Address); c.Test && c.Address.IsValid() && (t == nil || !t.Active()) {
				if _, err := e.want(c.Address, OnComplaint, c.By); err != nil {
					return err
				}
			}
		}
		return errors.Join(e.note(one, Note{Kind: Complaint, By: c.By, Text: c.Text}), e.audit(c.By, "complaint", one.noted(), ""), e.trimCases())
	})
}

// Write adds words to an open case, and makes it the other side's turn.
type Write struct {
	Login    mail.Login `cbor:"1,keyasint"`
	Case     int        `cbor:"2,keyasint"`
	Text     string     `cbor:"3,keyasint"`
	Customer bool       `cbor:"4,keyasint,omitempty"` // they are his answer
	By       string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c Write) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if err := needText("text", c.Text, MaxAnswer); err != nil {
		return Done{}, err
	}
	return change(tx, now, c.Login, func(e *edit) error {
		one, err := e.openCase(c.Case)
		if err != nil {
			return err
		}
		kind, about := Remark, Remarked
		if c.Customer {
			kind, about = Answer, Answered
		}
		if one.full(kind) {
			return mail.Fail(mail.Limit, fmt.Sprintf("case %d has reached the limit of %d comments; please continue by phone", c.Case, maxNotes))
		}
		if !c.Customer || !one.Ours { // a second answer does not put the provider's deadline off
			one.turn(now, c.Customer)
			e.owe(Letter{About: about, Address: one.Address, Case: one.Number})
		}
		return errors.Join(e.note(one, Note{Kind: kind, By: c.By, Text: c.Text}), e.audit(c.By, "note", one.noted(), ""))
	})
}

// Conclude is an operator who ends an investigation. It lifts what the case has blocked.
type Conclude struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Case   int        `cbor:"2,keyasint"`
	Reason string     `cbor:"3,keyasint"`
	Anyway bool       `cbor:"4,keyasint,omitempty"` // though the server was found open, or the dossier is damaged
	By     string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c Conclude) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	if err := needText("reason", c.Reason, MaxReason); err != nil {
		return Done{}, err
	}
	done, err := change(tx, now, c.Login, func(e *edit) error {
		one, err := e.openCase(c.Case)
		if err != nil {
			return err
		}
		if one.Relays != 0 && !c.Anyway {
			return mail.Fail(mail.Conflict, fmt.Sprintf("%s is an open relay and has not passed a test since; test it again, or close the case anyway", one.Address))
		}
		if err := e.close(one, c.By, c.Reason); err != nil {
			return err
		}
		return e.voidTrials(one)
	})
	if errors.Is(err, errDamaged) && c.Anyway {
		line := directory.AuditRecord{By: c.By, Action: "access close", Object: "account/" + string(c.Login), After: `{"damaged":true}`, Reason: c.Reason}
		return Done{}, errors.Join(beginAnew(tx, now, c.Login), line.Apply(tx, now))
	}
	return done, err
}

// voidTrials lets no message that has waited in a server's queue undo the end of its case. A dialogue that goes on
// is about the server as it is now.
func (e *edit) voidTrials(ended *Case) error {
	for i := range e.Trials {
		t := &e.Trials[i]
		if t.Talks || ended.Address.IsValid() && ended.Address != t.Address || e.caseOf(t.Address) != nil {
			continue
		}
		if err := t.void(e.tx); err != nil {
			return err
		}
		if t.Token = ""; t.Stage == Waiting { // that nothing arrives says nothing now
			t.Stage, t.Since, t.Doubt = Unknown, e.now, BrokenOff
		}
	}
	return nil
}

// beginAnew puts an empty dossier in the place of a damaged one. Sessions that may have the filter lose it.
func beginAnew(tx kv.Tx, now mail.Time, login mail.Login) error {
	filtered, err := Reader{tx}.Filtered(login)
	if err = errors.Join(err, Forget(tx, login)); err != nil || !filtered {
		return err
	}
	_, err = change(tx, now, login, func(e *edit) error {
		e.Filter = Filter{Since: now}
		return nil
	})
	return err
}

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
	MaxComplaintBytes = 64 << 10 // bytes, with its headers
	MaxCommentBytes   = 4000     // bytes
	maxCases          = 20       // of an account that are kept; the oldest closed one makes room
	maxNotes          = 50       // of a case: so many complaints, so many answers, and so many others

	customerResponseDays = 5 // working days that he has to mend it, or to answer
	providerResponseDays = 2 // and the provider, to answer him
)

// Case is an open relay that was found, or abuse that somebody has complained of. While it is open something is
// blocked: see Dossier.Blocks. Two things close it, and time is neither: an operator (Conclude), and, if there
// was no abuse, a trial that the customer has asked for and that finds the server closed.
type Case struct {
	Number        int        `cbor:"1,keyasint"`           // within the account, from 1
	Address       netip.Addr `cbor:"2,keyasint,omitempty"` // invalid: it is about the whole account
	Opened        mail.Time  `cbor:"3,keyasint"`
	HasComplaint  bool       `cbor:"4,keyasint,omitempty"` // there is a complaint
	OpenRelayForm int        `cbor:"5,keyasint,omitempty"` // the form by which the server was found open; 0: it was not, or is closed since
	HadException  bool       `cbor:"6,keyasint,omitempty"` // port 25 was open when the case began
	NoteCount     int        `cbor:"7,keyasint,omitempty"`

	AwaitsProvider bool      `cbor:"8,keyasint,omitempty"` // it is the provider's turn, and not the customer's
	Due            mail.Time `cbor:"9,keyasint,omitempty"` // of that turn
	RemindAt       mail.Time `cbor:"10,keyasint,omitempty"`

	Closed   mail.Time `cbor:"11,keyasint,omitempty"`
	ClosedBy string    `cbor:"12,keyasint,omitempty"`
	Reason   string    `cbor:"13,keyasint,omitempty"`

	RelayedForms   []int `cbor:"14,keyasint,omitempty"` // all forms by which it was found open, the latest last
	ComplaintCount int   `cbor:"15,keyasint,omitempty"` // among the Notes
	ReplyCount     int   `cbor:"16,keyasint,omitempty"` // likewise

	OtherAccount bool `cbor:"-"` // of Denies: it is a case of the address's owner, and not of who sends
}

// isFull reports that no more notes of a kind are taken. Complaints, which come by the hundred, take nobody's room.
func (c *Case) isFull(kind NoteKind) bool {
	switch kind {
	case NoteComplaint:
		return c.ComplaintCount >= maxNotes
	case NoteCustomerReply:
		return c.ReplyCount >= maxNotes
	}
	return c.NoteCount-c.ComplaintCount-c.ReplyCount >= maxNotes
}

// IsOpen reports a case that is not closed.
func (c *Case) IsOpen() bool { return c.Closed == 0 }

func (c *Case) covers(a netip.Addr) bool {
	return c.IsOpen() && (!c.Address.IsValid() || c.Address == a)
}

// assign says who has to do something next, and until when.
func (c *Case) assign(now mail.Time, toProvider bool) {
	days := customerResponseDays
	if toProvider {
		days = providerResponseDays
	}
	c.AwaitsProvider, c.Due = toProvider, addWorkingDays(now, days)
	c.RemindAt = c.Due
}

// NoteKind says what a note is.
type NoteKind string

// The kinds.
const (
	NoteComplaint       NoteKind = "complaint"
	NoteFinding         NoteKind = "finding" // a trial has found the server open
	NoteCustomerReply   NoteKind = "answer"  // of the customer
	NoteProviderComment NoteKind = "remark"  // of the provider; the customer reads it, too
)

// Note is something that a case holds.
type Note struct {
	Kind       NoteKind         `cbor:"1,keyasint"`
	At         mail.Time        `cbor:"2,keyasint"`
	By         string           `cbor:"3,keyasint"`
	Text       string           `cbor:"4,keyasint,omitempty"`
	Transcript []TranscriptLine `cbor:"5,keyasint,omitempty"` // of a Finding
	Blocklists []string         `cbor:"6,keyasint,omitempty"` // likewise: block lists that had the address
}

// Blocks are what a case closes. Mail that is stored for the customer is pushed whatever they say.
type Blocks struct {
	Port   bool // the address is not exported, though it has an exception
	Filter bool // sessions of the line get a filter
	Relay  bool // mail to the world is put off
}

// Blocks says what a case closes now (A6, A8). A fixed line whose port was closed anyway loses the relay: nothing
// else would change anything there.
func (rec *Record) Blocks(c *Case) Blocks {
	if !c.IsOpen() {
		return Blocks{}
	}
	return Blocks{Port: true, Filter: rec.Dialup, Relay: c.HasComplaint || !rec.Dialup && !c.HadException}
}

// Case is the one of a number; nil: there is none.
func (rec *Record) Case(number int) *Case {
	return find(rec.Cases, func(c *Case) bool { return c.Number == number })
}

// BlockingCase is an open case that keeps port 25 of an address closed; nil: there is none.
func (rec *Record) BlockingCase(a netip.Addr) *Case {
	return find(rec.Cases, func(c *Case) bool { return c.covers(a) })
}

// openCaseFor is the open case about just this address.
func (rec *Record) openCaseFor(a netip.Addr) *Case {
	return find(rec.Cases, func(c *Case) bool { return c.IsOpen() && c.Address == a })
}

// OutboundBlock gives the case for which an account may not send to the world from an address; nil: it may. It does not
// help a server to log in, or to be registered for another account: the cases of the address's owner count, too.
func (r Reader) OutboundBlock(login mail.Login, from netip.Addr) (*Case, error) {
	from = from.Unmap().WithZone("")
	if c, err := r.outboundBlock(login, from); c != nil || err != nil {
		return c, err
	}
	owner, err := r.owner(from)
	if err != nil || owner == "" || owner == login {
		return nil, err
	}
	c, err := r.outboundBlock(owner, from)
	if c != nil {
		c.OtherAccount = true
	}
	return c, err
}

func (r Reader) outboundBlock(login mail.Login, from netip.Addr) (*Case, error) {
	if active, err := r.R.Get(key(activePrefix, login)); err != nil || active == nil {
		return nil, err // as for nearly all mail
	}
	rec, err := r.Record(login)
	if err != nil {
		return nil, err
	}
	return find(rec.Cases, func(c *Case) bool { return c.covers(from) && rec.Blocks(c).Relay }), nil
}

// ensureCase gives the open case about an address, which begins now if there is none.
func (e *editor) ensureCase(a netip.Addr) *Case {
	if c := e.openCaseFor(a); c != nil {
		return c
	}
	c := Case{Number: 1, Address: a, Opened: e.now, HadException: e.IsGranted(a)}
	if n := len(e.Cases); n > 0 {
		c.Number = e.Cases[n-1].Number + 1
	}
	c.assign(e.now, false)
	e.Cases = append(e.Cases, c)
	return &e.Cases[len(e.Cases)-1]
}

// trimCases forgets the oldest closed case where there are too many. Pointers to cases are void after it.
func (e *editor) trimCases() error {
	i := slices.IndexFunc(e.Cases, func(c Case) bool { return !c.IsOpen() })
	if len(e.Cases) <= maxCases || i < 0 || i == len(e.Cases)-1 { // the last one has the count
		return nil
	}
	prefix := caseNotesPrefix(e.Login, e.Cases[i].Number)
	e.Cases = slices.Delete(e.Cases, i, i+1)
	return kv.DeletePrefix(e.tx, prefix)
}

// addNote adds one, if there is room. A case that is full blocks all the same.
func (e *editor) addNote(c *Case, n Note) error {
	switch {
	case c.isFull(n.Kind):
		return nil
	case n.Kind == NoteComplaint:
		c.ComplaintCount++
	case n.Kind == NoteCustomerReply:
		c.ReplyCount++
	}
	c.NoteCount++
	n.At = e.now
	return e.tx.Set(binary.BigEndian.AppendUint32(caseNotesPrefix(e.Login, c.Number), uint32(c.NoteCount)), kv.Encode(n))
}

func (e *editor) requireOpenCase(number int) (*Case, error) {
	switch c := e.Case(number); {
	case c == nil:
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no case %d", e.Login, number))
	case !c.IsOpen():
		return nil, mail.Fail(mail.Conflict, fmt.Sprintf("case %d of account %s is closed", number, e.Login))
	default:
		return c, nil
	}
}

func (e *editor) closeCase(c *Case, by, reason string) error {
	c.Closed, c.ClosedBy, c.Reason, c.AwaitsProvider, c.Due, c.RemindAt = e.now, by, reason, false, 0, 0
	e.queueNotice(Notice{Kind: NoticeUnblocked, Address: c.Address, Case: c.Number})
	return e.audit(by, "close", c.auditDetails(), reason)
}

// auditDetails is a case as the audit names it.
func (c *Case) auditDetails() map[string]any {
	if !c.Address.IsValid() {
		return map[string]any{"case": c.Number}
	}
	return map[string]any{"case": c.Number, "address": c.Address}
}

// AddComplaint blocks for abuse, and only then has the server tested (A11). It joins the open case about its address.
type AddComplaint struct {
	Login    mail.Login `cbor:"1,keyasint"`
	Address  netip.Addr `cbor:"2,keyasint,omitempty"` // invalid: the whole account, as of a line whose address changes
	Text     string     `cbor:"3,keyasint"`
	Testable bool       `cbor:"4,keyasint,omitempty"` // the address can be tested
	By       string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c AddComplaint) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("complaint", c.Text, MaxComplaintBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		if c.Address.IsValid() {
			if err := e.checkOwned(c.Address); err != nil {
				return err
			}
		}
		cs := e.ensureCase(c.Address)
		if cs.isFull(NoteComplaint) {
			return mail.Fail(mail.Limit, fmt.Sprintf("case %d of account %s has reached the limit of %d complaints; its blocks remain in place", cs.Number, c.Login, maxNotes))
		}
		e.result.Case = cs.Number
		if !cs.HasComplaint { // a run of spam brings complaints for days: one letter and one trial will do
			cs.HasComplaint = true
			cs.assign(now, false)
			e.queueNotice(Notice{Kind: NoticeComplaint, Address: c.Address, Case: cs.Number})
			if t := e.LatestTest(c.Address); c.Testable && c.Address.IsValid() && (t == nil || !t.IsActive()) {
				if _, err := e.queueTest(c.Address, CauseComplaint, c.By); err != nil {
					return err
				}
			}
		}
		return errors.Join(e.addNote(cs, Note{Kind: NoteComplaint, By: c.By, Text: c.Text}), e.audit(c.By, "complaint", cs.auditDetails(), ""), e.trimCases())
	})
}

// AddComment adds words to an open case, and makes it the other side's turn.
type AddComment struct {
	Login      mail.Login `cbor:"1,keyasint"`
	Case       int        `cbor:"2,keyasint"`
	Text       string     `cbor:"3,keyasint"`
	ByCustomer bool       `cbor:"4,keyasint,omitempty"` // they are his answer
	By         string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c AddComment) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("text", c.Text, MaxCommentBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		cs, err := e.requireOpenCase(c.Case)
		if err != nil {
			return err
		}
		kind, notice := NoteProviderComment, NoticeProviderComment
		if c.ByCustomer {
			kind, notice = NoteCustomerReply, NoticeCustomerReply
		}
		if cs.isFull(kind) {
			return mail.Fail(mail.Limit, fmt.Sprintf("case %d has reached the limit of %d comments; please continue by phone", c.Case, maxNotes))
		}
		if !c.ByCustomer || !cs.AwaitsProvider { // a second answer does not put the provider's deadline off
			cs.assign(now, c.ByCustomer)
			e.queueNotice(Notice{Kind: notice, Address: cs.Address, Case: cs.Number})
		}
		return errors.Join(e.addNote(cs, Note{Kind: kind, By: c.By, Text: c.Text}), e.audit(c.By, "note", cs.auditDetails(), ""))
	})
}

// CloseCase is an operator who ends an investigation. It lifts what the case has blocked.
type CloseCase struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Case   int        `cbor:"2,keyasint"`
	Reason string     `cbor:"3,keyasint"`
	Force  bool       `cbor:"4,keyasint,omitempty"` // though the server was found open, or the dossier is damaged
	By     string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c CloseCase) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("reason", c.Reason, MaxReasonBytes); err != nil {
		return Result{}, err
	}
	result, err := update(tx, now, c.Login, func(e *editor) error {
		cs, err := e.requireOpenCase(c.Case)
		if err != nil {
			return err
		}
		if cs.OpenRelayForm != 0 && !c.Force {
			return mail.Fail(mail.Conflict, fmt.Sprintf("%s is an open relay and has not passed a test since; test it again, or close the case anyway", cs.Address))
		}
		if err := e.closeCase(cs, c.By, c.Reason); err != nil {
			return err
		}
		return e.invalidateTests(cs)
	})
	if errors.Is(err, errDamaged) && c.Force {
		entry := directory.AuditRecord{By: c.By, Action: "access close", Object: "account/" + string(c.Login), After: `{"damaged":true}`, Reason: c.Reason}
		return Result{}, errors.Join(resetRecord(tx, now, c.Login), entry.Apply(tx, now))
	}
	return result, err
}

// invalidateTests lets no message that has waited in a server's queue undo the end of its case. A dialogue that goes on
// is about the server as it is now.
func (e *editor) invalidateTests(closed *Case) error {
	for i := range e.Tests {
		t := &e.Tests[i]
		if t.InSession || closed.Address.IsValid() && closed.Address != t.Address || e.openCaseFor(t.Address) != nil {
			continue
		}
		if err := t.revokeToken(e.tx); err != nil {
			return err
		}
		if t.Token = ""; t.Stage == StageWaiting { // that nothing arrives says nothing now
			t.Stage, t.Since, t.Inconclusive = StageInconclusive, e.now, Aborted
		}
	}
	return nil
}

// resetRecord puts an empty dossier in the place of a damaged one. Sessions that may have the filter lose it.
func resetRecord(tx kv.Tx, now mail.Time, login mail.Login) error {
	filtered, err := Reader{tx}.NeedsFilter(login)
	if err = errors.Join(err, DeleteAccount(tx, login)); err != nil || !filtered {
		return err
	}
	_, err = update(tx, now, login, func(e *editor) error {
		e.Filter = Filter{Since: now}
		return nil
	})
	return err
}

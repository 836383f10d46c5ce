package port25

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits of abuse cases.
const (
	MaxComplaintBytes = 64 << 10 // including the complaint's headers
	MaxCommentBytes   = 4000
	maxCases          = 20 // kept per account; the oldest closed case is dropped
	maxNotes          = 50 // per case, separately for complaints, customer replies and other notes

	customerResponseDays = 5 // business days for the customer to fix the problem or reply
	providerResponseDays = 2 // business days for the provider to answer a reply
)

// Case is an abuse case, opened by a detected open relay, a listing or a complaint. An open case blocks the customer; see
// Record.Blocks. It never expires. It is closed by an operator (CloseCase) or, if it has no complaint, by a
// requested relay test that the server passes.
type Case struct {
	Number        int        `cbor:"1,keyasint"`           // unique within the account, starting at 1
	Address       netip.Addr `cbor:"2,keyasint,omitempty"` // zero if the case covers the whole account
	Opened        mail.Time  `cbor:"3,keyasint"`
	HasComplaint  bool       `cbor:"4,keyasint,omitempty"`
	OpenRelayForm int        `cbor:"5,keyasint,omitempty"` // address form that the server relayed; 0 if none, or if it has since passed a test
	HadException  bool       `cbor:"6,keyasint,omitempty"` // the address had an exception when the case was opened
	NoteCount     int        `cbor:"7,keyasint,omitempty"`

	AwaitsProvider bool      `cbor:"8,keyasint,omitempty"` // the provider must act next, rather than the customer
	Due            mail.Time `cbor:"9,keyasint,omitempty"` // deadline for that action
	RemindAt       mail.Time `cbor:"10,keyasint,omitempty"`

	Closed   mail.Time `cbor:"11,keyasint,omitempty"`
	ClosedBy string    `cbor:"12,keyasint,omitempty"`
	Reason   string    `cbor:"13,keyasint,omitempty"`

	RelayedForms   []int `cbor:"14,keyasint,omitempty"` // all address forms that the server has relayed, most recent last
	ComplaintCount int   `cbor:"15,keyasint,omitempty"` // included in NoteCount
	ReplyCount     int   `cbor:"16,keyasint,omitempty"` // customer replies; included in NoteCount

	Listed  bool    `cbor:"17,keyasint,omitempty"` // an open relay list had the address during the case
	Closure Closure `cbor:"18,keyasint,omitzero"`  // zero if the line was not closed, or an operator has reopened it

	ReplyAddress    mail.Address `cbor:"19,keyasint,omitempty"` // the author of notices to the customer; see SetReplyAddress
	LastReplyDigest uint64       `cbor:"20,keyasint,omitempty"` // see AddMailReply.Digest
	CustomerDue     mail.Time    `cbor:"21,keyasint,omitempty"` // the customer's deadline, while a reply by mail awaits the provider

	OtherAccount bool `cbor:"-"` // set by OutboundBlock if the case belongs to the address's owner, not the sender
}

// isFull reports whether the case has reached the limit for notes of a kind. The limits are separate so that a
// flood of complaints cannot crowd out other notes.
func (c *Case) isFull(kind NoteKind) bool {
	switch kind {
	case NoteComplaint:
		return c.ComplaintCount >= maxNotes
	case NoteCustomerReply:
		return c.ReplyCount >= maxNotes
	}
	return c.NoteCount-c.ComplaintCount-c.ReplyCount >= maxNotes
}

// IsOpen reports whether the case has not been closed.
func (c *Case) IsOpen() bool { return c.Closed == 0 }

func (c *Case) covers(a netip.Addr) bool {
	return c.IsOpen() && (!c.Address.IsValid() || c.Address == a)
}

// assign sets which party must act next, and the deadline.
func (c *Case) assign(now mail.Time, toProvider bool) {
	days := customerResponseDays
	if toProvider {
		days = providerResponseDays
	}
	c.AwaitsProvider, c.Due = toProvider, addBusinessDays(now, days)
	c.RemindAt, c.CustomerDue = c.Due, 0
}

// NoteKind is the type of a Note.
type NoteKind string

// The note kinds.
const (
	NoteComplaint       NoteKind = "complaint"
	NoteFinding         NoteKind = "finding" // a test found an open relay
	NoteListing         NoteKind = "listing" // an open relay list has the address
	NoteCustomerReply   NoteKind = "answer"
	NoteProviderComment NoteKind = "remark" // visible to the customer
)

// Note is a complaint, test finding or comment in a case.
type Note struct {
	Kind       NoteKind         `cbor:"1,keyasint"`
	At         mail.Time        `cbor:"2,keyasint"`
	By         string           `cbor:"3,keyasint"`
	Text       string           `cbor:"4,keyasint,omitempty"`
	Transcript []TranscriptLine `cbor:"5,keyasint,omitempty"` // for NoteFinding
	Blocklists []string         `cbor:"6,keyasint,omitempty"` // for NoteFinding and NoteListing: the DNSBLs that listed the address
}

// Blocks lists the restrictions that a case imposes. None of them stops attempts to push the customer's queued mail.
type Blocks struct {
	Port   bool // the address is left out of the export despite any exception
	Filter bool // the line's sessions get a RADIUS filter
	Relay  bool // outbound mail is deferred
	Line   bool // the line is disconnected, and its logins are refused
}

// Blocks returns the restrictions that a case currently imposes (guarantees A6 and A8). A fixed line without an
// exception always loses relay access, because the other restrictions would have no effect on it.
func (rec *Record) Blocks(c *Case) Blocks {
	if !c.IsOpen() {
		return Blocks{}
	}
	return Blocks{Port: true, Filter: rec.Dialup, Relay: c.HasComplaint || !rec.Dialup && !c.HadException, Line: c.ClosesLine()}
}

// Case returns the case with the given number, or nil if there is none.
func (rec *Record) Case(number int) *Case {
	return find(rec.Cases, func(c *Case) bool { return c.Number == number })
}

// BlockingCase returns an open case that blocks port 25 of an address, or nil if there is none.
func (rec *Record) BlockingCase(a netip.Addr) *Case {
	return find(rec.Cases, func(c *Case) bool { return c.covers(a) })
}

// openCaseFor returns the open case whose Address is exactly a, or nil.
func (rec *Record) openCaseFor(a netip.Addr) *Case {
	return find(rec.Cases, func(c *Case) bool { return c.IsOpen() && c.Address == a })
}

// OutboundBlock returns the case that keeps an account from sending outbound mail from an address, or nil if there
// is none. Cases of the address's owner apply too, so a blocked server gains nothing by authenticating or by being
// registered for another account. An account that has only sent a one-time code from the address cannot block others.
func (r Reader) OutboundBlock(login mail.Login, from netip.Addr) (*Case, error) {
	from = from.Unmap().WithZone("")
	if c, err := r.outboundBlock(login, from); c != nil || err != nil {
		return c, err
	}
	owner, err := r.exclusiveOwner(from)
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
		return nil, err // fast path for nearly all mail
	}
	rec, err := r.Record(login)
	if err != nil {
		return nil, err
	}
	return find(rec.Cases, func(c *Case) bool { return c.covers(from) && rec.Blocks(c).Relay }), nil
}

// ensureCase returns the open case for an address, opening one if necessary.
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

// trimCases deletes the oldest closed case if there are more than maxCases. It invalidates pointers into e.Cases.
func (e *editor) trimCases() error {
	i := slices.IndexFunc(e.Cases, func(c Case) bool { return !c.IsOpen() })
	if len(e.Cases) <= maxCases || i < 0 || i == len(e.Cases)-1 { // keep the last case, which determines the next number
		return nil
	}
	prefix := caseNotesPrefix(e.Login, e.Cases[i].Number)
	err := e.Cases[i].revokeReplyAddress(e.tx)
	e.Cases = slices.Delete(e.Cases, i, i+1)
	return errors.Join(err, kv.DeletePrefix(e.tx, prefix))
}

// addNote appends a note to a case, or discards it if the case is full. The case's blocks apply either way.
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
		return nil, mail.Failf(mail.NotFound, "account %s has no case %d", e.Login, number)
	case !c.IsOpen():
		return nil, mail.Failf(mail.Conflict, "case %d of account %s is closed", number, e.Login)
	default:
		return c, nil
	}
}

func (e *editor) closeCase(c *Case, by, reason string) error {
	if c.ClosesLine() {
		e.restartCustomerDeadlines()
	}
	c.Closed, c.ClosedBy, c.Reason, c.AwaitsProvider, c.Due, c.RemindAt = e.now, by, reason, false, 0, 0
	e.queueNotice(Notice{Kind: NoticeUnblocked, Address: c.Address, Case: c.Number})
	return e.audit(by, "close", c.auditDetails(), reason)
}

// auditDetails returns the fields that identify the case in the audit log.
func (c *Case) auditDetails() map[string]any {
	if !c.Address.IsValid() {
		return map[string]any{"case": c.Number}
	}
	return map[string]any{"case": c.Number, "address": c.Address}
}

// AddComplaint is the command that adds an abuse complaint to the open case for its address, or opens a case. The
// block takes effect immediately, before the server is tested (guarantee A11).
type AddComplaint struct {
	Login    mail.Login `cbor:"1,keyasint"`
	Address  netip.Addr `cbor:"2,keyasint,omitempty"` // zero for the whole account, as for a line with a dynamic address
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
			return mail.Failf(mail.Limit, "case %d of account %s has reached the limit of %d complaints; its blocks remain in place", cs.Number, c.Login, maxNotes)
		}
		e.result.Case = cs.Number
		if !cs.HasComplaint { // one spam run causes complaints for days, so notify and test only once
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

// AddComment is the command that adds a comment to an open case and assigns the case to the other party.
type AddComment struct {
	Login      mail.Login `cbor:"1,keyasint"`
	Case       int        `cbor:"2,keyasint"`
	Text       string     `cbor:"3,keyasint"`
	ByCustomer bool       `cbor:"4,keyasint,omitempty"` // the comment is the customer's reply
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
			return mail.Failf(mail.Limit, "case %d has reached the limit of %d comments; please continue by phone", c.Case, maxNotes)
		}
		if !c.ByCustomer || !cs.AwaitsProvider { // further replies do not extend the provider's deadline
			cs.assign(now, c.ByCustomer)
			e.queueNotice(Notice{Kind: notice, Address: cs.Address, Case: cs.Number})
		}
		return errors.Join(e.addNote(cs, Note{Kind: kind, By: c.By, Text: c.Text}), e.audit(c.By, "note", cs.auditDetails(), ""))
	})
}

// CloseCase is the command with which an operator closes a case and lifts its blocks.
type CloseCase struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Case   int        `cbor:"2,keyasint"`
	Reason string     `cbor:"3,keyasint"`
	Force  bool       `cbor:"4,keyasint,omitempty"` // close despite an open relay result, or reset a corrupt record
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
			return mail.Failf(mail.Conflict, "%s is an open relay and has not passed a test since; test it again, or close the case anyway", cs.Address).
				WithCode(mail.CodeConfirmationRequired)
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

// invalidateTests revokes the tokens of the tests that a closed case covered, so that a test message delayed in the
// server's queue cannot block the customer again. A test whose SMTP session is still running stays valid, because
// it reflects the server's current state.
func (e *editor) invalidateTests(closed *Case) error {
	for i := range e.Tests {
		t := &e.Tests[i]
		if t.InSession || closed.Address.IsValid() && closed.Address != t.Address || e.openCaseFor(t.Address) != nil {
			continue
		}
		if err := t.revokeToken(e.tx); err != nil {
			return err
		}
		if t.Token = ""; t.Stage == StageWaiting { // without a token, the absence of a message proves nothing
			t.Stage, t.Since, t.Inconclusive = StageInconclusive, e.now, Aborted
		}
	}
	return nil
}

// resetRecord replaces a corrupt Record with an empty one. It schedules the removal of the filter from sessions
// that may have it.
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

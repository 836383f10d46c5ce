package port25

import (
	"errors"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxReplyBytes limits the text that a case stores of a reply by mail.
const MaxReplyBytes = 16 << 10

func replyKey(a mail.Address) []byte { return key(replyPrefix, strings.ToLower(string(a))) }

// CaseByReplyAddress returns the case that has a reply address, whether open or closed. It returns mail.NotFound
// if there is none.
func (r Reader) CaseByReplyAddress(a mail.Address) (*Record, *Case, error) {
	login, err := r.R.Get(replyKey(a))
	if err != nil {
		return nil, nil, err
	}
	if login != nil {
		rec, err := r.Record(mail.Login(login))
		if err != nil {
			return nil, nil, err
		}
		if c := find(rec.Cases, func(c *Case) bool { return strings.EqualFold(string(c.ReplyAddress), string(a)) }); c != nil {
			return rec, c, nil
		}
	}
	return nil, nil, mail.Fail(mail.NotFound, "no case has this reply address")
}

// revokeReplyAddress deletes the index entry of the case's reply address.
func (c *Case) revokeReplyAddress(tx kv.Tx) error {
	if c.ReplyAddress == "" {
		return nil
	}
	return tx.Delete(replyKey(c.ReplyAddress))
}

// SetReplyAddress is the command that gives a case the address from which its notices are sent. The address must
// be random, because it is the only proof that a reply comes from the customer. A case keeps its first address.
type SetReplyAddress struct {
	Login   mail.Login   `cbor:"1,keyasint"`
	Case    int          `cbor:"2,keyasint"`
	Address mail.Address `cbor:"3,keyasint"`
}

// Apply implements Command.
func (c SetReplyAddress) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("reply address", string(c.Address), MaxReasonBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		cs := e.Case(c.Case)
		if cs == nil {
			return mail.Failf(mail.NotFound, "account %s has no case %d", c.Login, c.Case)
		}
		if cs.ReplyAddress != "" {
			return nil
		}
		cs.ReplyAddress = c.Address
		return tx.Set(replyKey(c.Address), []byte(c.Login))
	})
}

// AddMailReply is the command that attaches a reply by mail to its case and starts a retest (guarantee A12). The
// reply counts as confirmation that the server's queue was emptied, as the notices explain. The caller also stores
// the complete message for the postmaster, so a full case is not an error. The command fails with mail.NotFound if
// no case has the address, or if the reply repeats the previous one.
type AddMailReply struct {
	To       mail.Address `cbor:"1,keyasint"`
	Text     string       `cbor:"2,keyasint"`
	Digest   uint64       `cbor:"3,keyasint,omitempty"` // identifies a retransmitted message; 0 if unknown
	Testable bool         `cbor:"4,keyasint,omitempty"` // the case's address can be tested
	By       string       `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c AddMailReply) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("text", c.Text, MaxReplyBytes); err != nil {
		return Result{}, err
	}
	rec, found, err := Reader{tx}.CaseByReplyAddress(c.To)
	if err != nil {
		return Result{}, err
	}
	if c.Digest != 0 && c.Digest == found.LastReplyDigest {
		return Result{}, mail.Fail(mail.NotFound, "this reply is already attached to its case")
	}
	return update(tx, now, rec.Login, func(e *editor) (err error) {
		cs := e.Case(found.Number)
		cs.LastReplyDigest, e.result.Case = c.Digest, cs.Number
		if cs.IsOpen() && !cs.AwaitsProvider {
			due := cs.Due
			cs.assign(now, true)
			cs.CustomerDue = due
			if !cs.isFull(NoteCustomerReply) { // the notice quotes the note
				e.queueNotice(Notice{Kind: NoticeCustomerReply, Address: cs.Address, Case: cs.Number})
			}
		}
		if cs.IsOpen() && c.Testable && !e.IsLineClosed() {
			err = e.retest(cs, c.By)
		}
		if err != nil || cs.isFull(NoteCustomerReply) {
			return err
		}
		return errors.Join(e.addNote(cs, Note{Kind: NoteCustomerReply, By: c.By, Text: c.Text}), e.audit(c.By, "note", cs.auditDetails(), ""))
	})
}

// retest queues a test that closes the case if the server passes and there is no complaint. It does nothing if such
// a test is active, or if the customer has reached the daily limit.
func (e *editor) retest(cs *Case, by string) error {
	if owns, err := (Reader{e.tx}).Owns(e.Login, cs.Address); err != nil || !owns {
		return err
	}
	closesCase := cs.Number
	if cs.HasComplaint {
		closesCase = 0
	}
	switch t := e.LatestTest(cs.Address); {
	case t == nil:
	case t.Stage == StageQueued:
		t.Cause, t.ClosesCase = CauseRequest, closesCase
		return nil
	case t.IsActive() && t.ClosesCase == closesCase, t.Requests >= maxDailyRequests && e.now.Sub(t.RequestsSince) < day:
		return nil
	}
	t, err := e.queueTest(cs.Address, CauseRequest, by)
	if err != nil {
		return err
	}
	t.ClosesCase = closesCase
	t.countRequest(e.now)
	return e.audit(by, "test", map[string]any{"address": cs.Address, "queue emptied": true}, "")
}

// resumeCustomerDeadline returns a case to the customer after a retest has disproved their reply by mail. The
// deadline stays the same, so that replies cannot postpone it.
func (c *Case) resumeCustomerDeadline() {
	if c.CustomerDue != 0 {
		c.AwaitsProvider, c.Due, c.RemindAt, c.CustomerDue = false, c.CustomerDue, c.CustomerDue, 0
	}
}

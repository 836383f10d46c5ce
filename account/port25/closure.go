package port25

import (
	"cmp"
	"errors"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Closure records that an ADSL line was closed because of a case (guarantee A12). The line's sessions are
// disconnected and its logins are refused, until it is reopened or the case is closed. The account stays active, so
// its mail is still accepted.
type Closure struct {
	At     mail.Time `cbor:"1,keyasint"`
	By     string    `cbor:"2,keyasint"`
	Reason string    `cbor:"3,keyasint"`
}

// ClosesLine reports whether the case currently keeps the account's line closed.
func (c *Case) ClosesLine() bool { return c.IsOpen() && c.Closure.At != 0 }

// IsOverdue reports whether the case is waiting for the customer, whose deadline has passed.
func (c *Case) IsOverdue(now mail.Time) bool {
	return c.IsOpen() && !c.AwaitsProvider && isDue(c.Due, now)
}

// ClosingCase returns the case that keeps the account's line closed, or nil if the line is open.
func (rec *Record) ClosingCase() *Case { return find(rec.Cases, (*Case).ClosesLine) }

// IsLineClosed reports whether the account's line is closed.
func (rec *Record) IsLineClosed() bool { return rec.ClosingCase() != nil }

// IsLineClosed is like Record.IsLineClosed, for a login. An index makes it fast for open lines, and decides if the
// record is corrupt. An index entry that has outlived its record closes no line, because nobody could reopen it.
func (r Reader) IsLineClosed(login mail.Login) (bool, error) {
	if indexed, err := r.R.Get(key(closedPrefix, login)); err != nil || indexed == nil {
		return false, err
	}
	switch rec, err := r.Record(login); {
	case errors.Is(err, errDamaged):
		return true, nil
	case mail.KindOf(err) == mail.NotFound:
		return false, nil
	default:
		return err == nil && rec.IsLineClosed(), err
	}
}

// CanCloseLine reports whether the account has an ADSL line that is still open.
func (rec *Record) CanCloseLine() bool { return rec.ADSL && !rec.IsLineClosed() }

// IsClosureDue reports whether a case qualifies for closing the line automatically. The decision is left to an
// operator if the problem may be gone, or if the account no longer owns the address and so cannot have it retested.
func (r Reader) IsClosureDue(rec *Record, c *Case, now mail.Time) (bool, error) {
	switch {
	case !rec.CanCloseLine() || !c.IsOverdue(now) || rec.mayBeFixed(c):
		return false, nil
	case !c.Address.IsValid():
		return true, nil
	}
	return r.Owns(rec.Login, c.Address)
}

// mayBeFixed reports whether the case has no evidence left, or its server is being tested, has passed its latest
// test or has been shut down. A complaint may be about an infected computer, which need not accept connections.
func (rec *Record) mayBeFixed(c *Case) bool {
	isListed := slices.ContainsFunc(rec.Listings, func(l Listing) bool { return l.Address == c.Address })
	if !c.HasComplaint && c.OpenRelayForm == 0 && !isListed {
		return true
	}
	t := rec.LatestTest(c.Address)
	return t != nil && (t.IsActive() || t.Since >= c.Opened && (t.Stage == StageClosed || t.Inconclusive == Unreachable && !c.HasComplaint))
}

// CloseLine is the command that closes the ADSL line of an account with an overdue case.
type CloseLine struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Case   int        `cbor:"2,keyasint"`
	Reason string     `cbor:"3,keyasint"`
	Force  bool       `cbor:"4,keyasint,omitempty"` // close the line although the case is not overdue
	By     string     `cbor:"5,keyasint"`
}

// Apply implements Command.
func (c CloseLine) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("reason", c.Reason, MaxReasonBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		cs, err := e.requireOpenCase(c.Case)
		switch {
		case err != nil:
			return err
		case e.IsLineClosed():
			return mail.Failf(mail.Conflict, "the line of account %s is already closed", c.Login)
		case !e.ADSL:
			return mail.Failf(mail.Conflict, "only ADSL lines can be closed; if account %s has one, run: bsmtpd account set %[1]s --access adsl", c.Login)
		case !cs.IsOverdue(now) && !c.Force:
			return mail.Failf(mail.Conflict, "the customer is not overdue in case %d; wait for their deadline, or close the line anyway", c.Case).
				WithCode(mail.CodeConfirmationRequired)
		}
		return e.closeLine(cs, c.By, c.Reason)
	})
}

func (e *editor) closeLine(cs *Case, by, reason string) error {
	cs.Closure = Closure{At: e.now, By: by, Reason: reason}
	e.queueNotice(Notice{Kind: NoticeLineClosed, Address: cs.Address, Case: cs.Number})
	return e.audit(by, "close line", cs.auditDetails(), reason)
}

// CloseOverdueLine is the command that closes an ADSL line automatically. It fails with mail.NotFound if the case no
// longer qualifies; see Reader.IsClosureDue.
type CloseOverdueLine struct {
	Login mail.Login `cbor:"1,keyasint"`
	Case  int        `cbor:"2,keyasint"`
}

// Apply implements Command.
func (c CloseOverdueLine) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return update(tx, now, c.Login, func(e *editor) error {
		notDue := mail.Failf(mail.NotFound, "case %d of account %s is not due for closing the line", c.Case, c.Login)
		cs := e.Case(c.Case)
		if cs == nil {
			return notDue
		}
		if due, err := (Reader{tx}).IsClosureDue(e.Record, cs, now); err != nil || !due {
			return cmp.Or[error](err, notDue)
		}
		e.queueNotice(Notice{Kind: NoticeAutoClosed, Address: cs.Address, Case: cs.Number})
		return e.closeLine(cs, SystemActor, "the case was not resolved by its deadline")
	})
}

// ReopenLine is the command that reopens a closed line and leaves its case open and assigned to the customer.
type ReopenLine struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Reason string     `cbor:"2,keyasint"`
	By     string     `cbor:"3,keyasint"`
}

// Apply implements Command.
func (c ReopenLine) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("reason", c.Reason, MaxReasonBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		closing := e.ClosingCase()
		if closing == nil {
			return mail.Failf(mail.Conflict, "the line of account %s is not closed", c.Login)
		}
		closing.assign(now, false)
		e.restartCustomerDeadlines()
		closing.Closure = Closure{}
		e.queueNotice(Notice{Kind: NoticeLineReopened, Address: closing.Address, Case: closing.Number})
		return e.audit(c.By, "reopen line", closing.auditDetails(), c.Reason)
	})
}

// restartCustomerDeadlines gives the customer a new deadline in every open case. It is called when the line is
// reopened, because they could fix nothing while offline, and another case would otherwise close the line again.
func (e *editor) restartCustomerDeadlines() {
	for i := range e.Cases {
		switch c := &e.Cases[i]; {
		case !c.IsOpen():
		case !c.AwaitsProvider:
			c.assign(e.now, false)
		case c.CustomerDue != 0:
			c.CustomerDue = addBusinessDays(e.now, customerResponseDays)
		}
	}
}

package port25

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// ProcessDeadlines is the command that handles an account's expired deadlines: it queues reminders and times out
// relay tests.
type ProcessDeadlines struct {
	Login mail.Login `cbor:"1,keyasint"`
}

// HasExpiredDeadline reports whether ProcessDeadlines would change the record.
func (rec *Record) HasExpiredDeadline(now mail.Time) bool {
	return rec.isFilterStale(now) ||
		find(rec.Exceptions, func(x *Exception) bool { return isDue(x.RemindAt, now) }) != nil ||
		find(rec.Cases, func(c *Case) bool { return isDue(c.RemindAt, now) }) != nil ||
		find(rec.Tests, func(t *RelayTest) bool { return t.IsActive() && isDue(t.deadline(), now) }) != nil
}

func isDue(t, now mail.Time) bool { return t != 0 && t <= now }

// Apply implements Command.
func (c ProcessDeadlines) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return update(tx, now, c.Login, func(e *editor) error {
		for i := range e.Tests {
			if t := &e.Tests[i]; t.IsActive() && isDue(t.deadline(), now) {
				if err := e.timeOutTest(t); err != nil {
					return err
				}
			}
		}
		for i := range e.Exceptions {
			if x := &e.Exceptions[i]; isDue(x.RemindAt, now) {
				x.RemindAt = addBusinessDays(now, 1)
				e.queueNotice(Notice{Kind: NoticeUndecided, Address: x.Address})
			}
		}
		for i := range e.Cases {
			if cs := &e.Cases[i]; isDue(cs.RemindAt, now) {
				e.remind(cs)
			}
		}
		return nil
	})
}

func (e *editor) timeOutTest(t *RelayTest) error {
	if t.Stage == StageWaiting {
		return e.finishTest(t)
	}
	t.Inconclusive = Aborted
	return e.endSession(t)
}

// remind queues the reminders for an overdue case. The provider is reminded repeatedly of either party's deadline,
// and the customer once of their own.
func (e *editor) remind(c *Case) {
	if !c.AwaitsProvider && c.RemindAt == c.Due {
		e.queueNotice(Notice{Kind: NoticeNoResponse, Address: c.Address, Case: c.Number})
	}
	e.queueNotice(Notice{Kind: NoticeOverdue, Address: c.Address, Case: c.Number})
	if c.RemindAt = addBusinessDays(e.now, customerResponseDays); c.AwaitsProvider {
		c.RemindAt = addBusinessDays(e.now, 1)
	}
}

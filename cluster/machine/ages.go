package machine

import (
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/membership"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The ages of a domain's mail. The spool does not know whose a domain is.

func setAges(m *moves, c spool.SetLifetimes) error {
	d, err := m.domain(c.Domain)
	if err != nil {
		return err
	}
	if d == nil {
		return mail.Fail(mail.NotFound, fmt.Sprintf("there is no domain %s", c.Domain))
	}
	before, after, err := c.Apply(&m.Txn, spool.AccountQueue(d.Login), d.Created)
	if err != nil || before == after {
		return err
	}
	words := func(a spool.Lifetimes) string {
		f := map[string]any{}
		if a.DelayAfter != 0 {
			f["delay_after"] = mail.FormatDuration(a.DelayAfter)
		}
		if a.MaxAge != 0 {
			f["max_age"] = mail.FormatDuration(a.MaxAge)
		}
		return noted(f)
	}
	return m.note(directory.AuditRecord{By: c.By, Action: "domain ages", Object: "domain/" + string(d.Name), Before: words(before), After: words(after)})
}

func applyAge(m *moves, c spool.EnforceLifetimes) (spool.EnforceResult, error) {
	return c.Apply(&m.Txn, func(a *spool.DomainLifetimes) (bool, error) {
		d, err := m.domain(a.Domain)
		return d != nil && d.Login == a.Queue.Login() && d.Created == a.DomainCreated, err
	})
}

// spareAged is for a queue with mail that may be tried again from now on, however old it is.
func spareAged(s *spool.Txn, q spool.QueueName) error {
	return (&moves{Txn: *s}).ifAllSpeak(13, func() error { return s.ExtendGrace(q) })
}

// applyFinish ends a session. One that has learned nothing leaves its queue failing as it was, and is no failed attempt.
func applyFinish(m *moves, c spool.Finish) (spool.FinishResult, error) {
	done, err := c.Apply(&m.Txn)
	if err != nil || done.Stale || done.Remaining == 0 || !c.Outcome.IsInconclusive() || !c.Queue.IsAccount() {
		return done, err
	}
	return done, m.ifAllSpeak(13, func() error { return m.AwaitAttempt(c.Queue) })
}

func putMember(m *moves, c membership.PutMember) (membership.Member, error) {
	return sparingAged(m, func() (membership.Member, error) { return c.Apply(m.Tx, m.Now) })
}

func dropMember(m *moves, c membership.RemoveMember) (membership.Removed, error) {
	return sparingAged(m, func() (membership.Removed, error) { return removeMember(m, c) })
}

// sparingAged changes the members. While one was older, nothing that was released or brought back got its day: all
// mail gets one when the last of them is new, or gone.
func sparingAged[R any](m *moves, change func() (R, error)) (out R, err error) {
	wereNew := false
	if err := m.ifAllSpeak(13, func() error { wereNew = true; return nil }); err != nil {
		return out, err
	}
	if out, err = change(); err != nil || wereNew {
		return out, err
	}
	return out, m.ifAllSpeak(13, m.ExtendGraceAll)
}

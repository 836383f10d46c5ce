package machine

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func (c *customer) borrow() folders.LeaseResult {
	return c.ask(folders.AcquireLease{Login: "a", Node: "n"}).(folders.LeaseResult)
}

func (c *customer) renew(b folders.LeaseResult, silent time.Duration) folders.LeaseResult {
	return c.ask(folders.RenewLease{Login: "a", Session: b.Loan.Session, Idle: silent}).(folders.LeaseResult)
}

func TestAPushWaitsForALoanAndBeginsWhenItEnds(t *testing.T) {
	c := newCustomer(t)
	id := c.gets(hisQueue, 10, "x@a", "y@a")
	loan := c.borrow()
	if c.claim().Denial != spool.Held || c.ask(spool.TakeOver{Queue: hisQueue, Node: "n", TTL: time.Minute}).(spool.ClaimResult).Denial != spool.Held {
		t.Error("mail is pushed that a client has")
	}
	x := folders.Copy{ID: id, To: "x@a", Queued: true}
	if taken := c.ask(folders.ReleaseLease{Login: "a", Collected: []folders.Copy{x, x}}); taken != 1 || c.claim().Denial != spool.Held {
		t.Errorf("%d were taken, or the loan has ended before its last part", taken)
	}
	c.ask(folders.ReleaseLease{Login: "a", Session: loan.Loan.Session})
	if q, _, _ := (spool.Reader{R: c.db}).Queue(hisQueue); q.Next != c.at || !c.led(spool.EffectDue) || c.claim().Denial != spool.Granted {
		t.Errorf("after the loan the queue is %+v", q)
	}
	if left := c.rows("C"); len(left) > 0 {
		t.Errorf("who never looks into folders has %q", left)
	}
}

func TestMailIsInUseUntilItsClientIsSilentOrOver(t *testing.T) {
	c := newCustomer(t)
	first := c.borrow()
	if c.renew(first, folders.MaxClientIdle-2*time.Second); c.borrow().Granted {
		t.Error("two clients have the mail")
	}
	second := c.borrow()
	if !second.Granted || c.renew(first, 0).Granted {
		t.Error("a silent client keeps the mail")
	}
	if c.ask(folders.ReleaseLease{Login: "a", Session: first.Loan.Session}); c.borrow().Granted {
		t.Error("the first client has ended the loan of the second")
	}
	if !c.ask(folders.AcquireLease{Login: "a", Node: "n", StaleSession: second.Loan.Session}).(folders.LeaseResult).Granted {
		t.Error("a session that is over keeps the mail")
	}
	c.refused(mail.NotFound, folders.AcquireLease{Login: "nobody", Node: "n"})
}

func TestALoanThatHasRunOutGoesOnUnlessSomebodyHadTheMail(t *testing.T) {
	c := newCustomer(t)
	id := c.gets(hisQueue, 10, "x@a", "y@a")
	loan := c.borrow()
	if c.at = c.at.Add(folders.LeaseTTL); !c.renew(loan, 0).Granted || c.claim().Denial != spool.Held {
		t.Error("it does not go on")
	}
	c.at = c.at.Add(folders.LeaseTTL)
	push := c.claim()
	if push.Denial != spool.Granted || c.renew(loan, 0).Granted {
		t.Errorf("it goes on beside %+v", push)
	}
	if c.finish(push, id, "x@a"); c.renew(loan, 0).Granted {
		t.Error("it goes on after a push")
	}
	if !c.borrow().Granted {
		t.Error("it keeps the next client out")
	}
}

func TestAClientWaitsForAPushOrDoesWithoutTheQueue(t *testing.T) {
	c := newCustomer(t)
	id := c.gets(hisQueue, 10, "x@a", "y@a")
	push := c.claim()
	loan := c.borrow()
	if !loan.Pushing || !c.led(spool.EffectStop) || !c.renew(loan, 0).Pushing {
		t.Errorf("beside a push he gets %+v", loan)
	}
	c.finish(push, id, "x@a")
	if got := c.renew(loan, 0); !got.Granted || got.Pushing || c.claim().Denial != spool.Held {
		t.Errorf("after it he gets %+v", got)
	}
	c.ask(folders.RenewLease{Login: "a", Session: loan.Loan.Session, ReleaseQueue: true})
	if !c.led(spool.EffectDue) || c.renew(loan, 0).Loan.CoversQueue || c.claim().Denial != spool.Granted {
		t.Error("the queue is his though he does without it")
	}
}

func TestWhatWasFiledDuringALoanIsNotDeletedAtItsEnd(t *testing.T) {
	c := opened(t)
	id := c.gets(hisBox, 10, "x@a", "y@a")
	loan := c.borrow()
	c.ask(folders.Transfer{Selection: some(folders.Inbox, 1), To: archive, Move: true})
	c.ask(folders.ReleaseLease{Login: "a", Session: loan.Loan.Session, Collected: []folders.Copy{{ID: id, To: "x@a"}, {ID: id, To: "y@a"}}})
	c.shows(archive, "1:x@a")
	c.shows(folders.Inbox, "")
}

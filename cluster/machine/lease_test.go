package machine

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func (c *customer) acquireLease() folders.LeaseResult {
	return c.mustApply(folders.AcquireLease{Login: "a", Node: "n"}).(folders.LeaseResult)
}

func (c *customer) renewLease(lease folders.LeaseResult, idle time.Duration) folders.LeaseResult {
	return c.mustApply(folders.RenewLease{Login: "a", Session: lease.Lease.Session, Idle: idle}).(folders.LeaseResult)
}

func TestPushWaitsForLeaseToEnd(t *testing.T) {
	c := newCustomer(t)
	id := c.receive(testQueue, 10, "x@a", "y@a")
	lease := c.acquireLease()
	if c.claim().Denial != spool.Held || c.mustApply(spool.TakeOver{Queue: testQueue, Node: "n", TTL: time.Minute}).(spool.ClaimResult).Denial != spool.Held {
		t.Error("mail is pushed that a client has")
	}
	x := folders.Copy{ID: id, To: "x@a", Queued: true}
	if taken := c.mustApply(folders.ReleaseLease{Login: "a", Collected: []folders.Copy{x, x}}); taken != 1 || c.claim().Denial != spool.Held {
		t.Errorf("%d copies were removed, or the lease ended before the last batch", taken)
	}
	c.mustApply(folders.ReleaseLease{Login: "a", Session: lease.Lease.Session})
	if q, _, _ := (spool.Reader{R: c.db}).Queue(testQueue); q.Next != c.at || !c.hasEffect(spool.EffectDue) || c.claim().Denial != spool.Granted {
		t.Errorf("after the lease the queue is %+v", q)
	}
	if left := c.records("C"); len(left) > 0 {
		t.Errorf("an account that never uses folders has folder records %q", left)
	}
}

func TestLeaseLastsUntilClientIsIdleOrStale(t *testing.T) {
	c := newCustomer(t)
	first := c.acquireLease()
	if c.renewLease(first, folders.MaxClientIdle-2*time.Second); c.acquireLease().Granted {
		t.Error("two clients have the mail")
	}
	second := c.acquireLease()
	if !second.Granted || c.renewLease(first, 0).Granted {
		t.Error("a silent client keeps the mail")
	}
	if c.mustApply(folders.ReleaseLease{Login: "a", Session: first.Lease.Session}); c.acquireLease().Granted {
		t.Error("the first client released the second client's lease")
	}
	if !c.mustApply(folders.AcquireLease{Login: "a", Node: "n", StaleSession: second.Lease.Session}).(folders.LeaseResult).Granted {
		t.Error("a session that is over keeps the mail")
	}
	c.wantError(mail.NotFound, folders.AcquireLease{Login: "nobody", Node: "n"})
}

func TestExpiredLeaseIsRenewedUnlessMailWasClaimed(t *testing.T) {
	c := newCustomer(t)
	id := c.receive(testQueue, 10, "x@a", "y@a")
	lease := c.acquireLease()
	if c.at = c.at.Add(folders.LeaseTTL); !c.renewLease(lease, 0).Granted || c.claim().Denial != spool.Held {
		t.Error("it does not go on")
	}
	c.at = c.at.Add(folders.LeaseTTL)
	push := c.claim()
	if push.Denial != spool.Granted || c.renewLease(lease, 0).Granted {
		t.Errorf("it goes on beside %+v", push)
	}
	if c.finish(push, id, "x@a"); c.renewLease(lease, 0).Granted {
		t.Error("it goes on after a push")
	}
	if !c.acquireLease().Granted {
		t.Error("it keeps the next client out")
	}
}

func TestAClientWaitsForAPushOrDoesWithoutTheQueue(t *testing.T) {
	c := newCustomer(t)
	id := c.receive(testQueue, 10, "x@a", "y@a")
	push := c.claim()
	lease := c.acquireLease()
	if !lease.Delivering || !c.hasEffect(spool.EffectStop) || !c.renewLease(lease, 0).Delivering {
		t.Errorf("lease during a push: %+v", lease)
	}
	c.finish(push, id, "x@a")
	if got := c.renewLease(lease, 0); !got.Granted || got.Delivering || c.claim().Denial != spool.Held {
		t.Errorf("lease after the push: %+v", got)
	}
	c.mustApply(folders.RenewLease{Login: "a", Session: lease.Lease.Session, ReleaseQueue: true})
	if !c.hasEffect(spool.EffectDue) || c.renewLease(lease, 0).Lease.CoversQueue || c.claim().Denial != spool.Granted {
		t.Error("the lease still covers the queue after ReleaseQueue")
	}
}

func TestMailMovedDuringLeaseIsNotDeletedOnRelease(t *testing.T) {
	c := newIndexedCustomer(t)
	id := c.receive(testMailbox, 10, "x@a", "y@a")
	lease := c.acquireLease()
	c.mustApply(folders.Transfer{Selection: selection(folders.Inbox, 1), To: archive, Move: true})
	c.mustApply(folders.ReleaseLease{Login: "a", Session: lease.Lease.Session, Collected: []folders.Copy{{ID: id, To: "x@a"}, {ID: id, To: "y@a"}}})
	c.wantEntries(archive, "1:x@a")
	c.wantEntries(folders.Inbox, "")
}

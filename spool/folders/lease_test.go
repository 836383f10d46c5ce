package folders_test

import (
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

func (f *fixture) tryAcquire(node string) folders.LeaseResult {
	f.t.Helper()
	return mustApply(f, folders.AcquireLease{Login: login, Node: node}.Apply)
}

func (f *fixture) acquire(node string) folders.Lease {
	f.t.Helper()
	got := f.tryAcquire(node)
	if !got.Granted {
		f.t.Fatalf("%s was refused the lease: %+v", node, got)
	}
	return got.Lease
}

func (f *fixture) renew(lease folders.Lease, idle time.Duration) folders.LeaseResult {
	f.t.Helper()
	return mustApply(f, folders.RenewLease{Login: login, Session: lease.Session, Idle: idle}.Apply)
}

// release ends a session's lease, deletes messages, and returns how many were deleted.
func (f *fixture) release(session mail.ID, deleted ...folders.Copy) int {
	f.t.Helper()
	return mustApply(f, folders.ReleaseLease{Login: login, Session: session, Collected: deleted}.Apply)
}

func (f *fixture) lease() folders.Lease {
	f.t.Helper()
	lease, err := f.reader.Lease(login)
	f.check(err)
	return lease
}

func TestLeaseIsExclusiveUntilItExpires(t *testing.T) {
	f := newFixture(t)
	first := f.acquire("node1")
	f.advance(folders.LeaseTTL - time.Microsecond)
	if got := f.tryAcquire("node2"); got.Granted || got.Lease != first {
		t.Errorf("before expiry: %+v, want a refusal that names %+v", got, first)
	}
	f.advance(time.Microsecond)
	second := f.acquire("node2")

	if f.renew(first, 0).Granted {
		t.Error("the previous holder renewed the new holder's lease")
	}
	f.release(first.Session)
	if got := f.lease(); got != second {
		t.Errorf("lease after the previous holder's release = %+v, want %+v", got, second)
	}
	f.release(second.Session)
	f.acquire("node1")
}

func TestRenewedLeaseIsLostOnlyByIdleClient(t *testing.T) {
	for idle, wantGranted := range map[time.Duration]bool{folders.MaxClientIdle - time.Microsecond: false, folders.MaxClientIdle: true} {
		f := newFixture(t)
		lease := f.acquire("node1")
		f.advance(2 * folders.MaxClientIdle)
		if !f.renew(lease, idle).Granted {
			t.Fatal("renewal refused")
		}
		if got := f.tryAcquire("node2").Granted; got != wantGranted {
			t.Errorf("holder idle for %v: second client granted = %v, want %v", idle, got, wantGranted)
		}
	}
}

func TestLeaseOfEndedSessionIsReplaced(t *testing.T) {
	f := newFixture(t)
	lease := f.acquire("node1")
	if got := mustApply(f, folders.AcquireLease{Login: login, Node: "node1", StaleSession: lease.Session}.Apply); !got.Granted || got.Lease.Session == lease.Session {
		t.Errorf("AcquireLease = %+v, want a new session", got)
	}
}

func TestRenewWithoutLeaseIsRefused(t *testing.T) {
	f := newFixture(t)
	if got := f.renew(folders.Lease{}, 0); got.Granted {
		t.Errorf("Renew = %+v, want a refusal", got)
	}
}

func TestCorruptLeaseDoesNotLockMailbox(t *testing.T) {
	f := newFixture(t)
	f.acquire("node1")
	f.corrupt(accountKey("Cl/"))
	f.acquire("node2")
}

func TestLeaseDelaysPushUntilRelease(t *testing.T) {
	f := newFixture(t)
	f.enqueue(queue, alice)
	lease := f.acquire("node1")
	if got := f.startPush().Denial; got != spool.Held {
		t.Errorf("push during the lease: denial %d, want Held", got)
	}
	f.advance(time.Second)
	f.release(lease.Session)
	if q, _, err := (spool.Reader{R: f.store}).Queue(queue); q.Next != f.now || err != nil {
		t.Errorf("next attempt at %d (error %v), want now, %d", q.Next, err, f.now)
	}
	if got := f.startPush().Denial; got != spool.Granted {
		t.Errorf("push after the release: denial %d, want Granted", got)
	}
}

func TestLeaseWithoutQueueDoesNotDelayPush(t *testing.T) {
	for name, setup := range map[string]func(*fixture){
		"queue was empty": func(f *fixture) {
			f.acquire("node1")
			f.enqueue(queue, alice)
		},
		"client gave up the queue": func(f *fixture) {
			f.enqueue(queue, alice)
			mustApply(f, folders.RenewLease{Login: login, Session: f.acquire("node1").Session, ReleaseQueue: true}.Apply)
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			setup(f)
			if got := f.startPush().Denial; got != spool.Granted {
				t.Errorf("denial = %d, want Granted", got)
			}
		})
	}
}

func TestLeaseStopsRunningPush(t *testing.T) {
	f := newFixture(t)
	f.enqueue(queue, alice)
	claim := f.startPush()
	got := f.tryAcquire("node1")
	if !got.Granted || !got.Delivering || !f.hasEffect(spool.EffectStop) {
		t.Errorf("AcquireLease = %+v, effects %+v; want Granted, Delivering and a stop request", got, f.effects)
	}
	if !f.renew(got.Lease, 0).Delivering {
		t.Error("Renew does not report the running push")
	}
	f.endPush(claim)
	if got := f.renew(got.Lease, 0); !got.Granted || got.Delivering {
		t.Errorf("Renew after the push = %+v, want Granted and not Pushing", got)
	}
}

func TestExpiredLeaseIsRenewableUnlessQueueWasPushed(t *testing.T) {
	for _, pushed := range []bool{false, true} {
		f := newFixture(t)
		f.enqueue(queue, alice)
		lease := f.acquire("node1")
		f.advance(folders.LeaseTTL)
		if pushed {
			f.endPush(f.startPush())
		}
		if got := f.renew(lease, 0).Granted; got == pushed {
			t.Errorf("queue pushed = %v: renewal granted = %v", pushed, got)
		}
	}
}

func TestReleaseDeletesCollectedMessagesExceptFiledOnes(t *testing.T) {
	f := newFixture(t)
	stored, queued := f.enqueue(mailbox, alice, bob), f.enqueue(queue, alice)
	f.fillInbox(1)
	lease := f.acquire("node1")
	f.move("INBOX", "Archive", 2) // an IMAP client files bob's copy during the POP3 session

	deleted := f.release(lease.Session, folders.Copy{ID: stored, To: alice}, folders.Copy{ID: stored, To: bob},
		folders.Copy{ID: queued, To: alice, Queued: true}, folders.Copy{ID: 999, To: alice})

	if deleted != 2 {
		t.Errorf("Return deleted %d messages, want 2", deleted)
	}
	f.wantUIDs("INBOX", 3)
	f.wantUIDs("Waiting")
	f.wantUIDs("Archive", 1)
}

func TestDeletionInBatchesKeepsLease(t *testing.T) {
	f := newFixture(t)
	id := f.enqueue(mailbox, alice)
	lease := f.acquire("node1")
	if deleted := f.release(0, folders.Copy{ID: id, To: alice}); deleted != 1 || f.lease() != lease {
		t.Errorf("deleted %d messages, lease %+v; want 1 and %+v", deleted, f.lease(), lease)
	}
	_, err := apply(f, folders.ReleaseLease{Login: login, Collected: make([]folders.Copy, folders.MaxEntries+1)}.Apply)
	wantKind(t, "oversized batch", err, mail.Invalid)
}

package machine

import (
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// leaseState is the model of an account's POP3 lease.
type leaseState struct {
	folders.Lease
	pushOverlapped bool // a push was running at some time since the lease began
	pushStarted    bool // a push has started since the lease began
}

// isLeased reports whether a lease prevents a push of q from starting.
func (m *folderModel) isLeased(q spool.QueueName) bool {
	l := m.leases[q.Login()]
	return q.IsAccount() && l.CoversQueue && l.Expires > m.now
}

// recordPush records the activity of a delivery session on q, which is new if starting is set.
func (m *folderModel) recordPush(q spool.QueueName, starting bool) {
	delete(m.deniedByLease, q)
	if l, ok := m.leases[q.Login()]; ok && q.IsAccount() {
		l.pushOverlapped, l.pushStarted = true, l.pushStarted || starting
		m.leases[q.Login()] = l
	}
}

func (m *mailboxModel) acquireLease(c folders.AcquireLease, r machine.Reply) {
	_, exists := m.accounts[c.Login]
	if expectErr(r.Err, !exists, mail.NotFound); !exists {
		return
	}
	got, prev, q := mustResult[folders.LeaseResult](r), m.folders.leases[c.Login], spool.AccountQueue(c.Login)
	expected := folders.LeaseResult{Lease: prev.Lease}
	if prev.Expires <= m.now || prev.Session == c.StaleSession || m.now.Sub(prev.LastActive) >= folders.MaxClientIdle {
		l := folders.Lease{Session: got.Lease.Session, Node: c.Node, Acquired: m.now, Expires: m.now.Add(folders.LeaseTTL), LastActive: m.now}
		for _, k := range m.spool.visibleCopies(c.Login) {
			l.CoversQueue = l.CoversQueue || k.queue == q
		}
		expected = folders.LeaseResult{Lease: l, Granted: true, Delivering: l.CoversQueue && m.spool.isClaimed(q)}
		m.folders.leases[c.Login] = leaseState{Lease: l}
	}
	if got != expected || got.Granted && got.Lease.Session <= prev.Session {
		fail(2, "%+v was answered with %+v; expected %+v", c, got, expected)
	}
}

func (m *mailboxModel) renewLease(c folders.RenewLease, got folders.LeaseResult) {
	l, q := m.folders.leases[c.Login], spool.AccountQueue(c.Login)
	expected := folders.LeaseResult{Lease: l.Lease, Granted: l.Session == c.Session}
	coversQueue := l.CoversQueue && !c.ReleaseQueue
	if expected.Granted && coversQueue && l.Expires <= m.now {
		// For a push that began before the lease, the start time comes from its node's clock, so either result is
		// allowed.
		expected.Granted = !l.pushStarted && !m.spool.isClaimed(q) && (got.Granted || !l.pushOverlapped)
	}
	if expected.Granted {
		l.CoversQueue, l.Expires, l.LastActive = coversQueue, m.now.Add(folders.LeaseTTL), m.now.Add(-c.Idle)
		expected.Lease, expected.Delivering, m.folders.leases[c.Login] = l.Lease, coversQueue && m.spool.isClaimed(q), l
	}
	if got != expected {
		fail(2, "%+v was answered with %+v; expected %+v", c, got, expected)
	}
}

// releaseLease models folders.ReleaseLease: collected copies are removed unless they were filed in another folder.
func (m *mailboxModel) releaseLease(c folders.ReleaseLease, got int) {
	var keys []copyKey
	for _, fetched := range c.Collected {
		k := copyKey{fetched.ID, fetched.Item(c.Login).Queue, fetched.To}
		if m.spool.copies[k].state == stateQueued && !m.folders.isFiled(c.Login, k) {
			keys = append(keys, k)
		}
	}
	m.deleteCopies(keys, stateFetched, c.KeepLimit)
	if got != len(keys) {
		fail(1, "%+v has taken %d copies; expected %d", c, got, len(keys))
	}
	if m.folders.leases[c.Login].Session == c.Session {
		delete(m.folders.leases, c.Login)
	}
}

// checkLeases compares the leases with the model, and checks that a queue postponed by a lease is due when the
// lease ends (invariant 6).
func (m *folderModel) checkLeases(node *replica) {
	for _, login := range logins {
		l, err := folders.Reader{R: node.store}.Lease(login)
		if must(err); l != m.leases[login].Lease {
			fail(2, "the lease of %s is %+v, want %+v", login, l, m.leases[login].Lease)
		}
		name := spool.AccountQueue(login)
		if !m.deniedByLease[name] {
			continue
		}
		q, _, err := node.spool().Queue(name)
		must(err)
		limit := max(m.now, q.ReservedUntil)
		if l.CoversQueue {
			limit = max(limit, l.Expires)
		}
		if q.Next == 0 || q.Next > limit {
			fail(6, "queue %s was postponed for a lease and is next tried at %d; want at most %d", name, q.Next, limit)
		}
	}
}

package machine

import (
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// loan is an account's mail in the hands of a client.
type loan struct {
	folders.Lease
	met    bool // a push was at work at some time since it began
	pushed bool // one has begun since
}

// lent reports a queue on which no push may begin.
func (m *folderModel) lent(q spool.QueueName) bool {
	l := m.loans[q.Login()]
	return q.IsAccount() && l.CoversQueue && l.Expires > m.now
}

// pushes notes a session that begins or ends.
func (m *folderModel) pushes(q spool.QueueName, begins bool) {
	delete(m.putOff, q)
	if l, ok := m.loans[q.Login()]; ok && q.IsAccount() {
		l.met, l.pushed = true, l.pushed || begins
		m.loans[q.Login()] = l
	}
}

func (m *mailboxModel) borrow(c folders.AcquireLease, r machine.Reply) {
	_, there := m.accounts[c.Login]
	if want(r.Err, !there, mail.NotFound); !there {
		return
	}
	got, was, q := answer[folders.LeaseResult](r), m.folders.loans[c.Login], spool.AccountQueue(c.Login)
	mine := folders.LeaseResult{Loan: was.Lease}
	if was.Expires <= m.now || was.Session == c.StaleSession || m.now.Sub(was.LastActive) >= folders.MaxClientIdle {
		l := folders.Lease{Session: got.Loan.Session, Node: c.Node, Acquired: m.now, Expires: m.now.Add(folders.LeaseTTL), LastActive: m.now}
		for _, k := range m.spool.offered(c.Login) {
			l.CoversQueue = l.CoversQueue || k.queue == q
		}
		mine = folders.LeaseResult{Loan: l, Granted: true, Pushing: l.CoversQueue && m.spool.live(q)}
		m.folders.loans[c.Login] = loan{Lease: l}
	}
	if got != mine || got.Granted && got.Loan.Session <= was.Session {
		fail(2, "%+v was answered with %+v; expected %+v", c, got, mine)
	}
}

func (m *mailboxModel) renew(c folders.RenewLease, got folders.LeaseResult) {
	l, q := m.folders.loans[c.Login], spool.AccountQueue(c.Login)
	mine := folders.LeaseResult{Loan: l.Lease, Granted: l.Session == c.Session}
	queue := l.CoversQueue && !c.ReleaseQueue
	if mine.Granted && queue && l.Expires <= m.now {
		// Of a push that began before the loan, its node's clock says when.
		mine.Granted = !l.pushed && !m.spool.live(q) && (got.Granted || !l.met)
	}
	if mine.Granted {
		l.CoversQueue, l.Expires, l.LastActive = queue, m.now.Add(folders.LeaseTTL), m.now.Add(-c.Idle)
		mine.Loan, mine.Pushing, m.folders.loans[c.Login] = l.Lease, queue && m.spool.live(q), l
	}
	if got != mine {
		fail(2, "%+v was answered with %+v; expected %+v", c, got, mine)
	}
}

// giveBack: what a client keeps has left, unless it was put into a folder.
func (m *mailboxModel) giveBack(c folders.ReleaseLease, got int) {
	var taken []copyKey
	for _, kept := range c.Collected {
		k := copyKey{kept.ID, kept.Item(c.Login).Queue, kept.To}
		if m.spool.copies[k].place == queued && !m.folders.filed(c.Login, k) {
			taken = append(taken, k)
		}
	}
	m.customerDeletes(taken, collected, c.KeepLimit)
	if got != len(taken) {
		fail(1, "%+v has taken %d copies; expected %d", c, got, len(taken))
	}
	if m.folders.loans[c.Login].Session == c.Session {
		delete(m.folders.loans, c.Login)
	}
}

// checkLoans: a queue that was put off for a loan is tried when that ends (6).
func (m *folderModel) checkLoans(node *replica) {
	for _, login := range logins {
		l, err := folders.Reader{R: node.store}.Lease(login)
		if must(err); l != m.loans[login].Lease {
			fail(2, "the lease of %s is %+v, want %+v", login, l, m.loans[login].Lease)
		}
		name := spool.AccountQueue(login)
		if !m.putOff[name] {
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

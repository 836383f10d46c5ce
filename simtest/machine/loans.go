package machine

import (
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// loan is an account's mail in the hands of a client.
type loan struct {
	folders.Loan
	met    bool // a push was at work at some time since it began
	pushed bool // one has begun since
}

// lent reports a queue on which no push may begin.
func (m *folderModel) lent(q spool.QueueName) bool {
	l := m.loans[q.Login()]
	return q.IsAccount() && l.Queue && l.Until > m.now
}

// pushes notes a session that begins or ends.
func (m *folderModel) pushes(q spool.QueueName, begins bool) {
	delete(m.putOff, q)
	if l, ok := m.loans[q.Login()]; ok && q.IsAccount() {
		l.met, l.pushed = true, l.pushed || begins
		m.loans[q.Login()] = l
	}
}

func (m *mailboxModel) borrow(c folders.Borrow, r machine.Reply) {
	_, there := m.accounts[c.Login]
	if want(r.Err, !there, mail.NotFound); !there {
		return
	}
	got, was, q := answer[folders.Borrowed](r), m.folders.loans[c.Login], spool.AccountQueue(c.Login)
	mine := folders.Borrowed{Loan: was.Loan}
	if was.Until <= m.now || was.Session == c.Ended || m.now.Sub(was.Heard) >= folders.Silence {
		l := folders.Loan{Session: got.Loan.Session, Node: c.Node, Since: m.now, Until: m.now.Add(folders.LoanLife), Heard: m.now}
		for _, k := range m.spool.offered(c.Login) {
			l.Queue = l.Queue || k.queue == q
		}
		mine = folders.Borrowed{Loan: l, Granted: true, Pushing: l.Queue && m.spool.live(q)}
		m.folders.loans[c.Login] = loan{Loan: l}
	}
	if got != mine || got.Granted && got.Loan.Session <= was.Session {
		fail(2, "%+v was answered with %+v; expected %+v", c, got, mine)
	}
}

func (m *mailboxModel) renew(c folders.Renew, got folders.Borrowed) {
	l, q := m.folders.loans[c.Login], spool.AccountQueue(c.Login)
	mine := folders.Borrowed{Loan: l.Loan, Granted: l.Session == c.Session}
	queue := l.Queue && !c.NoQueue
	if mine.Granted && queue && l.Until <= m.now {
		// Of a push that began before the loan, its node's clock says when.
		mine.Granted = !l.pushed && !m.spool.live(q) && (got.Granted || !l.met)
	}
	if mine.Granted {
		l.Queue, l.Until, l.Heard = queue, m.now.Add(folders.LoanLife), m.now.Add(-c.Silent)
		mine.Loan, mine.Pushing, m.folders.loans[c.Login] = l.Loan, queue && m.spool.live(q), l
	}
	if got != mine {
		fail(2, "%+v was answered with %+v; expected %+v", c, got, mine)
	}
}

// giveBack: what a client keeps has left, unless it was put into a folder.
func (m *mailboxModel) giveBack(c folders.Return, got int) {
	var taken []copyKey
	for _, kept := range c.Kept {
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
		l, err := folders.Reader{R: node.store}.Loan(login)
		if must(err); l != m.loans[login].Loan {
			fail(2, "the lease of %s is %+v, want %+v", login, l, m.loans[login].Loan)
		}
		name := spool.AccountQueue(login)
		if !m.putOff[name] {
			continue
		}
		q, _, err := node.spool().Queue(name)
		must(err)
		limit := max(m.now, q.Quiet)
		if l.Queue {
			limit = max(limit, l.Until)
		}
		if q.Next == 0 || q.Next > limit {
			fail(6, "queue %s was postponed for a lease and is next tried at %d; want at most %d", name, q.Next, limit)
		}
	}
}

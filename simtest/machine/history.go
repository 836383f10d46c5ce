package machine

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// What the history must tell: of each message that came by Arrive what became of its copies,
// and each attempt that was refused.

// told is one attempt for one account.
type attempt struct {
	id    mail.ID // of the message, or of the Note
	login mail.Login
}

// past is when each was made, and how many of a Note there were.
type past map[attempt]struct {
	at    mail.Time
	times int
}

func (p past) add(id mail.ID, login mail.Login, at mail.Time) {
	row := p[attempt{id, login}]
	row.at, row.times = at, row.times+1
	p[attempt{id, login}] = row
}

// forget drops what an account has had.
func (p past) forget(login mail.Login) {
	for a := range p {
		if a.login == login {
			delete(p, a)
		}
	}
}

// historyModel predicts the message history.
type historyModel struct {
	*baseModel
	spool *spoolModel

	past     past
	nameless int // messages that nobody had room for
}

func newHistoryModel(base *baseModel, spoolState *spoolModel) *historyModel {
	return &historyModel{
		baseModel: base,
		spool:     spoolState,
		past:      past{},
	}
}

// arrived: a message that came by Arrive has a row for each account that it was for.
func (m *historyModel) arrived(c spool.EnqueueFiltered, r machine.Reply) {
	out, ok := r.Value.(spool.EnqueueResult)
	if !ok || r.Err != nil || out.ID == 0 { // its row has an ID that nobody is told
		if r.Err == nil {
			m.nameless++
		}
		return
	}
	for i, t := range c.Enqueue.Targets {
		login := t.Queue.Login()
		if by := copyOf(c, i).Sender; by != nil && login == "" {
			if _, there := m.accounts[by.Login]; there {
				login = by.Login
			}
		}
		if login != "" && out.Targets[i].Refusal != spool.NoAccount && m.past[attempt{out.ID, login}].times == 0 {
			m.past.add(out.ID, login, m.now)
		}
	}
}

func (m *historyModel) note(index uint64, c history.RecordRefusals, r machine.Reply) {
	want(r.Err, c.Check() != nil, mail.Invalid)
	for _, a := range c.Attempts {
		if _, there := m.accounts[a.Login]; !there {
			a.Login = ""
		}
		if r.Err == nil {
			m.past.add(mail.NewID(index, 0), a.Login, m.now)
		}
	}
}

func (m *historyModel) expireHistory(c history.Expire, r machine.Reply) {
	want(r.Err, c.Limit < 1, mail.Invalid)
	if r.Err != nil || c.Limit < history.MaxExpireBatch {
		return
	}
	if answer[history.ExpireResult](r).More {
		fail(0, "an expiry of %d rows of the history left some", c.Limit)
	}
	for a, row := range m.past {
		if row.at <= m.now.Add(-c.Retention) {
			delete(m.past, a)
		}
	}
}

// chronicle is what the history is told beside mail.
func (g *spoolGenerator) chronicle() []proposal {
	if g.rng.IntN(3) == 0 {
		whole := proposal{fields: history.Expire{Retention: 20 * time.Hour, Limit: history.MaxExpireBatch}}
		return []proposal{{fields: history.Expire{Retention: 20 * time.Hour, Limit: g.rng.IntN(9)}}, whole}
	}
	c := history.RecordRefusals{}
	for i := range g.rng.IntN(4) {
		c.Attempts = append(c.Attempts, history.Attempt{Login: pick(g.rng, append(logins, "")...), From: "refused@world.example", Client: netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}),
			Verdict: pick(g.rng, history.Reject, history.Defer, history.Defer, history.Defer, history.Accept)})
	}
	return []proposal{{fields: c}}
}

// checkHistory compares what the history tells with what happened.
func (m *historyModel) checkHistory(node *replica) {
	have, nameless := past{}, 0
	q := history.Query{AllAccounts: true}
	for at := (history.Cursor{}); ; {
		page, err := history.Reader{R: node.store}.Search(&q, at, 50)
		must(err)
		if page.Damaged > 0 {
			fail(0, "%d rows of the history are damaged", page.Damaged)
		}
		for _, e := range page.Entries {
			if _, ok := m.past[attempt{e.AttemptID.ID, e.Login}]; !ok && e.State == history.StateRefused && e.From != "refused@world.example" {
				nameless++ // nobody had room
				continue
			}
			have.add(e.AttemptID.ID, e.Login, e.At)
			m.checkEntry(&e)
		}
		if at = page.Next; !page.More {
			break
		}
	}
	for a, row := range m.past {
		if have[a] != row {
			fail(0, "the history has %+v for %s, and must have %+v", have[a], a, row)
		}
		delete(have, a)
	}
	if len(have) > 0 || nameless > m.nameless*len(logins) {
		fail(0, "the history has events that never happened: %v, and %d quota rejections", have, nameless)
	}
}

func (a attempt) String() string { return fmt.Sprintf("%s of %q", a.id, a.login) }

// checkEntry: the last that the history tells of each recipient is where his copy is.
func (m *historyModel) checkEntry(e *history.Entry) {
	if e.State == history.StateRefused {
		return
	}
	for _, to := range e.To {
		var last history.EventKind
		for _, event := range e.Events {
			if slices.Contains(event.To, to) {
				last = event.Kind
			}
		}
		f, kept := m.fateOf(e, to)
		if joined, ok := m.spool.copies[copyKey{e.AttemptID.ID, spool.MailboxQueue(e.Login), to}]; ok && f.place == collected && last != history.Collected {
			f = joined // he has filed it with the same message for another address, and it went on from there
		}
		if f.hushed {
			f.place = queued
		}
		failed := slices.Contains([]place{owed, told, waived, nobody}, f.place) && !f.sent
		ok := map[history.EventKind]bool{
			0: f.place == queued && kept == (e.Verdict == history.Quarantine), history.Quarantined: f.place == queued && kept,
			history.Restored: f.place == queued && !kept, history.Released: f.place == queued && !kept, history.Forwarded: f == fate{}, // by another ID
			history.Expired:   f.place == gone && kept,
			history.Delivered: f.sent, history.Bounced: failed,
			history.Removed: f.place == removed || f.place == gone, history.Purged: f.place == gone || failed,
			history.Collected: f.place == collected, history.Deleted: f.place == deleted,
		}
		if !ok[last] {
			fail(0, "the history says that %s for %s was last %q, and it is %+v", e.AttemptID, to, cmp.Or(last.String(), "queued"), f)
		}
	}
}

// fateOf is what became of a recipient's copy, and whether that was in quarantine.
func (m *historyModel) fateOf(e *history.Entry, to mail.Address) (f fate, kept bool) {
	his := []spool.QueueName{spool.AccountQueue(e.Login), spool.MailboxQueue(e.Login), spool.QuarantineQueue(e.Login)}
	for _, q := range slices.Concat(his, queues) { // what he has sent waits in those to the world
		if f, ok := m.spool.copies[copyKey{e.AttemptID.ID, q, to}]; ok && f.place != renamed {
			return f, q.IsQuarantine()
		}
	}
	return fate{}, false
}

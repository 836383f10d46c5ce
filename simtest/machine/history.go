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

// This file models the history. It must record the outcome of each copy of a filtered message, and every refused
// attempt.

// attemptKey identifies the attempts that one command recorded for one account.
type attemptKey struct {
	id    mail.ID // ID of the message or of the RecordRefusals command
	login mail.Login
}

// attemptLog holds the time and number of the attempts for each key. Only RecordRefusals records more than one.
type attemptLog map[attemptKey]struct {
	at    mail.Time
	count int
}

func (l attemptLog) add(id mail.ID, login mail.Login, at mail.Time) {
	rec := l[attemptKey{id, login}]
	rec.at, rec.count = at, rec.count+1
	l[attemptKey{id, login}] = rec
}

// removeAccount deletes an account's attempts.
func (l attemptLog) removeAccount(login mail.Login) {
	for a := range l {
		if a.login == login {
			delete(l, a)
		}
	}
}

// historyModel predicts the message history.
type historyModel struct {
	*baseModel
	spool *spoolModel

	attempts  attemptLog
	withoutID int // messages that every target refused, and that therefore got no ID
}

func newHistoryModel(base *baseModel, spoolState *spoolModel) *historyModel {
	return &historyModel{
		baseModel: base,
		spool:     spoolState,
		attempts:  attemptLog{},
	}
}

// recordEnqueue expects one history record for each account that a filtered message involves.
func (m *historyModel) recordEnqueue(c spool.EnqueueFiltered, r machine.Reply) {
	out, ok := r.Value.(spool.EnqueueResult)
	if !ok || r.Err != nil || out.ID == 0 { // the reply does not reveal the ID of its history record
		if r.Err == nil {
			m.withoutID++
		}
		return
	}
	for i, t := range c.Enqueue.Targets {
		login := t.Queue.Login()
		if sender := copyOf(c, i).Sender; sender != nil && login == "" {
			if _, exists := m.accounts[sender.Login]; exists {
				login = sender.Login
			}
		}
		if login != "" && out.Targets[i].Refusal != spool.NoAccount && m.attempts[attemptKey{out.ID, login}].count == 0 {
			m.attempts.add(out.ID, login, m.now)
		}
	}
}

func (m *historyModel) recordRefusals(index uint64, c history.RecordRefusals, r machine.Reply) {
	expectErr(r.Err, c.Check() != nil, mail.Invalid)
	for _, a := range c.Attempts {
		if _, exists := m.accounts[a.Login]; !exists {
			a.Login = ""
		}
		if r.Err == nil {
			m.attempts.add(mail.NewID(index, 0), a.Login, m.now)
		}
	}
}

func (m *historyModel) expire(c history.Expire, r machine.Reply) {
	expectErr(r.Err, c.Limit < 1, mail.Invalid)
	if r.Err != nil || c.Limit < history.MaxExpireBatch {
		return
	}
	if mustResult[history.ExpireResult](r).More {
		fail(0, "an expiry of %d rows of the history left some", c.Limit)
	}
	for a, rec := range m.attempts {
		if rec.at <= m.now.Add(-c.Retention) {
			delete(m.attempts, a)
		}
	}
}

// historyCommands generates commands that record refusals or expire the history.
func (g *spoolGenerator) historyCommands() []proposal {
	if g.rng.IntN(3) == 0 {
		full := proposal{payload: history.Expire{Retention: 20 * time.Hour, Limit: history.MaxExpireBatch}}
		return []proposal{{payload: history.Expire{Retention: 20 * time.Hour, Limit: g.rng.IntN(9)}}, full}
	}
	c := history.RecordRefusals{}
	for i := range g.rng.IntN(4) {
		c.Attempts = append(c.Attempts, history.Attempt{Login: pick(g.rng, append(logins, "")...), From: "refused@world.example", Client: netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}),
			Verdict: pick(g.rng, history.Reject, history.Defer, history.Defer, history.Defer, history.Accept)})
	}
	if len(c.Attempts)%2 == 1 {
		c.Attempts[0].Headers.MessageID = tracedMessageID
		return []proposal{{payload: c.Traced()}}
	}
	return []proposal{{payload: c}}
}

// tracedMessageID is the Message-ID of all generated mail that has one.
const tracedMessageID = "<1@world.example>"

// checkHistory compares the stored history with the model.
func (m *historyModel) checkHistory(node *replica) {
	have, withoutID := attemptLog{}, 0
	q := history.Query{AllAccounts: true}
	for cursor := (history.Cursor{}); ; {
		page, err := history.Reader{R: node.store}.Search(&q, cursor, 50)
		must(err)
		if page.Damaged > 0 {
			fail(0, "%d rows of the history are damaged", page.Damaged)
		}
		for _, e := range page.Entries {
			if _, ok := m.attempts[attemptKey{e.AttemptID.ID, e.Login}]; !ok && e.State == history.StateRefused && e.From != "refused@world.example" {
				withoutID++ // every target refused the message
				continue
			}
			have.add(e.AttemptID.ID, e.Login, e.At)
			m.checkEntry(&e)
		}
		if cursor = page.Next; !page.More {
			break
		}
	}
	for a, rec := range m.attempts {
		if have[a] != rec {
			fail(0, "the history has %+v for %s, and must have %+v", have[a], a, rec)
		}
		delete(have, a)
	}
	if len(have) > 0 || withoutID > m.withoutID*len(logins) {
		fail(0, "the history has events that never happened: %v, and %d quota rejections", have, withoutID)
	}
}

func (a attemptKey) String() string { return fmt.Sprintf("%s of %q", a.id, a.login) }

// checkEntry checks that each recipient's last event matches the state of its copy.
func (m *historyModel) checkEntry(e *history.Entry) {
	if e.State == history.StateRefused {
		return
	}
	for _, to := range e.To {
		var last history.EventKind
		for _, event := range e.Events {
			if slices.Contains(event.To, to) && event.Kind != history.Rescanned {
				last = event.Kind
			}
		}
		if last == history.Forwarded && m.spool.copies[copyKey{e.AttemptID.ID, spool.QuarantineQueue(e.Login), to}].alsoForwarded {
			continue
		}
		status, quarantined := m.statusOf(e, to)
		if merged, ok := m.spool.copies[copyKey{e.AttemptID.ID, spool.MailboxQueue(e.Login), to}]; ok && status.state == stateFetched && last != history.Collected {
			status = merged // the copy was filed by merging it into the same message in the mailbox, so follow it there
		}
		if status.notInHistory {
			status.state = stateQueued
		}
		failed := slices.Contains([]copyState{stateDSNPending, stateDSNSent, stateDSNDiscarded, stateFailedNoDSN, stateReturnPending}, status.state) && !status.sent
		ok := map[history.EventKind]bool{
			0: status.state == stateQueued && quarantined == (e.Verdict == history.Quarantine), history.Quarantined: status.state == stateQueued && quarantined,
			history.Restored: status.state == stateQueued && !quarantined, history.Released: status.state == stateQueued && !quarantined, history.Forwarded: status == copyStatus{}, // forwarded under another ID
			history.Expired:   status.state == statePurged && quarantined,
			history.Delivered: status.sent, history.Bounced: failed,
			history.Removed: status.state == stateRemoved || status.state == statePurged, history.Purged: status.state == statePurged || failed,
			history.Skipped:   status.state == stateNotKept,
			history.Collected: status.state == stateFetched, history.Deleted: status.state == stateDeleted,
		}
		if !ok[last] {
			fail(0, "the history says that %s for %s was last %q, and it is %+v", e.AttemptID, to, cmp.Or(last.String(), "queued"), status)
		}
	}
}

// statusOf returns the status of a recipient's copy, and reports whether that copy belongs to a quarantine.
func (m *historyModel) statusOf(e *history.Entry, to mail.Address) (status copyStatus, quarantined bool) {
	ownQueues := []spool.QueueName{spool.AccountQueue(e.Login), spool.MailboxQueue(e.Login), spool.QuarantineQueue(e.Login)}
	for _, q := range slices.Concat(ownQueues, queues) { // mail sent by the account is in the outbound queues
		key := copyKey{e.AttemptID.ID, q, to}
		if m.spool.untracked[key] {
			return copyStatus{state: stateRemoved}, false
		}
		if status, ok := m.spool.copies[key]; ok && status.state != stateMoved {
			return status, q.IsQuarantine()
		}
	}
	return copyStatus{}, false
}

package machine

import (
	"maps"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// claim checks who is given a queue. Whether it is kept quiet for an operator is
// read from the reply: that is over within seconds.
func (m *spoolModel) claim(c spool.Claim, got spool.ClaimResult) {
	was := m.claims[c.Queue]
	own := c.Session != 0 && was.Session == c.Session && was.Node == c.Node
	expect := spool.Granted
	switch {
	case !c.Queue.IsPushed():
		expect = spool.NotPushed
	case m.waiting(c.Queue) == 0:
		expect = spool.Empty
	case own && m.live(c.Queue): // also of a session that was asked to end
	case m.held(c.Queue):
		expect = spool.Held
	case m.live(c.Queue):
		expect = spool.AlreadyClaimed
	case m.folders.lent(c.Queue), m.suspended(c.Queue):
		expect = spool.Held
	}
	if got.Denial != expect && !(expect == spool.Granted && got.Denial == spool.Held) {
		fail(2, "a claim of %s was answered with %d; expected %d", c.Queue, got.Denial, expect)
	}
	if got.Denial != spool.Granted {
		m.folders.putOff[c.Queue] = got.Denial == spool.Held && m.folders.lent(c.Queue)
		return
	}
	m.folders.pushes(c.Queue, !own || !m.live(c.Queue))
	if got.Until != m.now.Add(c.TTL) || c.Session != 0 && got.Session != c.Session || m.numbers[got.Session] && !own {
		fail(2, "a claim of %s for %s was answered with %+v", c.Queue, c.TTL, got)
	}
	m.numbers[got.Session] = true
	if !own && got.Cause == spool.CauseLogin && c.Queue.IsAccount() {
		login := c.Queue.Login()
		if m.tries[login]++; m.tries[login] > m.triggers[login] {
			fail(5, "account %s was tried for a login %d times, and %d logins can be the reason", login, m.tries[login], m.triggers[login])
		}
	}
	if c.RecordEnd && !own {
		m.stops.begins(m, c.Queue)
	}
	m.claims[c.Queue] = spool.ActiveClaim{Node: c.Node, Session: got.Session, Until: got.Until}
	if !m.held(c.Queue) {
		delete(m.holds, c.Queue)
	}
}

// stale checks what a session is told about its claim. One whose time has passed
// and that nobody else took may be told either.
func (m *spoolModel) stale(q spool.QueueName, session uint64, told bool) {
	mine := m.claims[q].Session == session
	if !mine && !told || mine && m.live(q) && told {
		fail(0, "session %d of %s reports its claim as lost: %v; the claim is %+v", session, q, told, m.claims[q])
	}
}

func (m *spoolModel) settle(c spool.Settle, out spool.SettleResult, keeps bool) {
	m.stale(c.Queue, c.Session, out.Stale)
	left, debts := 0, 0
	for _, res := range c.Results {
		it := spool.Item{Queue: c.Queue, ID: res.ID}
		msg := m.queues[it]
		if msg == nil {
			continue
		}
		for _, rr := range res.To {
			i := slices.IndexFunc(msg.to, func(r mail.Recipient) bool { return r.Address == rr.Address })
			if i < 0 || out.Stale && rr.Status != spool.Sent || rr.Status == spool.Deferred {
				continue
			}
			k := copyKey{it.ID, it.Queue, rr.Address}
			if rr.Status == spool.Failed {
				m.failed(it, msg, msg.to[i])
				if keeps {
					m.keep(it, msg, msg.to[i])
				}
			} else if rr.Relayed && msg.to[i].Notify.OnSuccess() && !msg.null {
				m.copies[k] = fate{place: owed, sent: true}
			} else {
				m.copies[k] = fate{place: done, sent: true}
			}
			if m.copies[k].place == owed {
				debts++
			}
			msg.to = slices.Delete(msg.to, i, i+1)
		}
		if len(msg.to) == 0 {
			delete(m.queues, it)
			left++
		}
	}
	if out.Removed != left || out.PendingDSNs != debts {
		fail(1, "a report about %s was answered with %+v; expected %d messages less and %d more to tell", c.Queue, out, left, debts)
	}
}

func (m *spoolModel) finish(c spool.Finish, out spool.FinishResult) {
	if len(c.Results) > 0 {
		m.settle(spool.Settle{Queue: c.Queue, Session: c.Session, Results: c.Results}, out.Settled, false)
	}
	m.stale(c.Queue, c.Session, out.Stale)
	if out.Stale {
		return
	}
	if out.Remaining != m.waiting(c.Queue) {
		fail(1, "queue %s is said to hold %d messages after a session; it holds %d", c.Queue, out.Remaining, m.waiting(c.Queue))
	}
	delete(m.claims, c.Queue)
	m.folders.pushes(c.Queue, false)
}

func (m *spoolModel) sweep(c spool.Sweep, r machine.Reply) {
	want(r.Err, c.Limit < 1, mail.Invalid)
	if r.Err == nil && answer[spool.SweepResult](r).Repaired != 0 {
		fail(6, "a sweep found %d queues without a next event", answer[spool.SweepResult](r).Repaired)
	}
}

// wholeExpiry is a limit that leaves nothing behind.
const wholeExpiry = 500

// expire: a town asks for a little only together with a whole expiry behind it.
func (m *spoolModel) expire(c spool.Expire, r machine.Reply) {
	want(r.Err, c.Limit < 1, mail.Invalid)
	if c.Limit != wholeExpiry {
		return
	}
	if answer[spool.ExpireResult](r).More {
		fail(0, "an expiry of %d rows left some", c.Limit)
	}
	for _, it := range items(m.queues) {
		switch msg := m.queues[it]; {
		case msg.expires == 0 || msg.expires > m.now:
		case it.Queue.IsQuarantine(): // without a word
			m.put(it, msg, gone)
			delete(m.queues, it)
		case c.SkipHeld && msg.held: // whoever is at work on the queue passes it over
			msg.expires = m.now.Add(24 * time.Hour)
		case c.SkipStoppedQueues && m.stops.spare(m, it, msg) > m.now:
			msg.expires = m.stops.spare(m, it, msg)
		case m.live(it.Queue): // it may be on the wire
			msg.expires = m.claims[it.Queue].Until
		default:
			if m.giveUp(it, msg); !c.ReportBounces {
				m.hush(it, msg)
			}
		}
	}
	for id, s := range maps.Clone(m.staged) {
		if s.until <= m.now {
			delete(m.staged, id)
		}
	}
	for it, at := range maps.Clone(m.trashEnd) {
		if at <= m.now {
			m.purge(it)
		}
	}
	for s, until := range maps.Clone(m.rules) {
		if until != 0 && until <= m.now {
			delete(m.rules, s)
		}
	}
}

// hush: the history is not told that a message went back.
func (m *spoolModel) hush(it spool.Item, msg *message) {
	for _, to := range msg.to {
		k := copyKey{it.ID, it.Queue, to.Address}
		f := m.copies[k]
		f.hushed = true
		m.copies[k] = f
	}
}

// purge forgets a removed message for good.
func (m *spoolModel) purge(it spool.Item) {
	for _, to := range m.trash[it].to {
		if k := (copyKey{it.ID, it.Queue, to.Address}); m.returned[k] {
			delete(m.returned, k)
		} else {
			m.copies[k] = fate{place: gone}
		}
	}
	m.forgetTrash(it)
}

func (m *spoolModel) act(c spool.Act, out spool.ActResult, keeps bool) {
	var mine spool.ActResult
	for _, it := range c.Items {
		if c.Action == spool.ActRequeue {
			m.requeue(it, &mine)
			m.book.reopenRule(m.queues[spool.Item{Queue: it.Queue.RestoreTarget(), ID: it.ID}])
			continue
		}
		if c.Action == spool.ActPurge {
			if m.trash[it] == nil {
				mine.Missing++
				continue
			}
			m.purge(it)
			mine.Done++
			continue
		}
		msg := m.queues[it]
		switch {
		case msg == nil:
			mine.Missing++
			continue
		case it.Queue.IsQuarantine() && c.Action != spool.ActRemove:
			mine.Refused = append(mine.Refused, "")
			continue
		case m.live(it.Queue) && (c.Action == spool.ActHold || c.Action == spool.ActBounce || c.Action == spool.ActRemove):
			mine.Busy = append(mine.Busy, it)
			continue
		}
		mine.Done++
		msg.moved = true
		switch c.Action {
		case spool.ActHold:
			msg.held, msg.rule = true, 0
		case spool.ActRelease:
			msg.held = false
		case spool.ActBounce:
			if m.giveUp(it, msg); keeps {
				for _, to := range msg.to {
					m.keep(it, msg, to)
				}
			}
		case spool.ActRemove:
			delete(m.queues, it)
			m.put(it, msg, removed)
			msg.rest = max(msg.expires-m.now, 0)
			if !keeps && !it.Queue.IsQuarantine() { // older builds are to read it
				msg.former()
			}
			for i := 0; keeps && i < len(msg.to); i++ {
				m.folders.savePlacement(copyKey{it.ID, it.Queue, msg.to[i].Address}, msg, it.Queue)
			}
			if before := m.trash[it]; before != nil { // a part of it was returned
				msg.to = append(msg.to, before.to...)
				msg.inheritHold(before)
			}
			m.trash[it], m.trashEnd[it] = msg, m.now.Add(m.set.Spool.TrashRetention)
		}
	}
	if out.Done != mine.Done || out.Missing != mine.Missing || len(out.Refused) != len(mine.Refused) || !slices.Equal(out.Busy, mine.Busy) {
		fail(2, "%s of %v was answered with %+v; expected %+v", c.Action, c.Items, out, mine)
	}
}

func (m *spoolModel) put(it spool.Item, msg *message, p place) {
	for _, to := range msg.to {
		m.copies[copyKey{it.ID, it.Queue, to.Address}] = fate{place: p}
	}
}

func (m *spoolModel) requeue(it spool.Item, out *spool.ActResult) {
	msg := m.trash[it]
	if msg == nil {
		out.Missing++
		return
	}
	inTrash := it
	it.Queue = it.Queue.RestoreTarget()
	rest := m.queues[it]
	if rest == nil && m.charge(it.Queue, msg.size()) != spool.Accepted {
		out.Refused = append(out.Refused, "")
		return
	}
	out.Done++
	m.untell(inTrash, msg)
	m.leaveTrash(inTrash, msg)
	m.put(it, msg, queued)
	if rest != nil {
		others := slices.DeleteFunc(msg.to, func(to mail.Recipient) bool { return slices.Contains(rest.to, to) })
		rest.to, rest.moved = append(rest.to, others...), true
		rest.inheritHold(msg)
		return
	}
	msg.moved = true
	switch {
	case it.Queue.IsOutbound():
		msg.expires = m.now.Add(m.set.Spool.OutboundLifetime)
	case it.Queue.IsQuarantine():
		msg.expires = max(m.now+msg.rest, m.now.Add(24*time.Hour))
	}
	m.queues[it] = msg
}

// keep: what was returned can be brought back, unless nobody would.
func (m *spoolModel) keep(it spool.Item, msg *message, to mail.Recipient) {
	if msg.null && !it.Queue.IsAccount() {
		return
	}
	kept := m.trash[it]
	if kept == nil {
		kept = &message{fields: msg.fields, skip: msg.skip, body: msg.body, cameAs: msg.cameAs, null: msg.null, arrived: msg.arrived, expires: msg.expires}
	}
	kept.to, kept.late, kept.passed = append(kept.to, to), msg.late, msg.passed
	if msg.held {
		kept.held, kept.rule, kept.suspended = true, msg.rule, msg.suspended
	}
	m.folders.savePlacement(copyKey{it.ID, it.Queue, to.Address}, msg, it.Queue)
	m.trash[it], m.trashEnd[it] = kept, m.now.Add(m.set.Spool.TrashRetention)
	m.returned[copyKey{it.ID, it.Queue, to.Address}] = true
}

// untell: the sender of mail that comes back is not told any more that it failed, or was
// told so and is not told again.
func (m *spoolModel) untell(it spool.Item, msg *message) {
	for i := range msg.to {
		to := &msg.to[i]
		k := copyKey{it.ID, it.Queue, to.Address}
		if !m.returned[k] {
			continue
		}
		delete(m.returned, k)
		if m.copies[k].place != owed {
			if to.Notify.OnFailure() && !msg.null {
				if to.Notify &= mail.NotifySuccess; to.Notify == 0 {
					to.Notify = mail.NotifyNever
				}
			}
			continue
		}
		for key, d := range m.debts {
			if key.ID == it.ID && key.Queue == it.Queue && slices.Contains(d.to, to.Address) {
				d.paid = true // what is left of it is owed anew
				m.debts[key] = d
			}
		}
	}
}

func (m *spoolModel) holdQueue(c spool.HoldQueue, err error) {
	want(err, c.Queue.IsQuarantine(), mail.Invalid) // there is nothing to hold
	switch {
	case err != nil:
	case c.Release, c.RecordEnd && c.Until != 0 && c.Until <= m.now: // it is over already
		delete(m.holds, c.Queue)
	default:
		m.holds[c.Queue] = c.Until
	}
}

func (m *spoolModel) suspend(c spool.Suspend, err error) {
	_, there := m.rules[c.Scope]
	want(err, c.Resume && !there, mail.NotFound)
	switch {
	case err != nil:
	case c.Resume:
		delete(m.rules, c.Scope)
	default:
		m.rules[c.Scope] = c.Until
	}
}

func (m *spoolModel) putSettings(s machine.Settings, err error) {
	want(err, s.Check() != nil, mail.Invalid)
	if err == nil {
		m.set = s
		m.retry = max(m.retry, s.Spool.Retry.Microseconds())
	}
}

package machine

import (
	"maps"
	"slices"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// claim checks whether a claim is granted correctly. The model does not track reservations for operator actions,
// which last only seconds, so it accepts Held in place of Granted.
func (m *spoolModel) claim(c spool.Claim, got spool.ClaimResult) {
	prev := m.claims[c.Queue]
	isRenewal := c.Session != 0 && prev.Session == c.Session && prev.Node == c.Node
	expected := spool.Granted
	switch {
	case !c.Queue.IsPushed():
		expected = spool.NotPushed
	case m.queueLen(c.Queue) == 0:
		expected = spool.Empty
	case isRenewal && m.isClaimed(c.Queue): // granted even if the session was asked to stop
	case m.isHeld(c.Queue):
		expected = spool.Held
	case m.isClaimed(c.Queue):
		expected = spool.AlreadyClaimed
	case m.folders.isLeased(c.Queue), m.isSuspended(c.Queue):
		expected = spool.Held
	}
	if got.Denial != expected && !(expected == spool.Granted && got.Denial == spool.Held) {
		fail(2, "a claim of %s was answered with %d; expected %d", c.Queue, got.Denial, expected)
	}
	if got.Denial != spool.Granted {
		m.folders.deniedByLease[c.Queue] = got.Denial == spool.Held && m.folders.isLeased(c.Queue)
		return
	}
	isNew := !isRenewal || !m.isClaimed(c.Queue)
	isPartial := got.Cause == spool.CauseOtherRoutes // protocol version 23 does not record it as an attempt
	m.folders.recordPush(c.Queue, isNew && !isPartial)
	if got.Until != m.now.Add(c.TTL) || c.Session != 0 && got.Session != c.Session || m.sessionIDs[got.Session] && !isRenewal {
		fail(2, "a claim of %s for %s was answered with %+v", c.Queue, c.TTL, got)
	}
	m.sessionIDs[got.Session] = true
	if !isRenewal && got.Cause == spool.CauseLogin && c.Queue.IsAccount() {
		login := c.Queue.Login()
		if m.loginClaims[login]++; m.loginClaims[login] > m.loginTriggers[login] {
			fail(5, "account %s was tried for a login %d times, and %d logins can be the reason", login, m.loginClaims[login], m.loginTriggers[login])
		}
	}
	if c.RecordEnd && !isRenewal {
		m.grace.recordSessionStart(m, c.Queue)
	}
	if !isRenewal {
		m.forgetRecalls(c.Queue)
	}
	m.claims[c.Queue] = spool.ActiveClaim{Node: c.Node, Session: got.Session, Until: got.Until}
	if !m.isHeld(c.Queue) {
		delete(m.holds, c.Queue)
	}
}

// checkStale checks the Stale flag returned to a session. Either value is allowed if its claim has expired and no
// other session has claimed the queue.
func (m *spoolModel) checkStale(q spool.QueueName, session uint64, reportedStale bool) {
	ownsClaim := m.claims[q].Session == session
	if !ownsClaim && !reportedStale || ownsClaim && m.isClaimed(q) && reportedStale {
		fail(0, "session %d of %s reports its claim as lost: %v; the claim is %+v", session, q, reportedStale, m.claims[q])
	}
}

func (m *spoolModel) settle(c spool.Settle, out spool.SettleResult, toTrash bool) {
	m.checkStale(c.Queue, c.Session, out.Stale)
	if !out.Stale {
		m.confirmRecalls(c)
	}
	dequeued, pending := 0, 0
	for _, res := range c.Results {
		it := spool.Item{Queue: c.Queue, ID: res.ID}
		msg := m.queues[it]
		if msg == nil {
			continue
		}
		withheld := toTrash && msg.isForged() && it.Queue.IsAccount() && m.protocol >= spool.DSNPolicyVersion
		isHeld := msg.held && it.Queue.IsAccount() && m.protocol >= spool.BoundsVersion
		ignoresFailures := out.Stale || isHeld
		var failed []mail.Recipient
		var settled []copyKey
		for _, rr := range res.To {
			i := slices.IndexFunc(msg.to, func(r mail.Recipient) bool { return r.Address == rr.Address })
			if i < 0 || ignoresFailures && rr.Status != spool.Sent || rr.Status == spool.Deferred {
				continue
			}
			k := copyKey{it.ID, it.Queue, rr.Address}
			if rr.Status == spool.Failed {
				failed = append(failed, msg.to[i])
			} else if rr.Relayed && msg.to[i].Notify.OnSuccess() && !msg.nullSender && !withheld {
				m.copies[k] = copyStatus{state: stateDSNPending, sent: true}
			} else {
				m.copies[k] = copyStatus{state: stateDelivered, sent: true}
			}
			settled = append(settled, k)
			msg.to = slices.Delete(msg.to, i, i+1)
		}
		m.failRecipients(it, msg, failed, failureMode{toTrash: toTrash, withheld: withheld})
		for _, k := range settled {
			if m.copies[k].state == stateDSNPending {
				pending++
			}
		}
		if len(msg.to) == 0 {
			delete(m.queues, it)
			dequeued++
		}
	}
	if out.Removed != dequeued || out.PendingDSNs != pending {
		fail(1, "a report about %s was answered with %+v; expected %d messages less and %d more to tell", c.Queue, out, dequeued, pending)
	}
}

func (m *spoolModel) finish(c spool.Finish, out spool.FinishResult) {
	if len(c.Results) > 0 {
		m.settle(spool.Settle{Queue: c.Queue, Session: c.Session, Results: c.Results}, out.Settled, false)
	}
	m.checkStale(c.Queue, c.Session, out.Stale)
	if out.Stale {
		return
	}
	if out.Remaining != m.queueLen(c.Queue) {
		fail(1, "queue %s is said to hold %d messages after a session; it holds %d", c.Queue, out.Remaining, m.queueLen(c.Queue))
	}
	delete(m.claims, c.Queue)
	m.folders.recordPush(c.Queue, false)
}

func (m *spoolModel) sweep(c spool.Sweep, r machine.Reply) {
	expectErr(r.Err, c.Limit < 1, mail.Invalid)
	if r.Err == nil && mustResult[spool.SweepResult](r).Repaired != 0 {
		fail(6, "a sweep found %d queues without a next event", mustResult[spool.SweepResult](r).Repaired)
	}
}

// fullExpiryLimit is an Expire limit large enough to process everything that has expired in a run.
const fullExpiryLimit = 500

// expire models spool.Expire. It ignores a partial expiry, because the simulation always follows that with a full
// one.
func (m *spoolModel) expire(c spool.Expire, r machine.Reply) {
	expectErr(r.Err, c.Limit < 1, mail.Invalid)
	if c.Limit != fullExpiryLimit {
		return
	}
	if mustResult[spool.ExpireResult](r).More {
		fail(0, "an expiry of %d rows left some", c.Limit)
	}
	for _, it := range sortedItems(m.queues) {
		switch msg := m.queues[it]; {
		case msg.expires == 0 || msg.expires > m.now:
		case it.Queue.IsQuarantine(): // expires without a DSN
			m.setState(it, msg, statePurged)
			delete(m.queues, it)
		case c.SkipHeld && msg.held: // sessions skip held mail, so a claim does not matter
			msg.expires = m.now.Add(24 * time.Hour)
		case c.SkipStoppedQueues && m.grace.deadline(m, it, msg) > m.now:
			msg.expires = m.grace.deadline(m, it, msg)
		case m.isClaimed(it.Queue): // the message may be in transit
			msg.expires = m.claims[it.Queue].Until
		default:
			m.bounce(it, msg, failureMode{toTrash: m.protocol >= spool.ForwardingVersion})
			if !c.ReportBounces {
				m.omitFromHistory(it, msg)
			}
		}
	}
	for id, s := range maps.Clone(m.staged) {
		if s.until <= m.now {
			delete(m.staged, id)
		}
	}
	for it, at := range maps.Clone(m.trashExpiry) {
		if at <= m.now {
			m.purge(it)
		}
	}
	for s, until := range maps.Clone(m.suspensions) {
		if until != 0 && until <= m.now {
			delete(m.suspensions, s)
		}
	}
}

// omitFromHistory marks a message's copies as bounced without a history event.
func (m *spoolModel) omitFromHistory(it spool.Item, msg *message) {
	for _, to := range msg.to {
		k := copyKey{it.ID, it.Queue, to.Address}
		status := m.copies[k]
		status.notInHistory = true
		m.copies[k] = status
	}
}

// purge permanently deletes a message from the trash.
func (m *spoolModel) purge(it spool.Item) {
	for _, to := range m.trash[it].to {
		if k := (copyKey{it.ID, it.Queue, to.Address}); m.bounced[k] {
			delete(m.bounced, k)
		} else {
			m.copies[k] = copyStatus{state: statePurged}
		}
	}
	m.removeTrashRecord(it)
}

func (m *spoolModel) act(c spool.Act, out spool.ActResult, toTrash bool) {
	var expected spool.ActResult
	for _, it := range c.Items {
		if c.Action == spool.ActRequeue {
			m.requeue(it, &expected)
			m.rules.reopenRule(m.queues[spool.Item{Queue: it.Queue.RestoreTarget(), ID: it.ID}])
			continue
		}
		if c.Action == spool.ActPurge {
			if m.trash[it] == nil {
				expected.Missing++
				continue
			}
			m.purge(it)
			expected.Done++
			continue
		}
		msg := m.queues[it]
		switch {
		case msg == nil:
			delete(m.recalls, it)
			expected.Missing++
			continue
		case it.Queue.IsQuarantine() && c.Action != spool.ActRemove:
			expected.Refused = append(expected.Refused, "")
			continue
		case (c.Action == spool.ActHold || c.Action == spool.ActBounce || c.Action == spool.ActRemove) && !m.recall(it):
			expected.Busy = append(expected.Busy, it)
			continue
		}
		expected.Done++
		msg.operatorChanged = true
		switch c.Action {
		case spool.ActHold:
			msg.held, msg.rule, msg.suspended = true, 0, false
		case spool.ActRelease:
			msg.held = false
			msg.virus = false
		case spool.ActBounce:
			m.bounce(it, msg, failureMode{toTrash: toTrash, byOperator: true})
		case spool.ActRemove:
			m.dequeue(it)
			m.setState(it, msg, stateRemoved)
			msg.remainingTTL = max(msg.expires-m.now, 0)
			if !toTrash && !it.Queue.IsQuarantine() {
				msg.stripForLegacyTrash()
				for _, to := range msg.to {
					m.untracked[copyKey{it.ID, it.Queue, to.Address}] = true
				}
			}
			for i := 0; toTrash && i < len(msg.to); i++ {
				m.folders.savePlacement(copyKey{it.ID, it.Queue, msg.to[i].Address}, msg, it.Queue)
			}
			if before := m.trash[it]; before != nil { // some recipients bounced earlier
				msg.to = append(msg.to, before.to...)
				msg.inheritHold(before)
			}
			m.trash[it], m.trashExpiry[it] = msg, m.now.Add(m.settings.Spool.TrashRetention)
		}
	}
	if out.Done != expected.Done || out.Missing != expected.Missing || len(out.Refused) != len(expected.Refused) || !slices.Equal(out.Busy, expected.Busy) {
		fail(2, "%s of %v was answered with %+v; expected %+v", c.Action, c.Items, out, expected)
	}
}

func (m *spoolModel) setState(it spool.Item, msg *message, state copyState) {
	for _, to := range msg.to {
		m.copies[copyKey{it.ID, it.Queue, to.Address}] = copyStatus{state: state}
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
	existing := m.queues[it]
	if existing == nil && m.checkQuota(it.Queue, msg.size()) != spool.Accepted {
		out.Refused = append(out.Refused, "")
		return
	}
	out.Done++
	m.cancelDSN(inTrash, msg)
	msg.dsnWithheld = false
	m.restoreFromTrash(inTrash, msg)
	m.setState(it, msg, stateQueued)
	if existing != nil {
		others := slices.DeleteFunc(msg.to, func(to mail.Recipient) bool { return slices.Contains(existing.to, to) })
		existing.to, existing.operatorChanged = append(existing.to, others...), true
		existing.inheritHold(msg)
		return
	}
	msg.operatorChanged = true
	switch {
	case it.Queue.IsOutbound():
		msg.expires = m.now.Add(m.settings.Spool.OutboundLifetime)
	case it.Queue.IsQuarantine():
		msg.expires = max(m.now+msg.remainingTTL, m.now.Add(24*time.Hour))
	}
	m.queues[it] = msg
}

// keepsBounced reports whether the trash keeps the failed recipients of a message. It omits outbound mail from the null
// sender, unless that is forwarded.
func (m *spoolModel) keepsBounced(q spool.QueueName, msg *message, failed []mail.Recipient) bool {
	keepsStored := q.IsMailbox() && m.protocol >= spool.TrashStoredVersion
	isForwarded := slices.ContainsFunc(failed, func(to mail.Recipient) bool { return to.Forwarding != nil })
	return !msg.nullSender || q.IsAccount() || keepsStored || isForwarded
}

// trashBounced puts a bounced recipient into the trash.
func (m *spoolModel) trashBounced(it spool.Item, msg *message, to mail.Recipient) {
	trashed := m.trash[it]
	if trashed == nil {
		trashed = &message{headers: msg.headers, skipBytes: msg.skipBytes, body: msg.body, bodyID: msg.bodyID, nullSender: msg.nullSender, arrivedAt: msg.arrivedAt, expires: msg.expires}
	}
	trashed.to, trashed.delayWarned, trashed.forwarded = append(trashed.to, to), msg.delayWarned, msg.forwarded
	trashed.authenticated = msg.authenticated
	if msg.held {
		trashed.held, trashed.rule, trashed.suspended = true, msg.rule, msg.suspended
		trashed.virus = msg.virus
	}
	m.folders.savePlacement(copyKey{it.ID, it.Queue, to.Address}, msg, it.Queue)
	m.trash[it], m.trashExpiry[it] = trashed, m.now.Add(m.settings.Spool.TrashRetention)
	m.bounced[copyKey{it.ID, it.Queue, to.Address}] = true
}

// cancelDSN models requeuing bounced mail. A pending DSN or return is canceled. If the DSN was already sent, further
// failure DSNs are disabled.
func (m *spoolModel) cancelDSN(it spool.Item, msg *message) {
	for i := range msg.to {
		to := &msg.to[i]
		k := copyKey{it.ID, it.Queue, to.Address}
		if !m.bounced[k] {
			continue
		}
		delete(m.bounced, k)
		if state := m.copies[k].state; state != stateDSNPending && state != stateReturnPending {
			if to.Notify.OnFailure() && !msg.nullSender && !msg.dsnWithheld {
				if to.Notify &= mail.NotifySuccess; to.Notify == 0 {
					to.Notify = mail.NotifyNever
				}
			}
			continue
		}
		for key, d := range m.pendingDSNs {
			if key.ID == it.ID && key.Queue == it.Queue && slices.Contains(d.to, to.Address) {
				d.settled = true // its other recipients move to a new pending DSN
				m.pendingDSNs[key] = d
			}
		}
	}
}

func (m *spoolModel) holdQueue(c spool.HoldQueue, err error) {
	expectErr(err, c.Queue.IsQuarantine(), mail.Invalid) // a quarantine has no delivery to hold
	switch {
	case err != nil:
	case c.Release, c.RecordEnd && c.Until != 0 && c.Until <= m.now: // an already expired hold acts as a release
		delete(m.holds, c.Queue)
	default:
		m.holds[c.Queue] = c.Until
	}
}

func (m *spoolModel) suspend(c spool.Suspend, err error) {
	_, exists := m.suspensions[c.Scope]
	expectErr(err, c.Resume && !exists, mail.NotFound)
	switch {
	case err != nil:
	case c.Resume:
		delete(m.suspensions, c.Scope)
	default:
		m.suspensions[c.Scope] = c.Until
	}
}

func (m *spoolModel) putSettings(s machine.Settings, err error) {
	expectErr(err, s.Check() != nil, mail.Invalid)
	if err == nil {
		m.settings = s
		m.maxRetry = max(m.maxRetry, s.Spool.Retry.Microseconds())
	}
}

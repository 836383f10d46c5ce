package machine

import (
	"slices"
	"time"

	"bsmtpd/account/capacity"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// This file models the limits of accounts, their warnings, and accounts that defer when full.

// warningState is the model of a quota.Warning.
type warningState struct {
	warned, due             int
	ofMailbox, dueOfMailbox bool
	at                      mail.Time // of the last warning
}

// warnedAt returns the threshold about which the account has been warned at the level of its mailbox, or as a whole.
func (w warningState) warnedAt(isMailbox bool) int {
	if w.warned == quota.CriticalPercent && w.ofMailbox && !isMailbox {
		return quota.WarnPercent
	}
	return w.warned
}

// levelOf returns the usage and limit for mail to q, after adding some bytes to the other queue of its account.
func (m *spoolModel) levelOf(q spool.QueueName, otherBytes int64) (used, limit int64) {
	login := q.Login()
	used, _ = m.usage(login)
	used += otherBytes
	limit = m.quotaOf(login)
	if q.IsAccount() {
		return used - m.overflows[login].Returned, limit
	}
	if m.protocol < capacity.Version || !m.hasPushedDomain(login) {
		return used, limit
	}
	inMailbox, _ := m.totals(func(name spool.QueueName) bool { return name == q })
	return max(inMailbox, used-limit/10), limit - limit/10
}

func (m *spoolModel) hasPushedDomain(login mail.Login) (found bool) {
	for name, owner := range m.domains {
		found = found || owner == login && m.isPushed[name]
	}
	return found
}

// checkQuota predicts whether q's account accepts size more bytes.
func (m *spoolModel) checkQuota(q spool.QueueName, size int64) spool.Refusal {
	return m.checkQuotaBeside(q, size, 0, m.ignoreQuota)
}

// checkQuotaBeside is like checkQuota if the same message has been charged to the account's other queue.
func (m *spoolModel) checkQuotaBeside(q spool.QueueName, size, otherBytes int64, isExempt bool) spool.Refusal {
	login := q.Login()
	if login == "" {
		return spool.Accepted
	}
	if _, ok := m.accounts[login]; !ok {
		return spool.NoAccount
	}
	if q.IsQuarantine() || isExempt {
		return spool.Accepted
	}
	total, _ := m.usage(login)
	used, limit := m.levelOf(q, otherBytes)
	isHalfFull := total+otherBytes+size >= m.quotaOf(login)/2
	if !q.IsAccount() { // a mailbox has a level of its own
		isHalfFull = isHalfFull && used+size >= limit/2
	}
	if _, isKnown := m.beforeCharge[login]; !isKnown && isHalfFull {
		m.beforeCharge[login] = m.warningLevel(login)
	}
	if used+size > limit {
		return spool.OverQuota
	}
	return spool.Accepted
}

// warningLevel returns the level of the mailbox if it is fuller than its account and that is not critical, or else the
// level of the account.
func (m *spoolModel) warningLevel(login mail.Login) quota.Level {
	total, _ := m.usage(login)
	whole := quota.Level{Used: total, Limit: m.quotaOf(login)}
	used, limit := m.levelOf(spool.MailboxQueue(login), 0)
	mailbox := quota.Level{Used: used, Limit: limit, IsMailbox: true}
	if mailbox.Percent() > whole.Percent() && quota.Threshold(total, whole.Limit, 0) < quota.CriticalPercent {
		return mailbox
	}
	return whole
}

// nextWarning returns the threshold of an account's next warning, which is the due or else the current one, the
// threshold that it replaces, and whether it concerns the mailbox.
func (m *spoolModel) nextWarning(login mail.Login) (threshold, prev int, ofMailbox bool) {
	w := m.warnings[login]
	if w.due != 0 {
		return w.due, w.warnedAt(w.dueOfMailbox), w.dueOfMailbox
	}
	level := m.warningLevel(login)
	prev = w.warnedAt(level.IsMailbox)
	return quota.Threshold(level.Used, level.Limit, prev), prev, level.IsMailbox
}

// finishCharges updates the warnings of the accounts that a command has charged or refused while they were half full.
func (m *spoolModel) finishCharges(err error) {
	defer clear(m.beforeCharge)
	if err != nil || m.protocol < capacity.Version {
		return
	}
	for login, before := range m.beforeCharge {
		m.reachLevel(login, before)
		m.reachLevel(login, m.warningLevel(login))
	}
}

func (m *spoolModel) reachLevel(login mail.Login, level quota.Level) {
	w := m.warnings[login]
	if level.IsMailbox && m.now.Sub(w.at) >= 24*time.Hour {
		w.ofMailbox = true
	}
	warned := w.warnedAt(level.IsMailbox)
	threshold := quota.Threshold(level.Used, level.Limit, warned)
	if threshold > max(warned, w.due) {
		w.due = threshold
		w.dueOfMailbox = level.IsMailbox
	}
	w.warned = min(w.warned, threshold)
	m.warnings[login] = w
}

// defersWhenFull reports whether the full queue of target i defers a message.
func (m *spoolModel) defersWhenFull(a spool.EnqueueFiltered, i int) bool {
	q := a.Enqueue.Targets[i].Queue
	return m.settings.Limits.DeferWhenFull && !q.IsQuarantine() && sizeOf(a, i) <= m.quotaOf(q.Login())
}

// keepDeferred accepts the targets that defer a message, or reports that the whole message is deferred.
func (m *spoolModel) keepDeferred(a spool.EnqueueFiltered, refusals []spool.Refusal, isOver []bool) (defersAll bool) {
	if m.protocol < capacity.Version || m.isNotice {
		return false
	}
	var deferring []int
	isDelivered := false
	for i, t := range a.Enqueue.Targets {
		isDelivered = isDelivered || refusals[i] == spool.Accepted && !t.Queue.IsQuarantine()
		if refusals[i] == spool.OverQuota && m.defersWhenFull(a, i) {
			deferring = append(deferring, i)
		}
	}
	if !isDelivered || a.AllOrNone || slices.ContainsFunc(deferring, func(i int) bool { return isOver[i] }) {
		return len(deferring) > 0
	}
	for _, i := range deferring {
		refusals[i] = spool.Accepted
	}
	omitKeptCopies(a.Enqueue.Targets, refusals)
	return false
}

// checkWarnings compares the recorded and the due warnings with the model.
func (m *spoolModel) checkWarnings(node *replica) {
	for _, login := range logins {
		w, err := quota.LastWarning(node.store, login)
		must(err)
		if want := m.warnings[login]; w.Threshold != want.warned || w.Due != want.due {
			fail(0, "account %s has the quota warnings %+v, want %+v", login, w, want)
		}
	}
}

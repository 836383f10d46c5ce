package machine

import (
	"slices"

	"bsmtpd/account/capacity"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// This file models the limits of accounts, their warnings, and accounts that defer when full.

// warningState is the model of a quota.Warning.
type warningState struct{ warned, due int }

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
	if _, isKnown := m.beforeCharge[login]; !isKnown && total+otherBytes+size >= m.quotaOf(login)/2 {
		m.beforeCharge[login] = m.thresholdOf(login)
	}
	if used, limit := m.levelOf(q, otherBytes); used+size > limit {
		return spool.OverQuota
	}
	return spool.Accepted
}

// thresholdOf returns the warning threshold that an account or its mailbox has currently reached.
func (m *spoolModel) thresholdOf(login mail.Login) int {
	total, _ := m.usage(login)
	used, limit := m.levelOf(spool.MailboxQueue(login), 0)
	warned := m.warnings[login].warned
	return max(quota.Threshold(total, m.quotaOf(login), warned), quota.Threshold(used, limit, warned))
}

// finishCharges updates the warnings of the accounts that a command has charged or refused while they were half full.
func (m *spoolModel) finishCharges(err error) {
	defer clear(m.beforeCharge)
	if err != nil || m.protocol < capacity.Version {
		return
	}
	for login, before := range m.beforeCharge {
		m.reachThreshold(login, before)
		m.reachThreshold(login, m.thresholdOf(login))
	}
}

func (m *spoolModel) reachThreshold(login mail.Login, threshold int) {
	w := m.warnings[login]
	if threshold > w.warned {
		w.due = max(w.due, threshold)
	}
	w.warned = min(w.warned, threshold)
	m.warnings[login] = w
}

// defersWhenFull reports whether the full queue of target i defers a message.
func (m *spoolModel) defersWhenFull(a spool.EnqueueFiltered, i int) bool {
	q := a.Enqueue.Targets[i].Queue
	_, limit := m.levelOf(q, 0)
	return m.settings.Limits.DeferWhenFull && !q.IsQuarantine() && sizeOf(a, i) <= limit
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
		if got := (warningState{w.Threshold, w.Due}); got != m.warnings[login] {
			fail(0, "account %s has the quota warnings %+v, want %+v", login, got, m.warnings[login])
		}
	}
}

package machine

import (
	"maps"
	"reflect"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// This file models how a full mailbox affects its forwards.

// omitKeptCopies changes OverQuota to NotKept for each target that only keeps copies of mail that its own forward has
// passed to an accepted target.
func omitKeptCopies(targets []spool.Target, refusals []spool.Refusal) {
	needsCopy := func(kept mail.Recipient) bool {
		if kept.Forwarding == nil {
			return true
		}
		replaces := func(to mail.Recipient) bool { return slices.Contains(kept.Forwarding.KeptFor, to.Address) }
		for i, t := range targets {
			if refusals[i] == spool.Accepted && !t.Queue.IsQuarantine() && slices.ContainsFunc(t.To, replaces) {
				return false
			}
		}
		return true
	}
	for i, t := range targets {
		if refusals[i] == spool.OverQuota && !slices.ContainsFunc(t.To, needsCopy) {
			refusals[i] = spool.NotKept
		}
	}
}

// forwardNotice identifies a pending report about a forward that is not a return.
type forwardNotice struct {
	cause  spool.Item
	report spool.ForwardReport
}

// recordNotKept models the notice that a mailbox gets when it begins to omit copies. cause is an accepted copy.
func (m *spoolModel) recordNotKept(t spool.Target, cause spool.Item) {
	login := t.Queue.Login()
	o := m.overflows[login]
	_, limit := m.levelOf(t.Queue, 0)
	if o.NotKeptQuota == limit {
		return
	}
	o.NotKeptQuota = limit
	m.overflows[login] = o
	m.forwardNotices[forwardNotice{cause, spool.ForwardReport{Kind: spool.ReportNotKept, Source: t.To[0].Forwarding.ForwardSource}}] = true
}

// pauseIfOverQuota models the effect of a return on its forward. report is the stored report about the return.
func (m *spoolModel) pauseIfOverQuota(source mail.ForwardSource, report spool.Item) {
	used, _ := m.usage(source.Login)
	if used <= m.quotaOf(source.Login) {
		return
	}
	m.updateOverflow(source.Login)
	o := m.overflows[source.Login]
	o.UsageAfterReturn = used
	if !slices.Contains(o.Paused, source.Forward) {
		o.Paused = append(o.Paused, source.Forward)
		if source.Forward == "" {
			m.forwardNotices[forwardNotice{report, spool.ForwardReport{Kind: spool.ReportPaused, Source: source}}] = true
		}
	}
	m.overflows[source.Login] = o
}

// notKeptResetPercent is the share of the quota below which the notice about omitted copies can be sent again.
const notKeptResetPercent = 70

// updateOverflow resumes an account's forwards and resets its notice, if it has enough space.
func (m *spoolModel) updateOverflow(login mail.Login) {
	o, exists := m.overflows[login]
	if !exists {
		return
	}
	used, _ := m.usage(login)
	limit := m.quotaOf(login)
	if used <= limit || o.UsageAfterReturn <= limit {
		o.Paused = nil
		o.UsageAfterReturn = 0
	}
	if used < limit*notKeptResetPercent/100 {
		o.NotKeptQuota = 0
	}
	if o.IsEmpty() {
		o.Recent = nil
	}
	m.overflows[login] = o
}

// dequeue removes a message from its queue, if it is there. Space that is freed in a mailbox can resume its forwards.
func (m *spoolModel) dequeue(it spool.Item) {
	msg := m.queues[it]
	delete(m.queues, it)
	login := it.Queue.Login()
	if o, exists := m.overflows[login]; exists && msg != nil && it.Queue.IsMailbox() {
		o.Returned = max(0, o.Returned-msg.size())
		m.overflows[login] = o
		m.updateOverflow(login)
	}
}

// checkOverflows compares the paused forwards and the pending notices with the model.
func (m *spoolModel) checkOverflows(node *replica) {
	for _, login := range logins {
		got, err := quota.GetOverflow(node.store, login)
		must(err)
		if want := m.overflows[login]; !reflect.DeepEqual(got, want) {
			fail(3, "account %s has the overflow %+v, want %+v", login, got, want)
		}
	}
	pending, err := node.spool().PendingDSNs(spool.DSNKey{}, 1<<20)
	must(err)
	got := map[forwardNotice]bool{}
	for _, dsn := range pending {
		if dsn.Report != nil && !dsn.IsReturn() {
			got[forwardNotice{spool.Item{Queue: dsn.Key.Queue, ID: dsn.Key.ID}, *dsn.Report}] = true
		}
	}
	if !maps.Equal(got, m.forwardNotices) {
		fail(0, "the pending notices about forwards are %v, want %v", got, m.forwardNotices)
	}
}

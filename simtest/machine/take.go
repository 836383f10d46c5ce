package machine

import (
	"fmt"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// take brings one command of the entry at an index into the model.
func (m *model) take(index uint64, p proposal, r machine.Reply) {
	m.spool.stops.note(m.spool)
	defer m.mailbox.follow()
	switch c := p.fields.(type) {
	case spool.Enqueue:
		m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c}, p.beside, r)
	case machine.EnqueueFiltered:
		m.spool.arrive(index, c.Message, p.beside, r)
		m.history.arrived(c.Message, r)
	case machine.EnqueuePickup:
		m.pickup.collect(index, c, p.beside, r)
	case machine.EnqueueRelayed:
		m.limits.carry(index, c, p.beside, r)
	case relay.RecordAbuse:
		m.limits.testify(c, r)
	case machine.SendAbuseNotice:
		m.limits.accuse(index, c, p.beside, r)
	case relay.SetStatus:
		m.limits.setStatus(c, r.Err)
	case relay.PutServer:
		m.clients.putServer(c, r.Err)
	case relay.RemoveServer:
		m.clients.removeServer(c, r.Err)
	case users.Put, users.Remove, users.StartSession, users.EndSessions, users.ViewAccount, users.CountTOTPAttempt, users.PutTOTP, users.AssignPartner, users.Expire, users.ViewMessage, users.PutPasskey, users.RemovePasskey, machine.SendLoginLink:
		m.visitors.visited(index, p, r)
	case folders.Index, folders.SetCluster, folders.Manage, folders.StoreFlags, folders.Delete, folders.Transfer, folders.Append, folders.AcquireLease, folders.RenewLease, folders.ReleaseLease:
		m.mailbox.collected(index, p, r)
	case catalog.Configure, catalog.StoreCopies, catalog.CountPasswordAttempt, catalog.ReportResend, catalog.ConfirmDestroyed, catalog.Expire, machine.EnqueueMirrored, machine.Resend:
		m.mirrors.mirrored(index, p, r)
	case rulebook.Add, rulebook.Extend, rulebook.Remove, rulebook.Advance, rulebook.HoldQueued, rulebook.ReleaseSuspended, rulebook.CountRejections, machine.EnqueueWithRules:
		m.screening.ruled(index, p, r)
	case credentials.Put:
		m.clients.putSecrets(c, answer[[]credentials.PutResult](r))
	case credentials.Remove:
		m.clients.removeSecret(c, r.Err)
	case credentials.Renew:
		m.clients.renewSecret(c, r.Err)
	case relay.PutForward:
		m.forwards.putForward(c, r.Err)
	case relay.RemoveForward:
		m.forwards.removeForward(c, r.Err)
	case relay.PutKey:
		m.forwards.putForwardKey(c, r)
	case relay.PutDKIM:
		m.keys.putDKIM(c, r)
	case relay.ChangeDKIM:
		m.keys.changeDKIM(c, r.Err)
	case spool.ReleaseQuarantine:
		m.spool.letOut(c, answer[spool.ActResult](r))
	case machine.ForwardQuarantined:
		m.limits.sendOn(index, c.Release, r)
	case history.RecordRefusals:
		m.history.note(index, c, r)
	case history.Expire:
		m.history.expireHistory(c, r)
	case spool.Stage:
		m.spool.stage(c, p.beside, r)
	case spool.Claim:
		m.spool.claim(c, answer[spool.ClaimResult](r))
	case spool.RequestDelivery:
		m.spool.asked(c, answer[spool.RequestResult](r))
	case spool.TakeOver:
		m.spool.takeOver(c, answer[spool.ClaimResult](r))
	case spool.Settle:
		m.spool.settle(c, answer[spool.SettleResult](r), false)
	case spool.SettleWithTrash:
		m.spool.settle(spool.Settle(c), answer[spool.SettleResult](r), true)
	case spool.Finish:
		m.spool.finish(c, answer[spool.FinishResult](r))
	case spool.Trigger:
		answer[spool.TriggerResult](r)
	case spool.Sweep:
		m.spool.sweep(c, r)
	case spool.Expire:
		m.spool.expire(c, r)
	case spool.ExpireWithGrace:
		m.spool.expire(spool.Expire{Limit: c.Limit, SkipHeld: true, ReportBounces: true, SkipStoppedQueues: true}, r)
	case spool.Act:
		m.spool.act(c, answer[spool.ActResult](r), false)
	case spool.ActWithTrash:
		m.spool.act(spool.Act(c), answer[spool.ActResult](r), true)
	case spool.Release:
		m.spool.lasts(c)
		m.spool.act(spool.Act(c), answer[spool.ActResult](r), false)
	case spool.SetProblem:
		want(r.Err, false, 0)
	case spool.NotifyProblems:
		if mail.KindOf(r.Err) == mail.NotFound && r.Err != nil {
			break // somebody was told before, or the queue has gone
		}
		m.spool.anyway = true
		m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, p.beside, r)
		m.spool.anyway = false
	case port25.Command:
		m.blocks.accessed(c, r)
	case machine.SendPort25Notice:
		m.blocks.notified(index, c, p.beside, r)
	case events.Command, machine.SendWebhookNotice:
		m.webhooks.fed(index, p, r)
	case machine.RecordListings:
		m.clients.list(index, c, p.beside, r)
	case machine.RecordDNSCheck, machine.RemoveWatchedDomain, findings.AdvanceScan, findings.Decide:
		m.watchedDNS(index, p, r)
	case machine.RecordSPFStatus:
		m.watches.publish(index, c, p.beside, r)
	case machine.SendQuotaWarning:
		m.notices.warn(index, c, p.beside, r)
	case spool.SetLifetimes:
		m.spool.setAges(c, r.Err)
	case spool.EnforceLifetimes:
		m.spool.aged(r)
	case spool.WarnDelayed:
		m.spool.overdue(c, r)
	case spool.Digest:
		m.notices.digest(index, c, p.beside, r)
	case spool.HoldQueue:
		m.spool.holdQueue(c, r.Err)
	case spool.Suspend:
		m.spool.suspend(c, r.Err)
	case spool.DiscardDSN:
		m.spool.pay(c.Key, waived, r.Err)
	case directory.Event:
		m.spool.login(c, r)
	case directory.TimedEvent:
		m.spool.login(c.Event, r)
	case machine.PlaceOrder:
		m.order(index, c, p.beside, r)
	case directory.Announce:
		m.announcements.announce(c, r.Err)
	case directory.WithdrawAnnouncement:
		m.announcements.withdraw(c, r.Err)
	case machine.SendAnnouncement:
		m.announcements.inform(index, c, p.beside, r)
	case directory.ExpireAnnouncements:
		m.announcements.expireAnnounced(answer[int](r))
	case directory.PutAccounts:
		m.putAccounts(c, answer[[]directory.PutResult](r))
	case directory.PutDomains:
		m.putDomains(c, answer[[]directory.PutResult](r))
	case directory.ExpireDomains, directory.PurgeDomain, screenedReassign:
		m.ownership.changedOwnership(index, p, r)
	case directory.RemoveAccount:
		m.removeAccount(c, r.Err)
	case relay.Expire:
		answer[int](r)
	case directory.RemoveDomain:
		want(r.Err, m.domains[c.Name] == "", mail.NotFound)
		m.leaveDomain(c.Name)
		delete(m.domains, c.Name)
	case machine.Downgrade:
		m.ownership.purgeRetained(func(directory.AccountDomain) bool { return true })
		m.mirrors.takeBack()
		if answer[machine.DowngradeResult](r).More {
			fail(0, "a step back left some rows as they were")
		}
		m.mailbox.downgradeTrash()
		m.spool.stepBack(index)
		m.folders.suspendFolders()
		clear(m.lists.listed)
		clear(m.history.past)
		clear(m.notices.warned)
		m.watches.reset()
		clear(m.book.rules)
		clear(m.notices.digested)
		clear(m.visitors.passkeys)
		clear(m.spool.stops.to)
		m.announcements.circulars = nil
		m.club.lower()
		m.filter.reset()
	case learned.Learn:
		m.filter.learn(c, r.Err)
	case learned.Expire:
		want(r.Err, false, 0)
	case learned.ChangeRecipients:
		m.filter.changeRecipients(c, r)
	case lists.Put:
		m.lists.putLists(c, answer[[]lists.PutResult](r))
	case lists.Expire:
		m.lists.expireLists(answer[lists.ExpireResult](r))
	case policy.Put:
		m.wishes.putPolicy(c, r)
	case policy.PutKey:
		m.wishes.putKey(c, r)
	case machine.Compare, machine.AuditTrace:
		want(r.Err, false, 0)
	case machine.Settings:
		m.spool.putSettings(c, r.Err)
	case membership.InitCluster:
		m.club.found(c, m.now, r.Err)
	case membership.PutToken:
		m.club.putToken(c, m.now, r.Err)
	case membership.RecordBackup:
		m.club.backedUp(c, m.now, r.Err)
	case membership.RevokeToken:
		m.club.dropToken(c, r.Err)
	case membership.Admit:
		m.club.admit(c, m.now, r)
	case membership.PutMember:
		m.club.putMember(c, m.now, r)
	case membership.RotateCA:
		m.club.rotate(c, r)
	case membership.RemoveMember:
		m.club.remove(c, r)
	default:
		if !m.screening.takeScreened(index, p, r) {
			panic(fmt.Sprintf("the model does not know %T", c))
		}
	}
}

// answer is the reply of a command that cannot fail.
func answer[R any](r machine.Reply) R {
	if r.Err != nil {
		fail(0, "a command was refused: %v", r.Err)
	}
	return r.Value.(R)
}

// want compares whether a command was refused.
func want(err error, refused bool, kind mail.Kind) {
	if refused != (err != nil) || err != nil && mail.KindOf(err) != kind {
		fail(0, "a command was answered with %v; to be refused: %v", err, refused)
	}
}

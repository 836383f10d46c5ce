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
	"bsmtpd/account/relay/registration"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/filter/votes"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// apply applies one command of the log entry at index to the model, and checks its reply.
func (m *model) apply(index uint64, p proposal, r machine.Reply) {
	m.spool.grace.update(m.spool)
	defer m.mailbox.syncEntries()
	defer m.spool.finishCharges(r.Err)
	m.spool.isNotice = false
	if handled := m.inbox.apply(index, p, r); handled {
		return
	}
	p = p.modeled()
	switch c := p.payload.(type) {
	case spool.Enqueue:
		m.spool.isNotice = true
		m.enqueueNotice(index, c, p.body, r)
	case machine.EnqueueFiltered:
		m.spool.enqueue(index, c.Message, p.body, r)
		m.history.recordEnqueue(c.Message, r)
	case machine.EnqueuePickup:
		m.pickup.enqueue(index, c, p.body, r)
	case machine.EnqueueRelayed:
		m.limits.enqueueRelayed(index, c, p.body, r)
	case relay.RecordAbuse:
		m.limits.recordAbuse(c, r)
	case machine.SendAbuseNotice:
		m.limits.sendAbuseNotice(index, c, p.body, r)
	case relay.RecordComplaint:
		m.limits.recordComplaint(c, r)
	case relay.RecordFailures:
		m.limits.recordFailures(c, r)
	case machine.SendBurstAlarm:
		m.limits.sendBurstAlarm(index, c, p.body, r)
	case machine.AdvanceSpamRun:
		m.limits.listSpam(index, c, p.body, r)
	case relay.SetStatus:
		m.limits.setStatus(c, r.Err)
	case relay.PutServer:
		m.clients.putServer(c, r.Err)
	case relay.RemoveServer:
		m.clients.removeServer(c, r.Err)
	case machine.AddServer, machine.VerifyServer, machine.DecideServer, registration.Withdraw, registration.Remove:
		m.clients.applyRegistration(index, p, r)
	case users.Put, users.Remove, users.StartSession, users.EndSessions, users.ViewAccount, users.CountTOTPAttempt, users.PutTOTP, users.AssignPartner, users.Expire, users.ViewMessage, users.PutPasskey, users.RemovePasskey, machine.SendLoginLink:
		m.users.apply(index, p, r)
	case folders.Index, folders.SetCluster, folders.Manage, folders.StoreFlags, folders.Delete, folders.Transfer, folders.Append, folders.AcquireLease, folders.RenewLease, folders.ReleaseLease:
		m.mailbox.apply(index, p, r)
	case folders.StartImport, folders.StartExport, folders.ImportFolder, folders.ImportMessage, folders.UpdateImported:
		m.mailbox.applyImport(index, p, r)
	case machine.StartRestore, machine.RestoreSettings, machine.RestoreFolders, machine.RestoreMail, machine.AuditBackup:
		m.applyRestore(index, p, r)
	case catalog.Configure, catalog.StoreCopies, catalog.CountPasswordAttempt, catalog.ReportResend, catalog.ConfirmDestroyed, catalog.Expire, machine.EnqueueMirrored, machine.Resend:
		m.mirrors.apply(index, p, r)
	case rulebook.Add, rulebook.Extend, rulebook.Remove, rulebook.Advance, rulebook.HoldQueued, rulebook.ReleaseSuspended, rulebook.CountRejections, machine.EnqueueWithRules:
		m.screening.apply(index, p, r)
	case credentials.Put:
		m.clients.putSecrets(c, mustResult[[]credentials.PutResult](r))
	case credentials.Remove:
		m.clients.removeSecret(c, r.Err)
	case credentials.Renew:
		m.clients.renewSecret(c, r.Err)
	case relay.PutForward:
		m.forwards.putForward(c, r.Err)
	case relay.RemoveForward:
		m.forwards.removeForward(c, r.Err)
	case relay.PutSRSKey:
		m.forwards.putForwardKey(c, r)
	case relay.PutDKIM:
		m.dkim.putDKIM(c, r)
	case relay.ChangeDKIM:
		m.dkim.changeDKIM(c, r.Err)
	case spool.ReleaseQuarantine:
		m.spool.releaseQuarantine(c, mustResult[spool.ActResult](r))
	case machine.ForwardQuarantined:
		m.limits.forwardQuarantined(index, c.Release, r)
	case history.RecordRefusals:
		m.history.recordRefusals(index, c, r)
	case history.RecordTracedRefusals:
		m.history.recordRefusals(index, c.Refusals, r)
	case history.Expire:
		m.history.expire(c, r)
	case spool.Stage:
		m.spool.stage(c, p.body, r)
	case body.SetObjectStore, body.BeginPack, body.PutSummaries, body.CommitPack, body.AbortPack, body.ForgetPacks, body.MarkPackDamaged, body.RecallChunks:
		m.objects.apply(p, r)
	case spool.Claim:
		m.spool.claim(c, mustResult[spool.ClaimResult](r))
	case spool.RequestDelivery:
		m.spool.requestDelivery(c, mustResult[spool.RequestResult](r))
	case spool.TakeOver:
		m.spool.takeOver(c, mustResult[spool.ClaimResult](r))
	case spool.Settle:
		m.spool.settle(c, mustResult[spool.SettleResult](r), false)
	case spool.SettleWithTrash:
		m.spool.settle(spool.Settle(c), mustResult[spool.SettleResult](r), true)
	case spool.Finish:
		m.spool.finish(c, mustResult[spool.FinishResult](r))
	case spool.Trigger:
		mustResult[spool.TriggerResult](r)
	case spool.Sweep:
		m.spool.sweep(c, r)
	case spool.Expire:
		m.spool.expire(c, r)
	case spool.ExpireWithGrace:
		m.spool.expire(spool.Expire{Limit: c.Limit, SkipHeld: true, ReportBounces: true, SkipStoppedQueues: true}, r)
	case spool.Act:
		m.spool.act(c, mustResult[spool.ActResult](r), false)
	case spool.ActWithTrash:
		m.spool.act(spool.Act(c), mustResult[spool.ActResult](r), true)
	case spool.Release:
		m.spool.extendReleased(c)
		m.spool.act(spool.Act(c), mustResult[spool.ActResult](r), false)
	case spool.SetProblem:
		expectErr(r.Err, false, 0)
	case spool.NotifyProblems:
		if mail.KindOf(r.Err) == mail.NotFound && r.Err != nil {
			break // the problem was already reported, or the queue no longer exists
		}
		m.spool.ignoreQuota = true
		m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, p.body, r)
		m.spool.ignoreQuota = false
	case port25.Command:
		m.port25.apply(c, r)
	case machine.SendPort25Notice:
		m.port25.applyNotice(index, c, p.body, r)
	case events.Command, machine.SendWebhookNotice:
		m.webhooks.apply(index, p, r)
	case machine.RecordListings:
		m.clients.recordListings(index, c, p.body, r)
	case machine.RecordDNSCheck, machine.RemoveWatchedDomain, findings.AdvanceScan, findings.Decide:
		m.applyDNSWatch(index, p, r)
	case machine.RecordSPFStatus:
		m.dnsWatch.recordSPFStatus(index, c, p.body, r)
	case machine.SendQuotaWarning:
		m.notices.sendQuotaWarning(index, c, p.body, r)
	case machine.ReportOutage:
		m.outages.report(index, c, p.body, r)
	case machine.RecordRescan:
		m.spool.recordRescan(index, c, p.body, r)
	case spool.SetLifetimes:
		m.spool.setLifetimes(c, r.Err)
	case spool.EnforceLifetimes:
		m.spool.enforceLifetimes(r)
	case spool.WarnDelayed:
		m.spool.warnDelayed(c, r)
	case spool.Digest:
		m.notices.digest(index, c, p.body, r)
	case spool.HoldQueue:
		m.spool.holdQueue(c, r.Err)
	case spool.Suspend:
		m.spool.suspend(c, r.Err)
	case spool.DiscardDSN:
		m.spool.discardDSN(c, r.Err)
	case spool.WithholdDSN:
		m.spool.discardDSN(spool.DiscardDSN{Key: c.Key}, r.Err)
	case directory.Event:
		m.spool.login(c, r)
	case directory.TimedEvent:
		if c.Details != nil {
			c.Event.Details = *c.Details
		}
		m.spool.login(c.Event, r)
	case machine.PlaceOrder:
		m.placeOrder(index, c, p.body, r)
	case directory.Announce:
		m.announcements.announce(c, r.Err)
	case directory.WithdrawAnnouncement:
		m.announcements.withdraw(c, r.Err)
	case machine.SendAnnouncement:
		m.announcements.send(index, c, p.body, r)
	case directory.ExpireAnnouncements:
		m.announcements.expire(mustResult[int](r))
	case directory.PutAccounts:
		m.putAccounts(c, mustResult[[]directory.PutResult](r))
	case directory.PutDomains:
		m.putDomains(c, mustResult[[]directory.PutResult](r))
	case directory.ExpireDomains, directory.PurgeDomain, screenedReassign:
		m.ownership.apply(index, p, r)
	case directory.RemoveAccount:
		m.removeAccount(c, r.Err)
	case relay.Expire:
		mustResult[int](r)
	case directory.RemoveDomain:
		expectErr(r.Err, m.domains[c.Name] == "", mail.NotFound)
		m.ownership.recordRemoval(c.Name)
		m.detachDomain(c.Name)
		delete(m.domains, c.Name)
	case votes.Cast:
		m.votes.cast(c, r)
	case votes.Forget:
		m.votes.forget(c, r)
	case learned.Learn:
		m.learned.learn(c, r.Err)
	case learned.Expire, learned.LearnSenders, learned.LearnMoves:
		expectErr(r.Err, false, 0)
	case learned.ChangeRecipients:
		m.learned.changeRecipients(c, r)
	case sources.Configure, sources.Remove, sources.Begin, sources.Finish:
		m.learned.applyLDAP(c, r)
	case lists.Put:
		m.lists.putLists(c, mustResult[[]lists.PutResult](r))
	case lists.Expire:
		m.lists.expireLists(mustResult[lists.ExpireResult](r))
	case policy.Put:
		m.policies.putPolicy(c, r)
	case policy.PutKey:
		m.policies.putKey(c, r)
	case machine.Compare, machine.AuditTrace, machine.Finalize: // the simulation has no rollback window
		expectErr(r.Err, false, 0)
	case machine.Settings:
		m.spool.putSettings(c, r.Err)
	case membership.InitCluster:
		m.membership.initCluster(c, m.now, r.Err)
	case membership.PutToken:
		m.membership.putToken(c, m.now, r.Err)
	case membership.RecordBackup:
		m.membership.recordBackup(c, m.now, r.Err)
	case membership.RevokeToken:
		m.membership.revokeToken(c, r.Err)
	case membership.Admit:
		m.membership.admit(c, m.now, r)
	case membership.PutMember:
		m.membership.putMember(c, m.now, r)
	case membership.RotateCA:
		m.membership.rotateCA(c, r)
	case membership.RemoveMember:
		m.membership.removeMember(c, r)
	default:
		if !m.screening.applyScreened(index, p, r) {
			panic(fmt.Sprintf("the model does not know %T", c))
		}
	}
}

// mustResult returns the result of a command that must have succeeded.
func mustResult[R any](r machine.Reply) R {
	if r.Err != nil {
		fail(0, "a command was refused: %v", r.Err)
	}
	return r.Value.(R)
}

// expectErr checks that err has the given kind if wantErr is set, and is nil otherwise.
func expectErr(err error, wantErr bool, kind mail.Kind) {
	if wantErr != (err != nil) || err != nil && mail.KindOf(err) != kind {
		fail(0, "a command was answered with %v; to be refused: %v", err, wantErr)
	}
}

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
	m.stops.note(m)
	defer m.follow()
	switch c := p.fields.(type) {
	case spool.Enqueue:
		m.arrive(index, spool.Arrive{Enqueue: c}, p.beside, r)
	case machine.Arrive:
		m.arrive(index, c.Message, p.beside, r)
		m.arrived(c.Message, r)
	case machine.Collect:
		m.collect(index, c, p.beside, r)
	case machine.Carry:
		m.carry(index, c, p.beside, r)
	case relay.Testify:
		m.testify(c, r)
	case machine.Accuse:
		m.accuse(index, c, p.beside, r)
	case relay.SetStatus:
		m.setStatus(c, r.Err)
	case relay.PutServer:
		m.putServer(c, r.Err)
	case relay.RemoveServer:
		m.removeServer(c, r.Err)
	case users.Put, users.Remove, users.Enter, users.Leave, users.Look, users.Try, users.PutFactor, users.Bring, users.Expire, users.Open, users.PutPasskey, users.RemovePasskey, machine.Invite:
		m.visited(index, p, r)
	case folders.Sort, folders.Restored, folders.Arrange, folders.Flag, folders.Delete, folders.Transfer, folders.Append, folders.Borrow, folders.Renew, folders.Return:
		m.collected(index, p, r)
	case catalog.Set, catalog.Keep, catalog.Try, catalog.Report, catalog.Confirm, catalog.Expire, machine.Mirrored, machine.Resend:
		m.mirrored(index, p, r)
	case rulebook.Add, rulebook.Extend, rulebook.Remove, rulebook.Advance, rulebook.Catch, rulebook.Free, rulebook.Count, machine.Ruled:
		m.ruled(index, p, r)
	case credentials.Put:
		m.putSecrets(c, answer[[]credentials.Done](r))
	case credentials.Remove:
		m.removeSecret(c, r.Err)
	case credentials.Renew:
		m.renewSecret(c, r.Err)
	case relay.PutForward:
		m.putForward(c, r.Err)
	case relay.RemoveForward:
		m.removeForward(c, r.Err)
	case relay.PutKey:
		m.putForwardKey(c, r)
	case relay.PutDKIM:
		m.putDKIM(c, r)
	case relay.ChangeDKIM:
		m.changeDKIM(c, r.Err)
	case spool.LetOut:
		m.letOut(c, answer[spool.Acted](r))
	case machine.SendOn:
		m.sendOn(index, c.Release, r)
	case history.Note:
		m.note(index, c, r)
	case history.Expire:
		m.expireHistory(c, r)
	case spool.Stage:
		m.stage(c, p.beside, r)
	case spool.Claim:
		m.claim(c, answer[spool.ClaimResult](r))
	case spool.Ask:
		m.asked(c, answer[spool.Asked](r))
	case spool.TakeOver:
		m.takeOver(c, answer[spool.ClaimResult](r))
	case spool.Settle:
		m.settle(c, answer[spool.Settled](r), false)
	case spool.Return:
		m.settle(spool.Settle(c), answer[spool.Settled](r), true)
	case spool.Finish:
		m.finish(c, answer[spool.Finished](r))
	case spool.Trigger:
		answer[spool.Triggered](r)
	case spool.Sweep:
		m.sweep(c, r)
	case spool.Expire:
		m.expire(c, r)
	case spool.Elapse:
		m.expire(spool.Expire{Limit: c.Limit, SparesHeld: true, Tells: true, SparesQueues: true}, r)
	case spool.Act:
		m.act(c, answer[spool.Acted](r), false)
	case spool.TakeOut:
		m.act(spool.Act(c), answer[spool.Acted](r), true)
	case spool.Release:
		m.lasts(c)
		m.act(spool.Act(c), answer[spool.Acted](r), false)
	case spool.Blame:
		want(r.Err, false, 0)
	case spool.Tell:
		if mail.KindOf(r.Err) == mail.NotFound && r.Err != nil {
			break // somebody was told before, or the queue has gone
		}
		m.anyway = true
		m.arrive(index, spool.Arrive{Enqueue: c.Letter}, p.beside, r)
		m.anyway = false
	case port25.Command:
		m.accessed(c, r)
	case machine.Notify:
		m.notified(index, c, p.beside, r)
	case events.Command, machine.HookEnded:
		m.fed(index, p, r)
	case machine.Listed:
		m.list(index, c, p.beside, r)
	case machine.Looked, machine.RemoveWatched, findings.Advance, findings.Decide:
		m.watchedDNS(index, p, r)
	case machine.Unpublished:
		m.publish(index, c, p.beside, r)
	case machine.Warn:
		m.warn(index, c, p.beside, r)
	case spool.SetAges:
		m.setAges(c, r.Err)
	case spool.Age:
		m.aged(r)
	case spool.Overdue:
		m.overdue(c, r)
	case spool.Digest:
		m.digest(index, c, p.beside, r)
	case spool.HoldQueue:
		m.holdQueue(c, r.Err)
	case spool.Suspend:
		m.suspend(c, r.Err)
	case spool.Waive:
		m.pay(c.Key, waived, r.Err)
	case directory.Event:
		m.login(c, r)
	case directory.Timed:
		m.login(c.Event, r)
	case machine.Order:
		m.order(index, c, p.beside, r)
	case directory.Announce:
		m.announce(c, r.Err)
	case directory.Withdraw:
		m.withdraw(c, r.Err)
	case machine.Inform:
		m.inform(index, c, p.beside, r)
	case directory.ExpireAnnounced:
		m.expireAnnounced(answer[int](r))
	case directory.PutAccounts:
		m.putAccounts(c, answer[[]directory.Put](r))
	case directory.PutDomains:
		m.putDomains(c, answer[[]directory.Put](r))
	case directory.ExpireDomains, directory.PurgeDomain, screenedReassign:
		m.changedOwnership(index, p, r)
	case directory.RemoveAccount:
		m.removeAccount(c, r.Err)
	case relay.Expire:
		answer[int](r)
	case directory.RemoveDomain:
		want(r.Err, m.domains[c.Name] == "", mail.NotFound)
		m.leaveDomain(c.Name)
		delete(m.domains, c.Name)
	case machine.StepBack:
		m.purgeRetained(func(directory.AccountDomain) bool { return true })
		m.mirrors.takeBack()
		if answer[machine.SteppedBack](r).More {
			fail(0, "a step back left some rows as they were")
		}
		m.downgradeTrash()
		m.stepBack(index)
		m.suspendFolders()
		clear(m.listed)
		clear(m.past)
		clear(m.warned)
		m.watches = newWatches()
		clear(m.book.rules)
		clear(m.digested)
		clear(m.visitors.passkeys)
		clear(m.stops.to)
		m.circulars = nil
		m.club.lower()
		m.filter = newRecollection()
	case learned.Learn:
		m.learn(c, r.Err)
	case learned.Expire:
		want(r.Err, false, 0)
	case learned.Change:
		m.changeRecipients(c, r)
	case lists.Put:
		m.putLists(c, answer[[]lists.Done](r))
	case lists.Expire:
		m.expireLists(answer[lists.Expired](r))
	case policy.Put:
		m.putPolicy(c, r)
	case policy.PutKey:
		m.putKey(c, r)
	case machine.Compare, machine.Traced:
		want(r.Err, false, 0)
	case machine.Settings:
		m.putSettings(c, r.Err)
	case membership.Found:
		m.club.found(c, m.now, r.Err)
	case membership.PutToken:
		m.club.putToken(c, m.now, r.Err)
	case membership.BackedUp:
		m.club.backedUp(c, m.now, r.Err)
	case membership.DropToken:
		m.club.dropToken(c, r.Err)
	case membership.Admit:
		m.club.admit(c, m.now, r)
	case membership.PutMember:
		m.club.putMember(c, m.now, r)
	case membership.Rotate:
		m.club.rotate(c, r)
	case membership.RemoveMember:
		m.club.remove(c, r)
	default:
		if !m.takeScreened(index, p, r) {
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

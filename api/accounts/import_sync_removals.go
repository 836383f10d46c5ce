package accounts

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file disables the accounts and removes the domains that have left a synced file.

// leave changes an account that has left the file. Its addresses and RADIUS names may soon be another customer's.
func leave(a *directory.Account) {
	a.Addresses, a.RelayNetworks, a.RADIUSNames = nil, nil, nil
	a.Inactive = cmp.Or(a.Inactive, directory.LeftReason)
}

// releaseWanted takes from an absent account the names that the file gives to others. A mailbox keeps its own address.
func (s *syncer) releaseWanted(a *directory.Account) {
	kept := a.WithoutNames(s.imp.file.Conflicts.Has)
	kept.RelayNetworks = slices.DeleteFunc(kept.RelayNetworks, func(n netip.Prefix) bool { return slices.ContainsFunc(s.newNetworks, n.Overlaps) })
	if kept.PrimaryAddress() == a.PrimaryAddress() {
		*a = kept
	}
}

// isAbsent reports whether an earlier sync has listed a login that the file lacks.
func (s *syncer) isAbsent(login mail.Login) bool {
	_, isListed := s.listsDomains[login]
	return !isListed && s.states[login] != directory.NotSynced
}

// findLeavers sets s.leavers. It returns the absent accounts that have names which the file gives to others.
func (s *syncer) findLeavers() (holders []mail.Login, err error) {
	for _, login := range slices.Sorted(maps.Keys(s.states)) {
		if !s.isAbsent(login) || s.isMoving(login, true) {
			continue
		}
		a, err := s.imp.node.Directory().StoredAccount(login)
		if mail.IgnoreUndecodable(err) != nil {
			return nil, err
		}
		// A mailbox is disabled with its account.
		if a == nil || a.Removed != 0 || s.isAbsent(a.Owner) {
			continue
		}
		released, left := *a, *a
		s.releaseWanted(&released)
		leave(&left)
		if !a.IsUnchangedBy(released) {
			holders = append(holders, login)
		}
		if s.states[login] != directory.SyncLeft || !a.IsUnchangedBy(left) {
			s.leavers = append(s.leavers, login)
		}
	}
	return holders, nil
}

// findLostDomains sets s.lostDomains.
func (s *syncer) findLostDomains() (err error) {
	dir := s.imp.node.Directory()
	domains := endpoint.Paginate(endpoint.PageSize, func(after *directory.Domain, err *error) iter.Seq[directory.Domain] {
		if after == nil {
			return dir.Domains("", err)
		}
		return dir.Domains(after.Name, err)
	}, &err)
	for d := range domains {
		lost := directory.AccountDomain{Login: d.Login, Name: d.Name}
		if s.listsDomains[d.Login] && !s.imp.file.Conflicts.Has(domainKey(d.Name)) && s.isRemovable(lost) {
			s.lostDomains = append(s.lostDomains, lost)
		}
	}
	return mail.IgnoreUndecodable(err)
}

// isRemovable reports whether a domain has no user mailboxes. Otherwise it warns.
func (s *syncer) isRemovable(d directory.AccountDomain) bool {
	mailboxes, err := s.imp.node.Directory().DomainMailboxes(d, false)
	switch {
	case err != nil:
		s.imp.Warn(fmt.Sprintf("%s: domain %s is not removed: %v", s.imp.file.Name, d.Name, err))
	case len(mailboxes) > 0:
		s.imp.KeptDomains++
		s.imp.Warn(fmt.Sprintf("%s: domain %s has left account %s, but has user mailboxes (%d), so a sync does not remove it; see: bsmtpd domain remove %[2]s",
			s.imp.file.Name, d.Name, d.Login, len(mailboxes)))
	}
	return err == nil && len(mailboxes) == 0
}

// finish disables and removes what begin has found, unless a record has failed.
func (s *syncer) finish() error {
	if s == nil {
		return nil
	}
	if s.imp.Failed > 0 {
		if len(s.removals()) > 0 {
			s.imp.Warn(s.imp.file.Name + ": nothing was disabled or removed, because the file has errors")
		}
		return s.refusal
	}
	err := s.disableLeavers()
	if err == nil {
		err = s.disableListed()
	}
	if err == nil {
		err = s.removeDomains()
	}
	if err != nil {
		return s.imp.abortError("accounts", err)
	}
	return s.refusal
}

// disableLeavers also suspends delivery, because a route with a host name may still lead to the account's former address.
// The suspension comes first: a repeated run does not revisit an account that has left.
func (s *syncer) disableLeavers() error {
	var suspensions []switchChange
	for _, login := range s.leavers {
		a, _ := s.imp.node.Directory().StoredAccount(login) // change reports the error
		current, err := s.imp.suspensionOf(login)
		if err != nil {
			return err
		}
		isLasting := current != nil && current.Hold.Until == 0
		if a != nil && !a.IsMailbox() && !isLasting {
			apply := func() error { return s.imp.suspend(login, spool.Suspend{Reason: spool.SyncSuspensionReason}) }
			suspensions = append(suspensions, switchChange{login: login, field: wire.Field{Name: "suspended"}, apply: apply})
		}
	}
	if err := s.imp.applySwitches(suspensions); err != nil {
		return err
	}
	n, err := s.change(s.leavers, directory.SyncLeft, leave)
	s.imp.Disabled += n
	return err
}

func (s *syncer) disableListed() error {
	n, err := s.change(slices.Sorted(maps.Keys(s.disables)), directory.NotSynced, func(a *directory.Account) {
		if a.Inactive == "" {
			a.Inactive = s.disables[a.Login]
		}
	})
	s.imp.Disabled += n
	return err
}

// change edits stored accounts, gives them a state, and reports the differences. It returns how many it has written.
func (s *syncer) change(logins []mail.Login, state directory.SyncState, edit func(*directory.Account)) (written int64, err error) {
	imp := s.imp
	for batch := range slices.Chunk(logins, directory.MaxBatch) {
		var writes []*accountWrite
		for _, login := range batch {
			old, err := imp.node.Directory().StoredAccount(login)
			if err != nil {
				return written, err
			}
			if old == nil { // removed during the run
				continue
			}
			w := &accountWrite{old: old, item: directory.PutAccount{Account: *old, IfVersion: old.Version, Sync: state}}
			edit(&w.item.Account)
			writes = append(writes, w)
		}
		if err := imp.propose(directory.PutAccounts{}, writes); err != nil {
			return written, err
		}
		for _, w := range writes {
			if err := w.result.Err(); err != nil {
				imp.Fail(fmt.Sprintf("%s: %v", imp.file.Name, err))
				continue
			}
			written++
			if differences := directory.Differences(w.old, &w.item.Account); len(differences) > 0 {
				imp.addChange("account/"+string(w.old.Login), false, differences, nil)
			}
		}
		if err := imp.SendIfDue(); err != nil {
			return written, err
		}
	}
	return written, nil
}

func (s *syncer) removeDomains() error {
	imp := s.imp
	for _, lost := range s.lostDomains {
		d, err := imp.node.Directory().Domain(lost.Name)
		if err != nil {
			return err
		}
		if d == nil || d.Login != lost.Login || !s.isRemovable(lost) { // it has changed during the run
			continue
		}
		if !imp.DryRun {
			if _, err := imp.handler.Domains.removeDomain(imp.ctx, &endpoint.DomainPath{Domain: d.Name}); err != nil {
				return err
			}
		}
		imp.RemovedDomains++
		imp.Changes = append(imp.Changes, wire.Change{Object: "domain/" + string(d.Name), Removed: true})
		if err := imp.SendIfDue(); err != nil {
			return err
		}
	}
	return nil
}

package accounts

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/api/endpoint"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// syncer extends an account import, so that the server follows the file. It keeps no state between runs but each
// account's directory.SyncState, so an interrupted run can be repeated. The importer calls its methods also for a plain
// import, in which the syncer is nil and they do nothing.
type syncer struct {
	imp         *accountImporter
	maxRemovals int

	states    map[mail.Login]directory.SyncState // before the run
	suspended map[mail.Login]bool                // accounts with a suspension for having left
	hasMoves  bool                               // some login has a directory.MoveState

	// The first pass collects these.
	listsDomains map[mail.Login]bool   // the logins in the file, and whether their records have the domains column
	moved        map[mail.Login]bool   // the logins in the file that are not open in this cluster
	movedDomains map[mail.Domain]bool  // their domains
	disables     map[mail.Login]string // the reason for each active account that the inactive column disables
	newNetworks  []netip.Prefix        // the relay networks of the accounts whose list changes

	// begin finds these.
	leavers     []mail.Login
	lostDomains []directory.AccountDomain
	refusal     error // of a dry run that exceeds maxRemovals
}

type syncQuery struct {
	endpoint.ImportQuery
	MaxRemovals int `query:"max_removals" default:"10" minimum:"0" doc:"refuse a file that would disable or remove more accounts and domains"`
}

func (h *ImportHandler) syncAccounts(ctx context.Context, in *syncQuery) (*huma.StreamResponse, error) {
	return h.Streams.ImportBuffered(ctx, &in.ImportQuery, func(p *endpoint.Reporter, file *endpoint.ImportedFile) (err error) {
		imp := h.newAccountImporter(ctx, p, file, true, false)
		if imp.sync, err = newSyncer(imp, in.MaxRemovals); err != nil {
			return err
		}
		imp.format = directory.Format(in.Format)
		return imp.run()
	})
}

func newSyncer(imp *accountImporter, maxRemovals int) (_ *syncer, err error) {
	s := &syncer{imp: imp, maxRemovals: maxRemovals, suspended: map[mail.Login]bool{}, listsDomains: map[mail.Login]bool{},
		moved: map[mail.Login]bool{}, movedDomains: map[mail.Domain]bool{}, disables: map[mail.Login]string{}}
	if s.states, err = imp.node.Directory().SyncStates(); err != nil {
		return nil, err
	}
	if s.hasMoves, err = imp.node.Directory().HasMoveStates(); err != nil {
		return nil, err
	}
	suspensions, err := imp.node.Spool().Suspensions()
	for _, suspension := range suspensions {
		if suspension.IsFromSync() {
			s.suspended[spool.QueueName(suspension.Scope).Login()] = true
		}
	}
	return s, err
}

// isMoving reports whether a login is closed for a move, has moved away, or has yet to arrive. A write reports any error.
func (s *syncer) isMoving(login mail.Login, exists bool) bool {
	dir := s.imp.node.Directory()
	if !exists {
		isComing, _ := dir.IsMovingHere(login)
		outgoing, _ := move.Reader{R: dir.R}.Outgoing(login)
		hasGone := outgoing != nil && outgoing.Phase == move.Ended
		if isComing || hasGone {
			return true
		}
	}
	if !s.hasMoves {
		return false
	}
	state, _ := dir.MoveState(login)
	return state.IsFrozen()
}

// list notes a record of the file. old is nil for a new account. It returns false if the account is not open in this
// cluster.
func (s *syncer) list(rec *directory.Record, old, merged *directory.Account) (isOpen bool) {
	if s == nil {
		return true
	}
	login := rec.Account.Login
	if s.isMoving(login, old != nil) {
		s.moved[login] = true
		return false
	}
	s.listsDomains[login] = rec.ListsDomains()
	if old == nil || !slices.Equal(old.RelayNetworks, merged.RelayNetworks) {
		s.newNetworks = append(s.newNetworks, merged.RelayNetworks...)
	}
	if old != nil && old.Inactive == "" && merged.Inactive != "" {
		s.disables[login] = merged.Inactive
	}
	return true
}

// skips reports whether a record belongs to an account that is moving or has moved. It must be called for the accounts
// before their mailboxes.
func (s *syncer) skips(rec *directory.Record) bool {
	if s == nil {
		return false
	}
	a := &rec.Account
	if rec.IsMailbox() {
		owner := a.Owner
		if owner == "" && s.movedDomains[a.PrimaryAddress().Domain()] {
			return true
		}
		if d, _ := s.imp.node.Directory().Domain(a.PrimaryAddress().Domain()); owner == "" && d != nil {
			owner = d.Login
		}
		return s.moved[owner] || s.isMoving(owner, true)
	}
	if !s.moved[a.Login] {
		return false
	}
	for _, d := range rec.Domains {
		s.movedDomains[d.Domain.Name] = true
	}
	return true
}

// hasSuspended reports whether an earlier run has suspended an account because it left the file.
func (s *syncer) hasSuspended(login mail.Login) bool { return s != nil && s.suspended[login] }

// isListed reports whether an account in the file needs no other state. That is always so in a plain import.
func (s *syncer) isListed(login mail.Login) bool {
	return s == nil || s.states[login] == directory.SyncListed
}

// enables reports whether a record brings back an account that a sync has disabled. merged results from the record.
func (s *syncer) enables(rec *directory.Record, merged *directory.Account) bool {
	return s != nil && merged.Inactive == directory.LeftReason && !rec.StatesInactive()
}

// willDisable reports whether finish is to disable an account that is in the file.
func (s *syncer) willDisable(login mail.Login) bool { return s != nil && s.disables[login] != "" }

// prepare adapts the write of an account that is in the file.
func (s *syncer) prepare(w *accountWrite) error {
	if s == nil {
		return nil
	}
	a := &w.item.Account
	if !s.isListed(a.Login) || w.old == nil {
		w.item.Sync = directory.SyncListed
	}
	if w.old == nil {
		return nil
	}
	if err := s.checkReference(w.old, a); err != nil {
		return err
	}
	isDisabledLater := w.old.Inactive == "" && s.willDisable(a.Login)
	if isDisabledLater || s.enables(&w.Record, a) {
		a.Inactive = ""
	}
	return nil
}

// checkReference refuses to give a login to another customer, who would get the former one's mail. An account that has
// neither left the file nor any mail may only have had its reference corrected.
func (s *syncer) checkReference(old, a *directory.Account) error {
	if old.Reference == "" || a.Reference == old.Reference {
		return nil
	}
	dir := s.imp.node.Directory()
	logins, err := dir.LoginsOf(a.Login)
	if err != nil {
		return err
	}
	if s.states[a.Login] != directory.SyncLeft && !(move.Reader{R: dir.R}).HasMail(logins...) {
		return nil
	}
	return fmt.Errorf("account %s has the reference %q, so the row with %q may be another customer, who would get its mail; "+
		"choose another login, or if the customer is the same: bsmtpd account set %[1]s --reference REFERENCE", a.Login, old.Reference, a.Reference)
}

// checkMove refuses to take a domain from an account that the file does not govern, or from its user mailboxes. d is the
// domain as the file has it. old may be nil.
func (s *syncer) checkMove(d directory.Domain, old *directory.Domain) error {
	if s == nil || old == nil || old.Login == d.Login {
		return nil
	}
	_, isListed := s.listsDomains[old.Login]
	isGoverned := isListed || s.states[old.Login] != directory.NotSynced
	if !isGoverned || s.isMoving(old.Login, true) {
		return fmt.Errorf("domain %s belongs to account %s, which a sync leaves alone; to move the domain: bsmtpd domain set %[1]s --account %[3]s",
			d.Name, old.Login, d.Login)
	}
	if !isListed && s.imp.plan.unreadable > 0 {
		return fmt.Errorf("domain %s stays with account %s, whose row may be one of those with errors", d.Name, old.Login)
	}
	// The move would drop these routes, but the next run would set them again.
	if d.DropFormerRoute(old) || d.DropFormerFallback(old) || d.DropFormerAddressRoutes(old) {
		return fmt.Errorf("domain %s would take a route of its former owner %s along; correct the route, or first run: bsmtpd domain set %[1]s --account %[3]s",
			d.Name, old.Login, d.Login)
	}
	mailboxes, err := s.imp.node.Directory().DomainMailboxes(directory.AccountDomain{Login: old.Login, Name: old.Name}, false)
	if len(mailboxes) > 0 {
		return fmt.Errorf("domain %s has user mailboxes (%d) in account %s, so a sync does not move it; see: bsmtpd domain set %[1]s --account %[4]s",
			d.Name, len(mailboxes), old.Login, d.Login)
	}
	return err
}

// begin finds what has left the file, and refuses the file if that is too much. It then takes from the accounts that
// have left the names that the file gives to others.
func (s *syncer) begin() error {
	if s == nil {
		return nil
	}
	plan := &s.imp.plan
	switch {
	case plan.fatal != nil:
		return endpoint.Invalid(fmt.Errorf("line %d: %w; nothing was changed", plan.fatal.Line, plan.fatal.Err))
	case plan.records == 0:
		return mail.Fail(mail.Invalid, "the file has no accounts, so nothing was changed")
	}
	holders, err := s.findLeavers()
	if err == nil {
		err = s.findLostDomains()
	}
	if err != nil {
		return err
	}
	// An unreadable record may be that of an account that seems to have left.
	if removals := s.removals(); len(removals)-min(plan.unreadable, len(s.leavers)) > s.maxRemovals {
		s.refusal = s.refuse(removals)
		if !s.imp.DryRun {
			return s.refusal
		}
	}
	if plan.unreadable > 0 || s.imp.file.Conflicts.Found {
		return nil
	}
	_, err = s.change(holders, directory.NotSynced, s.releaseWanted)
	return err
}

// removals names everything that finish is to disable or remove.
func (s *syncer) removals() (names []string) {
	for _, login := range slices.Concat(s.leavers, slices.Sorted(maps.Keys(s.disables))) {
		names = append(names, string(login))
	}
	for _, d := range s.lostDomains {
		names = append(names, string(d.Name))
	}
	return names
}

func (s *syncer) refuse(removals []string) error {
	const maxExamples = 5
	examples := strings.Join(removals[:min(len(removals), maxExamples)], ", ")
	text := fmt.Sprintf("nothing was changed, because the file would disable or remove more than %d accounts and domains: %d, such as %s; "+
		"if the file is complete, repeat with --max-removals %[2]d", s.maxRemovals, len(removals), examples)
	return mail.Fail(mail.Conflict, text).WithCode(mail.CodeConfirmationRequired)
}

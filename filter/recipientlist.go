package filter

import (
	"context"
	"fmt"
	"hash/fnv"
	"time"

	resolver "bsmtpd/account/recipient"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// ListSync keeps recipient lists in step with customers' directories.
type ListSync interface {
	// NextSync returns the lowest start time that a sync can have if it has not started yet.
	NextSync(login mail.Login, domain mail.Domain) (mail.Time, error)
	// IsCurrent reports whether a list comes from a recent sync that started at or after since, and no sync has failed
	// after it. A list that is not synced is always current.
	IsCurrent(login mail.Login, domain mail.Domain, since mail.Time) (bool, error)
	// LastSync returns the time of a list's last successful sync, or 0 if there was none.
	LastSync(login mail.Login, domain mail.Domain) (mail.Time, error)
	// Refresh tries to bring a list up to date within a few seconds.
	Refresh(ctx context.Context, login mail.Login, domain mail.Domain)
}

// checkRecipientList applies recipients=listed to mail that is not filtered. It never contacts the
// customer's server. An empty list or a damaged setting rejects no recipient.
func (tx *Transaction) checkRecipientList(ctx context.Context, rcpt *recipient) error {
	f := tx.filter
	scope := policy.Scope{Login: rcpt.account.Login, Domain: rcpt.domain}
	enforced, err := f.listEnforced.Load(f.deps.Version(), scope, func() (bool, bool, error) {
		enforced, err := f.deps.Policy.ListEnforced(scope)
		return enforced, true, err
	})
	if err != nil && mail.KindOf(err) != mail.Broken {
		return err
	}
	if !enforced {
		return nil
	}
	return tx.runCheck("recipient", func() error {
		r, err := tx.recipientState(rcpt)
		if err != nil || !rcpt.isUnlisted(r) {
			return err
		}
		return tx.rejectUnlisted(ctx, rcpt)
	})
}

// recipientState returns what is known about a recipient.
// A bounce to a BATV address counts as listed if the untagged address is. Only the customer's server can check the tag.
func (tx *Transaction) recipientState(rcpt *recipient) (learned.Recipient, error) {
	r, err := tx.addressState(rcpt, rcpt.addr)
	if err != nil || r.Listed || !tx.client.From.IsNull() {
		return r, err
	}
	local := learned.LocalPart(rcpt.addr)
	untagged := lists.StripBATV(local)
	if untagged == local {
		return r, nil
	}
	sender, err := tx.addressState(rcpt, learned.AddressOf(untagged, rcpt.addr.Domain()))
	r.Listed = sender.Listed
	r.BaseListed = r.BaseListed || sender.BaseListed
	return r, err
}

// addressState returns what is known about an address in a recipient's domain. A subdomain shares its parent's
// recipient list, but has its own verification results, because the customer's server may have other users there.
func (tx *Transaction) addressState(rcpt *recipient, addr mail.Address) (learned.Recipient, error) {
	r, err := tx.filter.recorder.Recipient(rcpt.account.Login, addr)
	if err != nil || rcpt.domain == addr.Domain() {
		return r, err
	}
	parent, err := tx.filter.recorder.Recipient(rcpt.account.Login, learned.AddressOf(learned.LocalPart(addr), rcpt.domain))
	r.Listed, r.BaseListed, r.Domain.List = parent.Listed, parent.BaseListed, parent.Domain.List
	r.Verification = parent.Domain.Effective(tx.filter.deps.Now(), r.Verification) // resetting the parent's cache resets this one
	return r, err
}

// isUnlisted reports whether the recipient's domain has a list that excludes the recipient.
func (rcpt *recipient) isUnlisted(r learned.Recipient) bool {
	return r.Domain.List.Addresses > 0 && !r.Listed && !r.BaseListed && !rcpt.listExempt
}

// readBarrierTimeout limits the wait for an up-to-date recipient list.
const readBarrierTimeout = 10 * time.Second

// harvestListAge is the age up to which harvest protection defers an unlisted recipient without trying a sync.
const harvestListAge = time.Minute

// isListCurrent is ListSync.IsCurrent for a recipient's domain. A dry run starts no sync, so it assumes that the next one
// succeeds if the last one did.
func (tx *Transaction) isListCurrent(rcpt *recipient, since mail.Time) (bool, error) {
	if tx.filter.deps.ListSync == nil {
		return true, nil
	}
	if tx.dryRun != nil {
		since = 0
	}
	return tx.filter.deps.ListSync.IsCurrent(rcpt.account.Login, rcpt.domain, since)
}

// unlistedKey identifies the attempts to deliver one message, as far as RCPT allows. Unlike retryKey, it uses the whole
// sender address, because mistaking a new message for a retry could bounce it.
//
// A second message with the same sender and recipient within retryTTL still counts as a retry, so a sync that followed
// the first message can reject it for up to an hour. A sender whose address changes at every attempt never counts as
// retrying: if syncs are slow, it is deferred until the user exists or the message expires.
func unlistedKey(from, to mail.Address) uint64 {
	sum := fnv.New64a()
	fmt.Fprint(sum, from, " ", to)
	return sum.Sum64()
}

// refreshList tries to sync a recipient's list. It returns the earliest start of a sync that can show that the
// recipient does not exist: one that started after the sender's first attempt.
func (tx *Transaction) refreshList(ctx context.Context, rcpt *recipient) (since mail.Time, err error) {
	syncer := tx.filter.deps.ListSync
	if syncer == nil || tx.dryRun != nil {
		return 0, nil
	}
	if first, ok := tx.filter.unlisted.get(unlistedKey(tx.client.From, rcpt.addr), time.Now()); ok {
		since = first.nextSync
	} else if since, err = syncer.NextSync(rcpt.account.Login, rcpt.domain); err != nil {
		return 0, err
	}
	syncer.Refresh(ctx, rcpt.account.Login, rcpt.domain) // also for a retry, which may be a new message
	return since, nil
}

// rejectUnlisted rejects a recipient that is not on the list. It first brings the list up to date and reads it again,
// because the recipient may have been added on another node or in the customer's directory. For a synced list, the
// rejection is permanent only if a successful sync started after the sender's first attempt at this node.
func (tx *Transaction) rejectUnlisted(ctx context.Context, rcpt *recipient) error {
	if barrier := tx.filter.deps.ReadBarrier; barrier != nil && tx.dryRun == nil {
		ctx, cancel := context.WithTimeout(ctx, readBarrierTimeout)
		defer cancel()
		if err := barrier(ctx); err != nil {
			return fmt.Errorf("the recipient list may be out of date: %w", err)
		}
	}
	since, err := tx.refreshList(ctx, rcpt)
	if err != nil {
		return err
	}
	current, err := tx.isListCurrent(rcpt, since)
	if err != nil {
		return err
	}
	if r, err := tx.recipientState(rcpt); err != nil || !rcpt.isUnlisted(r) {
		return err
	}
	if !current {
		return tx.deferUnlisted(rcpt, since)
	}
	if tx.dryRun == nil { // the sender may write again once the user exists, and that needs a newer sync
		tx.filter.retries.forget(retryKey(tx.client.From, rcpt.addr))
		tx.filter.unlisted.forget(unlistedKey(tx.client.From, rcpt.addr))
	}
	tx.countRecipient(rcpt, false)
	tx.noteRefusal(rcpt, resolver.NotListed)
	return tx.reject("unknown_recipient", policy.CauseUnknownUser, mail.Reply{Code: 550, Status: mail.Status{5, 1, 1},
		Text: fmt.Sprintf("<%s>: user unknown: not on the recipient list for %s; check the address", rcpt.addr, rcpt.domain)}, "")
}

// deferUnlisted defers a recipient that is missing from an outdated list. It accepts any retry once no sync has
// succeeded for maxUnverifiedWait, so that mail for a new user does not expire while the directory is unreachable.
// That time is replicated, so a restart or a retry at another node costs only one more retry.
func (tx *Transaction) deferUnlisted(rcpt *recipient, since mail.Time) error {
	synced, err := tx.filter.deps.ListSync.LastSync(rcpt.account.Login, rcpt.domain)
	if err != nil {
		return err
	}
	syncsWork, err := tx.isListCurrent(rcpt, 0)
	if err != nil {
		return err
	}
	switch waited := tx.filter.retries.waited(tx.client.From, rcpt.addr, time.Now()); {
	case syncsWork: // most guesses of a harvester arrive between two syncs
		tx.countRecipient(rcpt, false)
	case waited >= maxUnverifiedWait, waited >= minRetryDelay && tx.filter.deps.Now() >= synced.Add(maxUnverifiedWait):
		return nil
	}
	if tx.dryRun == nil {
		tx.filter.unlisted.add(unlistedKey(tx.client.From, rcpt.addr), time.Now(), since)
		tx.filter.retries.record(tx.client.From, rcpt.addr, time.Now())
	}
	tx.noteRefusal(rcpt, resolver.ListOutdated)
	return tx.reject("outdated_list", policy.CauseVerifying, mail.Reply{Code: 450, Status: mail.Status{4, 1, 1},
		Text: fmt.Sprintf("<%s>: the recipient list for %s is being updated; try again later", rcpt.addr, rcpt.domain)}, "")
}

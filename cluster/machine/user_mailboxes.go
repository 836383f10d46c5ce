package machine

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file removes, recovers and purges user mailboxes together with their domain or account. None exist before
// directory.UserMailboxVersion, so older log entries are not affected.

// Limits of one directory.RemoveAccount.
const (
	purgeMessageBatch  = 200
	deleteMailboxBatch = 20
)

// purgeMailboxMail destroys a batch of the mail of a removed mailbox, and reports whether none is left.
func purgeMailboxMail(tx *txn, c directory.RemoveAccount) (done bool, err error) {
	switch m, err := tx.directory().Account(c.Login); {
	case err != nil:
		return false, err
	case m == nil || !m.IsMailbox():
		return false, mail.Failf(mail.NotFound, "there is no mailbox %s", c.Login)
	case m.Removed == 0 || c.Cutoff != 0 && m.Removed > c.Cutoff:
		return false, mail.Failf(mail.Conflict, "mailbox %s is in use or has been recovered, and was not purged", m.PrimaryAddress())
	}
	n, err := move.Discard(&tx.Txn, []mail.Login{c.Login}, math.MaxInt64, purgeMessageBatch)
	return n < purgeMessageBatch, err
}

// deleteMailboxes deletes a batch of the mailboxes of an account that is being removed, and reports whether none are
// left. It deletes nothing if the removal cannot be completed.
func deleteMailboxes(tx *txn, c directory.RemoveAccount) (done bool, err error) {
	dir := tx.directory()
	logins, err := dir.MailboxLogins(c.Login)
	if err != nil || len(logins) == 0 {
		return true, err
	}
	if err := cmp.Or(dir.CheckNoDomains(c.Login), checkNoMail(tx, c.Login)); err != nil {
		return false, err
	}
	for _, login := range logins {
		err := checkNoMail(tx, login)
		if m, _ := dir.Account(login); m != nil && mail.KindOf(err) == mail.Conflict {
			purge := fmt.Sprintf("mailbox remove %s --purge", login)
			if m.RemovedWithDomain {
				purge = "domain purge " + string(m.PrimaryAddress().Domain())
			}
			err = mail.Failf(mail.Conflict, "the removed mailbox %s of account %s still holds mail; wait until spool.trash_retention has passed, "+
				`or destroy the mail with "bsmtpd %s"`, m.PrimaryAddress(), c.Login, purge)
		}
		if err != nil {
			return false, err
		}
	}
	for _, login := range logins[:min(len(logins), deleteMailboxBatch)] {
		if err := cmp.Or(move.DeleteAccount(tx.Tx, login), deleteAccount(tx, directory.RemoveAccount{Login: login, By: c.By, KeepUsage: c.KeepUsage})); err != nil {
			return false, err
		}
	}
	return len(logins) <= deleteMailboxBatch, nil
}

// removeDomainMailboxes removes the mailboxes whose address is in a domain that has left their account, and returns
// their number. They stay with that account, so that their mail never reaches the domain's next owner.
func removeDomainMailboxes(tx *txn, d directory.AccountDomain, by string) (int, error) {
	if tx.Since(directory.ReassignmentVersion) {
		if err := directory.RecordDomainLoss(tx.Tx, tx.Now, d); err != nil {
			return 0, err
		}
	}
	mailboxes, err := tx.directory().DomainMailboxes(d, false)
	if err != nil {
		return 0, err
	}
	logins := make([]mail.Login, len(mailboxes))
	for i, m := range mailboxes {
		logins[i] = m.Login
	}
	return len(mailboxes), cmp.Or(endAccountAccess(tx, logins), directory.RemoveWithDomain(tx.Tx, tx.Now, by, mailboxes, tx.directoryProtocol()))
}

// recoverDomainMailboxes reverses removeDomainMailboxes. A mailbox whose address now has a route stays removed.
func recoverDomainMailboxes(tx *txn, d directory.AccountDomain, by string) error {
	mailboxes, err := tx.directory().DomainMailboxes(d, true)
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(mailboxes, directory.MaxBatch) {
		if _, _, err := recoverMailboxes(tx, batch, by); err != nil {
			return err
		}
	}
	return nil
}

// recoverMailboxes brings back up to directory.MaxBatch removed mailboxes, and describes the aliases that they lose.
func recoverMailboxes(tx *txn, mailboxes []directory.Account, by string) (results []directory.PutResult, omitted []string, err error) {
	c := directory.PutAccounts{By: by}
	for _, m := range mailboxes {
		m, lost, err := tx.directory().Recovered(m, true)
		if err != nil {
			return nil, nil, err
		}
		c.Items, omitted = append(c.Items, directory.PutAccount{Account: m, IfVersion: m.Version}), append(omitted, lost...)
	}
	results, err = putAccounts(tx, c)
	return results, omitted, err
}

// refuseMailbox returns mail.Invalid if a command with the property accountsOnly gives a user mailbox a setting that
// only accounts have. Removing such a setting, which a converted account may have kept, is allowed.
func refuseMailbox(r kv.Reader, payload any) error {
	var login mail.Login
	var what string
	switch c := payload.(type) {
	case relay.PutServer:
		login, what = c.Login, "sending servers"
	case AddServer:
		login, what = c.Add.Login, "sending servers"
	case policy.Put:
		if len(c.Set) > 0 {
			login, what = c.Scope.Login, "spam filter settings"
		}
	case events.SetEnabled:
		if c.Enabled {
			login, what = c.Login, "event feed"
		}
	case events.AddHook:
		login, what = c.Login, "webhooks"
	case users.AssignPartner:
		if c.Partner != "" {
			login, what = c.Login, "partner"
		}
	}
	m, err := directory.Reader{R: r}.StoredAccount(login)
	if m != nil && m.IsMailbox() {
		return mail.Failf(mail.Invalid, "%s is the mailbox %s, which has no %s of its own; use its account %s", login, m.PrimaryAddress(), what, m.Owner)
	}
	return mail.IgnoreUndecodable(err)
}

package machine

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/account/move"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
)

// This file has the commands and checks of emergency inboxes.

// maxAuditedAddresses is the number of addresses that one audit record lists.
const maxAuditedAddresses = 20

// CreateInboxLinks is the command that creates emergency inbox links. Notice tells the owner if someone else has
// requested them, and otherwise has no targets.
type CreateInboxLinks struct {
	Create inbox.Create  `cbor:"1,keyasint"`
	Notice spool.Enqueue `cbor:"2,keyasint"`
}

func (c CreateInboxLinks) notice() (notice, error) {
	return newNotice(c.Notice, "a notice about emergency inbox links")
}

func (c CreateInboxLinks) record(tx *txn) (send bool, err error) {
	login := c.Create.Login
	account, err := tx.directory().Account(login)
	if err != nil {
		return false, err
	}
	if account == nil || account.Inactive != "" {
		return false, mail.Failf(mail.Conflict, "account %s has been disabled or removed", login)
	}
	passwordSetAt, err := credentials.Reader{R: tx.Tx}.PasswordSetAt(login, account.Created)
	if err != nil {
		return false, err
	}
	if passwordSetAt != c.Create.PasswordSetAt {
		return false, mail.Failf(mail.Conflict, "the password of account %s has just been changed; try again", login)
	}
	links, err := c.Create.Apply(tx.Tx, tx.Now)
	if err != nil {
		return false, err
	}
	return true, tx.auditInboxLinks(directory.AuditRecord{By: c.Create.By, Action: "inbox link add", Reason: c.Create.Reason}, links)
}

func useInboxLink(tx *txn, c inbox.Use) error {
	created, err := tx.accountCreated(c.Login)
	if err != nil {
		return err
	}
	link, err := c.Apply(tx.Tx, tx.Now, created)
	if err != nil {
		return err
	}
	attrs := map[string]any{"addresses": []mail.Address{link.Address}, "count": 1, "link": link.ID(), "from": c.ClientAddr}
	return tx.audit(string(users.InboxPrincipal(link.Address)), "inbox link use", "account/"+string(c.Login), auditJSON(attrs), "")
}

func revokeInboxLinks(tx *txn, c inbox.Revoke) (int, error) {
	links, err := c.Apply(tx.Tx, tx.Now)
	if err != nil {
		return 0, err
	}
	return len(links), tx.auditInboxLinks(directory.AuditRecord{By: c.By, Action: "inbox link remove"}, links)
}

// auditInboxLinks writes rec for some links of one account, in as many records as it takes to list their addresses.
func (tx *txn) auditInboxLinks(rec directory.AuditRecord, links []inbox.Link) error {
	for batch := range slices.Chunk(links, maxAuditedAddresses) {
		var addresses []mail.Address
		var expires mail.Time
		for _, link := range batch {
			addresses = append(addresses, link.Address)
			expires = max(expires, link.Expires)
		}
		rec.Object = "account/" + string(batch[0].Login)
		rec.After = auditJSON(map[string]any{"addresses": addresses, "count": len(batch), "expires": expires.Std().UTC().Format(time.RFC3339)})
		if err := tx.writeAudit(rec); err != nil {
			return err
		}
	}
	return nil
}

// endInboxLinks deletes the account's emergency inbox links that match, or all if match is nil.
func (tx *txn) endInboxLinks(login mail.Login, match func(*inbox.Link) bool) error {
	if !tx.Since(inbox.Version) {
		return nil
	}
	_, err := inbox.Delete(tx.Tx, tx.Now, login, match)
	return err
}

// endLinksOfMailboxes calls endIneligibleLinks for the owners of the user mailboxes that c has stored.
func endLinksOfMailboxes(tx *txn, c directory.PutAccounts, results []directory.PutResult) error {
	var owners []mail.Login
	for i, result := range results {
		if result.Err() == nil && c.Items[i].Account.IsMailbox() {
			owners = append(owners, c.Items[i].Account.Owner)
		}
	}
	return tx.endIneligibleLinks(owners)
}

// endLinksOfDomains calls endIneligibleLinks for the accounts of the domains that c has stored, unless these are pushed.
func endLinksOfDomains(tx *txn, c directory.PutDomains, results []directory.PutResult) error {
	var owners []mail.Login
	for i, result := range results {
		if result.Err() == nil && !c.Items[i].Domain.IsPushed() {
			owners = append(owners, c.Items[i].Domain.Login)
		}
	}
	return tx.endIneligibleLinks(owners)
}

// endIneligibleLinks deletes the accounts' emergency inbox links whose addresses are no longer pushed, so that undoing
// that change does not revive them.
func (tx *txn) endIneligibleLinks(logins []mail.Login) error {
	if !tx.Since(inbox.EligibilityVersion) {
		return nil
	}
	for _, login := range slices.Compact(logins) {
		var lookupErr error
		err := tx.endInboxLinks(login, func(link *inbox.Link) bool {
			dest, err := tx.directory().Lookup(link.Address)
			lookupErr = cmp.Or(lookupErr, mail.IgnoreUndecodable(err))
			return err == nil && !inbox.IsEligible(login, dest)
		})
		if err := cmp.Or(lookupErr, err); err != nil {
			return err
		}
	}
	return nil
}

// startForwarding records that an account has moved away. That ends its emergency inbox links, even if the account is
// reopened here later.
func startForwarding(tx *txn, c move.StartForwarding) error {
	if err := c.Apply(&tx.Txn); err != nil {
		return err
	}
	state, err := tx.directory().MoveState(c.Login)
	if err != nil || state != directory.MovedAway { // a late duplicate of the command
		return err
	}
	return tx.endInboxLinks(c.Login, nil)
}

// chargeInbox counts a message against the limit of its emergency inbox. A salvage discards damaged links, so it stores
// the message even without its link.
func (tx *txn) chargeInbox(s *inbox.Submission) error {
	err := s.Charge(tx.Tx, tx.Now)
	isRefused := isCommandError(err) && !kv.IsDamage(err)
	if isRefused && tx.replay.waiveLimit() {
		return nil
	}
	return err
}

// checkInboxCopy returns an error unless the account's queue has accepted the author's copy of a message from an
// emergency inbox. The error discards the whole command, so nothing is sent or charged.
func (tx *txn) checkInboxCopy(c *intake.Message, out *spool.EnqueueResult) error {
	for i, target := range c.Mail.Enqueue.Targets {
		if target.Queue == spool.AccountQueue(c.Inbox.Login) && out.Targets[i].Refusal == spool.Accepted {
			return nil
		}
	}
	if tx.replay.waiveLimit() {
		return nil
	}
	return inbox.ErrCopyOverQuota()
}

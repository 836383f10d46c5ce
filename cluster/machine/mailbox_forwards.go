package machine

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// mailboxForwards holds the forwards of a user mailbox's addresses before the mailbox is changed.
type mailboxForwards struct {
	login    mail.Login
	forwards []relay.Forward
}

// readMailboxForwards prepares moveOutsideCopies for a change that writes the given records. It covers the mailboxes
// that are disabled or removed before or after the change.
func readMailboxForwards(tx *txn, items []directory.PutAccount) ([]mailboxForwards, error) {
	if !tx.Since(relay.DetachVersion) {
		return nil, nil
	}
	var out []mailboxForwards
	for _, item := range items {
		login, _ := mail.ParseLogin(string(item.Account.Login)) // the change rejects an invalid one
		if !item.Account.IsMailbox() || slices.ContainsFunc(out, func(m mailboxForwards) bool { return m.login == login }) {
			continue
		}
		old, err := tx.directory().StoredAccount(login)
		if ignoreUndecodable(err) != nil {
			return nil, err
		}
		if old == nil {
			continue
		}
		if isInUse(old) && isInUse(&item.Account) {
			continue
		}
		forwards, err := relay.AddressForwards(tx.directory(), old)
		if err != nil {
			return nil, err
		}
		out = append(out, mailboxForwards{login, forwards})
	}
	return out, nil
}

func isInUse(m *directory.Account) bool { return m.Inactive == "" && m.Removed == 0 }

// moveOutsideCopies takes the outside copies out of the forwards of addresses that the mailboxes have lost, so that the
// next mailbox does not inherit them. A recovered mailbox gets its copies back. Both changes are audited.
func moveOutsideCopies(tx *txn, mailboxes []mailboxForwards, by string) error {
	for _, before := range mailboxes {
		m, err := tx.directory().StoredAccount(before.login)
		if err != nil {
			return err
		}
		for _, f := range before.forwards {
			f.To, err = relay.DetachCopies(tx.Tx, m.Login, f)
			if err == nil && len(f.To) > 0 {
				err = tx.audit(by, "forward remove", "account/"+string(f.Login), forwardJSON(f.From, &f), "")
			}
			if err != nil {
				return err
			}
		}
		if !m.IsMailbox() || m.Removed != 0 {
			continue
		}
		restored, err := relay.ReattachCopies(tx.Tx, m)
		if err != nil {
			return err
		}
		for _, f := range restored {
			if err := tx.audit(by, "forward add", "account/"+string(m.Owner), forwardJSON(f.From, &f), ""); err != nil {
				return err
			}
		}
	}
	return nil
}

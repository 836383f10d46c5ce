package directory

import (
	"cmp"
	"encoding/binary"
	"math"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A removed user mailbox keeps its records and mail until RemoveAccount purges it. A mailbox is also removed when its
// account loses the domain of its address, and then returns with that domain.

func removalIndexBound(t mail.Time) []byte {
	return binary.BigEndian.AppendUint64([]byte(removalIndexPrefix), uint64(t))
}

// MailboxesRemovedUntil returns up to limit user mailboxes that were removed at or before a time, oldest first. It
// skips mailboxes that a move has frozen.
func (r Reader) MailboxesRemovedUntil(cutoff mail.Time, limit int) (logins []mail.Login, err error) {
	for _, login := range r.R.Scan([]byte(removalIndexPrefix), removalIndexBound(max(cutoff, 0)+1), &err) {
		if len(logins) == limit {
			break
		}
		if !r.IsFrozen(mail.Login(login)) {
			logins = append(logins, mail.Login(login))
		}
	}
	return logins, err
}

// DomainMailboxes returns the user mailboxes of an account whose address is in a domain. If removed is set, it
// returns the mailboxes that were removed with the domain instead of the active ones. It skips undecodable records.
func (r Reader) DomainMailboxes(d AccountDomain, removed bool) (mailboxes []Account, err error) {
	logins, err := r.MailboxLogins(d.Login)
	for i := 0; err == nil && i < len(logins); i++ {
		var m *Account
		m, err = r.StoredAccount(logins[i])
		if m != nil && m.PrimaryAddress().Domain() == d.Name && (m.Removed != 0) == removed && m.RemovedWithDomain == removed {
			mailboxes = append(mailboxes, *m)
		}
		err = mail.IgnoreUndecodable(err)
	}
	return mailboxes, err
}

// RemoveWithDomain removes the mailboxes, as DomainMailboxes has returned them, of a domain that has left their account.
func RemoveWithDomain(tx kv.Tx, now mail.Time, by string, mailboxes []Account, protocol Protocol) error {
	log := auditLog{tx: tx, now: now, by: by}
	for _, old := range mailboxes {
		m := old
		m.Removed, m.RemovedWithDomain, m.Changed, m.Version = now, true, now, m.Version+1
		if err := storeAccount(&log, &old, &m, protocol); err != nil {
			return err
		}
	}
	return nil
}

// Recovered returns a stored user mailbox in the form in which PutAccounts brings it back: not removed, and without
// the aliases that it can no longer have. omitted says why for each of them. exists is false if the mailbox was purged.
func (r Reader) Recovered(m Account, exists bool) (_ Account, omitted []string, err error) {
	primary := m.PrimaryAddress()
	m.Removed = 0
	m.MailAddresses = slices.DeleteFunc(slices.Clone(m.MailAddresses), func(alias mail.Address) bool {
		if alias == primary {
			return false
		}
		p, checkErr := r.checkMailAddress(&m, alias, exists)
		if err = cmp.Or(err, checkErr); p.Reason != "" {
			omitted = append(omitted, "alias "+p.Reason)
		}
		return p.Reason != ""
	})
	return m, omitted, err
}

// mayBeRemoved returns logins that include those of an account's removed mailboxes: all removed mailboxes if they are
// few, and otherwise the account's mailboxes. An import thus need not read every mailbox for each one that it adds.
func (r Reader) mayBeRemoved(owner mail.Login, errp *error) (logins []mail.Login) {
	totals, found, _ := storedMailboxTotals(r.R, owner) // they only shorten the search
	if found && totals.Records == totals.Used.Mailboxes {
		return nil
	}
	few := max(100, totals.Records)
	for _, login := range r.R.Scan([]byte(removalIndexPrefix), removalIndexBound(math.MaxInt64), errp) {
		if logins = append(logins, mail.Login(login)); len(logins) > few {
			break
		}
	}
	if len(logins) > few && *errp == nil {
		logins, *errp = r.MailboxLogins(owner)
	}
	return logins
}

package directory

import (
	"bytes"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// RetireLogin records that an account with this login was removed. A login can be given to a new customer after
// that. Records that outlive an account name only its login, so their time shows which account they belong to. See
// doc/design/api.md.
func RetireLogin(tx kv.Tx, login mail.Login) error {
	return tx.Set(joinKey(retiredPrefix, string(login)), nil)
}

// LoginRetired reports whether an account with this login was ever removed. Removals before protocol
// version 15 are known only from the audit log, so callers should cache a negative result.
func (r Reader) LoginRetired(login mail.Login) (bool, error) {
	v, err := r.R.Get(joinKey(retiredPrefix, string(login)))
	if err != nil || v != nil {
		return v != nil, err
	}
	const action = "account remove"
	for k, v := range r.R.Scan([]byte(auditPrefix), kv.PrefixEnd([]byte(auditPrefix)), &err) {
		if !bytes.Contains(v, []byte(action)) {
			continue
		}
		if rec, derr := decodeAuditRecord(k, v); derr == nil && rec.Action == action && rec.Object == "account/"+string(login) {
			return true, nil
		}
	}
	return false, err
}

// CreatedAfter reports whether the account was created after t, so that a record of that time belongs to
// a former account with the same login. It is false for a nil account.
func (a *Account) CreatedAfter(t mail.Time) bool { return a != nil && a.Created > t }

// LocalSince returns since when the account has had its login in this cluster. An account that has moved here keeps its
// creation time, so it can be older than a former account's records. Moving away and back does not change the result.
func (a *Account) LocalSince() mail.Time { return max(a.Created, a.MovedIn) }

// LocalAfter is like CreatedAfter, for records that do not move with an account, such as outbound mail.
func (a *Account) LocalAfter(t mail.Time) bool { return a != nil && a.LocalSince() > t }

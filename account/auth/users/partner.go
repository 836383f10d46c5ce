package users

import (
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Referral records that an account is a partner's customer.
type Referral struct {
	Partner        string    `cbor:"1,keyasint"`
	AccountCreated mail.Time `cbor:"2,keyasint"`
	Since          mail.Time `cbor:"3,keyasint"`
	PartnerCreated mail.Time `cbor:"4,keyasint,omitempty"` // keeps a later partner with the same name from inheriting the account
}

func referralKey(login mail.Login) []byte { return []byte(referralPrefix + string(login)) }

func partnerAccountsPrefix(name string) []byte { return append([]byte(partnerIndexPrefix+name), 0) }

func partnerAccountKey(name string, login mail.Login) []byte {
	return append(partnerAccountsPrefix(name), login...)
}

// AssignPartner is the command that assigns an account to a partner. An empty Partner removes the assignment.
type AssignPartner struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Partner string     `cbor:"2,keyasint,omitempty"`
	By      string     `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (AssignPartner) NoResult() {}

// Apply stores the assignment and returns the previous partner, if any. accountCreated is the account's creation
// time.
func (c AssignPartner) Apply(tx kv.Tx, now, accountCreated mail.Time) (previous string, err error) {
	old, err := Reader{tx}.Referral(c.Login)
	if err = mail.IgnoreUndecodable(err); err != nil {
		return "", err
	}
	if old != nil {
		if err := tx.Delete(partnerAccountKey(old.Partner, c.Login)); err != nil {
			return "", err
		}
		if ok, err := old.isCurrent(tx, accountCreated); err != nil {
			return "", err
		} else if ok {
			previous = old.Partner
		}
	}
	if c.Partner == "" {
		return previous, tx.Delete(referralKey(c.Login))
	}
	p, err := Reader{tx}.User(c.Partner)
	if err == nil && (p == nil || p.Role != Partner) {
		err = mail.InField("partner", mail.Failf(mail.NotFound, "there is no partner %.80q", c.Partner))
	}
	if err == nil {
		err = tx.Set(partnerAccountKey(c.Partner, c.Login), nil)
	}
	if err != nil {
		return "", err
	}
	return previous, referralTable.Put(tx, referralKey(c.Login), Referral{Partner: c.Partner, AccountCreated: accountCreated, Since: now, PartnerCreated: p.Created})
}

// isCurrent reports whether the referral applies to the present account and partner, rather than to earlier ones
// with the same names. accountCreated is the present account's creation time.
func (ref *Referral) isCurrent(r kv.Reader, accountCreated mail.Time) (bool, error) {
	p, err := Reader{r}.User(ref.Partner)
	return p != nil && p.Role == Partner && p.Created == ref.PartnerCreated && ref.AccountCreated == accountCreated, mail.IgnoreUndecodable(err)
}

// PartnerOf returns the name of an account's partner, or "" if it has none. accountCreated is the account's
// creation time.
func (r Reader) PartnerOf(login mail.Login, accountCreated mail.Time) (string, error) {
	ref, err := r.Referral(login)
	if err != nil || ref == nil {
		return "", err
	}
	if ok, err := ref.isCurrent(r.R, accountCreated); err != nil || !ok {
		return "", err
	}
	return ref.Partner, nil
}

// Referral returns the stored referral for a login, even if it is stale, or nil if there is none.
func (r Reader) Referral(login mail.Login) (*Referral, error) {
	return referralTable.Get(r.R, referralKey(login))
}

// Customers iterates in order over the logins of a partner's accounts that sort after the given login. It may
// include removed accounts.
func (r Reader) Customers(partner string, after mail.Login, errp *error) iter.Seq[mail.Login] {
	return func(yield func(mail.Login) bool) {
		prefix := partnerAccountsPrefix(partner)
		lower := prefix
		if after != "" {
			lower = append(partnerAccountKey(partner, after), 0)
		}
		for k := range r.R.Scan(lower, kv.PrefixEnd(prefix), errp) {
			if !yield(mail.Login(k[len(prefix):])) {
				return
			}
		}
	}
}

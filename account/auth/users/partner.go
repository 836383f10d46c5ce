package users

import (
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Brought says that an account is a partner's customer.
type Brought struct {
	Partner string    `cbor:"1,keyasint"`
	Of      mail.Time `cbor:"2,keyasint"` // when the account was made
	Since   mail.Time `cbor:"3,keyasint"`
	To      mail.Time `cbor:"4,keyasint,omitempty"` // when the partner was added: a later one of that name has nobody
}

func broughtKey(login mail.Login) []byte { return []byte(broughtRows + string(login)) }

func partnerOf(name string) []byte { return append([]byte(partnerRows+name), 0) }

func partnerKey(name string, login mail.Login) []byte { return append(partnerOf(name), login...) }

// Bring gives an account to a partner, or with an empty one to nobody.
type Bring struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Partner string     `cbor:"2,keyasint,omitempty"`
	By      string     `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Bring) NoResult() {}

// Apply does it; of is when the account was made. was is the partner that it had.
func (c Bring) Apply(tx kv.Tx, now, of mail.Time) (was string, err error) {
	old, err := Reader{tx}.Brought(c.Login)
	if err = unlessBroken(err); err != nil {
		return "", err
	}
	if old != nil {
		if err := tx.Delete(partnerKey(old.Partner, c.Login)); err != nil {
			return "", err
		}
		if ok, err := old.counts(tx, of); err != nil {
			return "", err
		} else if ok {
			was = old.Partner
		}
	}
	if c.Partner == "" {
		return was, tx.Delete(broughtKey(c.Login))
	}
	p, err := Reader{tx}.Person(c.Partner)
	if err == nil && (p == nil || p.Role != Partner) {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("there is no partner %.80q", c.Partner))
	}
	if err == nil {
		err = tx.Set(partnerKey(c.Partner, c.Login), nil)
	}
	if err != nil {
		return "", err
	}
	return was, referralTable.Put(tx, broughtKey(c.Login), Brought{Partner: c.Partner, Of: of, Since: now, To: p.Made})
}

// counts reports whether account and partner are still those that it was said of. of is when the
// account was made.
func (b *Brought) counts(r kv.Reader, of mail.Time) (bool, error) {
	p, err := Reader{r}.Person(b.Partner)
	return p != nil && p.Role == Partner && p.Made == b.To && b.Of == of, unlessBroken(err)
}

// PartnerOf is the name of the partner whose customer an account is; empty: it is nobody's. of is when
// the account was made.
func (r Reader) PartnerOf(login mail.Login, of mail.Time) (string, error) {
	b, err := r.Brought(login)
	if err != nil || b == nil {
		return "", err
	}
	if ok, err := b.counts(r.R, of); err != nil || !ok {
		return "", err
	}
	return b.Partner, nil
}

// Brought is what was said of an account, be it there or not; nil: nothing.
func (r Reader) Brought(login mail.Login) (*Brought, error) {
	return referralTable.Get(r.R, broughtKey(login))
}

// Customers gives the accounts of a partner after a login, by login. Some may have gone since.
func (r Reader) Customers(partner string, after mail.Login, errp *error) iter.Seq[mail.Login] {
	return func(yield func(mail.Login) bool) {
		rows := partnerOf(partner)
		lower := rows
		if after != "" {
			lower = append(partnerKey(partner, after), 0)
		}
		for k := range r.R.Scan(lower, kv.PrefixEnd(rows), errp) {
			if !yield(mail.Login(k[len(rows):])) {
				return
			}
		}
	}
}

package users

import (
	"bytes"
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxExpired bounds one Expire.
const MaxExpired = 2000

// Expire removes sessions that have ended, and what accounts that have gone have left.
type Expire struct {
	Limit int `cbor:"1,keyasint"` // rows of each kind
}

// Apply does it, and says how many it were. made is when an account was made; 0: there is none. What is kept of
// an account whose row is damaged (mail.Broken) stays.
func (c Expire) Apply(tx kv.Tx, now mail.Time, made func(mail.Login) (mail.Time, error)) (int, error) {
	if c.Limit < 1 || c.Limit > MaxExpired {
		return 0, mail.Fail(mail.Invalid, fmt.Sprintf("cannot expire %d sessions at once; use 1 to %d", c.Limit, MaxExpired))
	}
	ended, err := c.sessions(tx, now)
	if err != nil {
		return 0, err
	}
	left, err := c.left(tx, made)
	if err != nil {
		return ended + left, err
	}
	keys, err := c.passkeys(tx, made)
	return ended + left + keys, err
}

// passkeys removes those of accounts that are not there any more.
func (c Expire) passkeys(tx kv.Tx, made func(mail.Login) (mail.Time, error)) (n int, err error) {
	var gone []Passkey
	for p := range (Reader{tx}).Passkeys(kindAccount, &err) {
		is, merr := made(p.Who.Account())
		if unlessBroken(merr) != nil {
			return 0, merr
		}
		if merr == nil && is != p.Of {
			if gone = append(gone, p); len(gone) == c.Limit {
				break
			}
		}
	}
	if err = unlessBroken(err); err != nil {
		return 0, err
	}
	for i := range gone {
		if err := dropPasskey(tx, gone[i].Who, gone[i].Digest); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func (c Expire) sessions(tx kv.Tx, now mail.Time) (n int, err error) {
	var over []Session
	for s := range (Reader{tx}).Sessions("", &err) {
		if s.Until <= now {
			if over = append(over, s); len(over) == c.Limit {
				break
			}
		}
	}
	if err = unlessBroken(err); err != nil {
		return 0, err
	}
	for i := range over {
		if err := end(tx, &over[i]); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// left removes factors and partners of accounts that are not there any more.
func (c Expire) left(tx kv.Tx, made func(mail.Login) (mail.Time, error)) (int, error) {
	var gone [][]byte
	find := func(rows string, stays func(value []byte, made mail.Time) (bool, error)) (err error) {
		for k, v := range tx.Scan([]byte(rows), kv.PrefixEnd([]byte(rows)), &err) {
			if len(gone) >= c.Limit {
				break
			}
			is, err := made(mail.Login(k[len(rows):]))
			if unlessBroken(err) != nil {
				return err
			}
			if err != nil {
				continue
			}
			if ok, err := stays(v, is); err != nil {
				return err
			} else if !ok {
				gone = append(gone, bytes.Clone(k))
			}
		}
		return err
	}
	// A row that does not decode stays: whoever needs it hears of it.
	if err := find(factorRows+kindAccount, func(v []byte, made mail.Time) (bool, error) {
		var f Factor
		return kv.Decode(v, &f) != nil || f.Of == made, nil
	}); err != nil {
		return 0, err
	}
	if err := find(broughtRows, func(v []byte, made mail.Time) (bool, error) {
		var b Brought
		if kv.Decode(v, &b) != nil {
			return true, nil
		}
		return b.counts(tx, made)
	}); err != nil {
		return 0, err
	}
	for _, k := range gone {
		if login, ok := bytes.CutPrefix(k, []byte(broughtRows)); ok {
			b, err := Reader{tx}.Brought(mail.Login(login))
			if err == nil && b != nil {
				err = tx.Delete(partnerKey(b.Partner, mail.Login(login)))
			}
			if err != nil {
				return 0, err
			}
		}
		if err := tx.Delete(k); err != nil {
			return 0, err
		}
	}
	return len(gone), nil
}

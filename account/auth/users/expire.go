package users

import (
	"bytes"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// MaxExpireBatch is the maximum value of Expire.Limit.
const MaxExpireBatch = 2000

// Expire is the command that deletes expired sessions and the records left behind by removed accounts.
type Expire struct {
	Limit int `cbor:"1,keyasint"` // maximum number of records of each kind
}

// Apply deletes the records and returns their number. createdAt returns an account's creation time, or 0 if the
// account does not exist. If it returns mail.Broken for a corrupt account, that account's records are kept.
func (c Expire) Apply(tx kv.Tx, now mail.Time, createdAt func(mail.Login) (mail.Time, error)) (int, error) {
	if c.Limit < 1 || c.Limit > MaxExpireBatch {
		return 0, mail.Failf(mail.Invalid, "cannot expire %d sessions at once; use 1 to %d", c.Limit, MaxExpireBatch)
	}
	ended, err := c.pruneSessions(tx, now)
	if err != nil {
		return 0, err
	}
	orphans, err := c.pruneOrphans(tx, createdAt)
	if err != nil {
		return ended + orphans, err
	}
	passkeys, err := c.prunePasskeys(tx, createdAt)
	return ended + orphans + passkeys, err
}

// prunePasskeys deletes the passkeys of removed accounts.
func (c Expire) prunePasskeys(tx kv.Tx, createdAt func(mail.Login) (mail.Time, error)) (n int, err error) {
	var stale []Passkey
	for p := range (Reader{tx}).Passkeys(kindAccount, &err) {
		created, lookupErr := createdAt(p.Principal.Account())
		if mail.IgnoreUndecodable(lookupErr) != nil {
			return 0, lookupErr
		}
		if lookupErr == nil && created != p.OwnerCreated {
			if stale = append(stale, p); len(stale) == c.Limit {
				break
			}
		}
	}
	if err = mail.IgnoreUndecodable(err); err != nil {
		return 0, err
	}
	for i := range stale {
		if err := deletePasskey(tx, stale[i].Principal, stale[i].Digest); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

func (c Expire) pruneSessions(tx kv.Tx, now mail.Time) (n int, err error) {
	var expired []Session
	for s := range (Reader{tx}).Sessions("", &err) {
		if s.Expires <= now {
			if expired = append(expired, s); len(expired) == c.Limit {
				break
			}
		}
	}
	if err = mail.IgnoreUndecodable(err); err != nil {
		return 0, err
	}
	for i := range expired {
		if err := deleteSession(tx, &expired[i]); err != nil {
			return n, err
		}
		n++
	}
	return n, nil
}

// pruneOrphans deletes the TOTP records of removed accounts, and the referrals that are no longer current.
func (c Expire) pruneOrphans(tx kv.Tx, createdAt func(mail.Login) (mail.Time, error)) (int, error) {
	var stale [][]byte
	collect := func(prefix string, keep func(value []byte, createdAt mail.Time) (bool, error)) (err error) {
		for k, v := range tx.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
			if len(stale) >= c.Limit {
				break
			}
			created, err := createdAt(mail.Login(k[len(prefix):]))
			if mail.IgnoreUndecodable(err) != nil {
				return err
			}
			if err != nil {
				continue
			}
			if ok, err := keep(v, created); err != nil {
				return err
			} else if !ok {
				stale = append(stale, bytes.Clone(k))
			}
		}
		return err
	}
	// Keep undecodable records, so that the error is reported when they are needed.
	if err := collect(totpPrefix+kindAccount, func(v []byte, createdAt mail.Time) (bool, error) {
		var f TOTP
		return kv.Decode(v, &f) != nil || f.OwnerCreated == createdAt, nil
	}); err != nil {
		return 0, err
	}
	if err := collect(referralPrefix, func(v []byte, createdAt mail.Time) (bool, error) {
		var ref Referral
		if kv.Decode(v, &ref) != nil {
			return true, nil
		}
		return ref.isCurrent(tx, createdAt)
	}); err != nil {
		return 0, err
	}
	for _, k := range stale {
		if login, ok := bytes.CutPrefix(k, []byte(referralPrefix)); ok {
			ref, err := Reader{tx}.Referral(mail.Login(login))
			if err == nil && ref != nil {
				err = tx.Delete(partnerAccountKey(ref.Partner, mail.Login(login)))
			}
			if err != nil {
				return 0, err
			}
		}
		if err := tx.Delete(k); err != nil {
			return 0, err
		}
	}
	return len(stale), nil
}

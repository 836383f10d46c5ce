package learned

import (
	"bytes"
	"encoding/binary"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Background maintenance scans for expired records in batches and lists them in an Expire command, which deletes
// them. There is no expiry index, because it would double the number of records and need rewriting on every
// refresh.

// MaxExpire is the maximum number of keys in one Expire command.
const MaxExpire = 1000

// Expire is the command that deletes the listed records if they have expired or their account was deleted.
type Expire struct {
	Keys [][]byte `cbor:"1,keyasint"`
}

// Result implements command.WithResult.
func (Expire) Result() (_ int) { return }

// ExpiredKeys scans up to scanLimit records that follow the key after (from the start if it is nil), and returns at
// most MaxExpire expired keys. last is the cursor for the next call, or nil if the scan is complete.
func (r Reader) ExpiredKeys(after []byte, now mail.Time, scanLimit int) (keys [][]byte, last []byte, err error) {
	from := []byte(Prefix)
	if after != nil {
		from = append(bytes.Clone(after), 0)
	}
	isDeleted := r.deletedChecker()
	for k, v := range r.R.Scan(from, kv.PrefixEnd([]byte(Prefix)), &err) {
		expired, gerr := r.isExpired(k, v, now, isDeleted)
		if gerr != nil {
			return nil, nil, gerr
		}
		if expired {
			keys = append(keys, bytes.Clone(k))
		}
		if scanLimit--; scanLimit == 0 || len(keys) == MaxExpire {
			return keys, bytes.Clone(k), nil
		}
	}
	return keys, nil, err
}

// deletedChecker returns a function that reports whether an account has a tombstone. It caches the last answer,
// because an account's records are consecutive.
func (r Reader) deletedChecker() func(mail.Login) (bool, error) {
	var last mail.Login
	var deleted bool
	return func(login mail.Login) (bool, error) {
		if login == sharedLogin {
			return false, nil
		}
		if login == last {
			return deleted, nil
		}
		v, err := r.R.Get(recordKey(sharedLogin, kindTombstone, string(login)))
		last, deleted = login, v != nil
		return deleted, err
	}
}

// isExpired reports whether a record is no longer needed.
func (r Reader) isExpired(key, value []byte, now mail.Time, isDeleted func(mail.Login) (bool, error)) (bool, error) {
	login, kind, rest, ok := parseKey(key)
	if !ok {
		return true, nil
	}
	if deleted, err := isDeleted(login); deleted || err != nil {
		return deleted, err
	}
	switch kind {
	case kindGreylist:
		entry, err := decode[GreylistEntry](key, value)
		return err != nil || now >= entry.Expiry(), nil
	case kindHarvest:
		t, err := decode[HarvestCounter](key, value)
		return err != nil || now >= t.expiry(), nil
	case kindVerification:
		status, err := decode[Verification](key, value)
		return err != nil || now >= status.Expiry(), nil
	case kindDomain:
		d, err := decode[Domain](key, value)
		return err != nil || d.withoutExpired(now) == Domain{}, nil
	case kindToken:
		return isTokenExpired(value, now), nil
	case kindCorrespondents:
		return len(decodeBucket(value, now)) == 0, nil
	case kindReputation:
		rep, err := decode[Reputation](key, value)
		return err != nil || rep.isExpired(now), nil
	case kindTombstone:
		remaining, err := r.hasRecords(mail.Login(rest))
		return !remaining, err
	}
	return false, nil
}

// Apply deletes the expired records and returns their number.
func (c Expire) Apply(tx kv.Tx, now mail.Time) (int, error) {
	if len(c.Keys) > MaxExpire {
		return 0, mail.Failf(mail.Invalid, "cannot expire %d records at once (limit %d)", len(c.Keys), MaxExpire)
	}
	w, err := newWriter(tx, now)
	if err != nil {
		return 0, err
	}
	reader := Reader{R: tx}
	isDeleted := reader.deletedChecker()
	tokens := map[mail.Login][]Token{}
	n := 0
	for _, key := range c.Keys {
		v, err := tx.Get(key)
		if err != nil {
			return n, err
		}
		login, kind, rest, _ := parseKey(key)
		if v == nil || !bytes.HasPrefix(key, []byte(Prefix)) {
			continue
		}
		if expired, err := reader.isExpired(key, v, now, isDeleted); err != nil || !expired {
			if err != nil {
				return n, err
			}
			continue
		}
		if kind == kindToken && len(rest) == 8 {
			tokens[login] = append(tokens[login], Token{Feature: binary.BigEndian.Uint64(rest)})
		}
		if err := w.delete(key, kind); err != nil {
			return n, err
		}
		n++
	}
	if err := w.logExpiredTokens(tokens, isDeleted); err != nil {
		return n, err
	}
	return n, w.flush()
}

// logExpiredTokens adds deleted tokens to each account's change log, so that every TokenCache drops them.
func (w *writer) logExpiredTokens(tokens map[mail.Login][]Token, isDeleted func(mail.Login) (bool, error)) error {
	logins := make([]mail.Login, 0, len(tokens))
	for login := range tokens { //deterministic: sorted below
		logins = append(logins, login)
	}
	slices.Sort(logins)
	for _, login := range logins {
		if deleted, err := isDeleted(login); err != nil || deleted {
			if err != nil {
				return err
			}
			continue
		}
		voc, _, err := getLenient[Vocabulary](w.tx, recordKey(login, kindVocabulary, ""))
		if err != nil {
			return err
		}
		voc.Tokens = max(0, voc.Tokens-len(tokens[login]))
		if err := w.logTokenChanges(login, voc, tokens[login]); err != nil {
			return err
		}
	}
	return nil
}

package learned

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Rows past their life are looked for by whoever keeps house, a stretch at a time, and named in
// a command that deletes them. An index by time would be a second row for each, to be written
// again whenever something is seen once more.

// MaxExpire is how many rows one Expire may name.
const MaxExpire = 1000

// Expire deletes rows, of those that it names, that are past their life or whose account has left.
type Expire struct {
	Keys [][]byte `cbor:"1,keyasint"`
}

// Result implements command.WithResult.
func (Expire) Result() (_ int) { return }

// Due looks at the next rows after a key (nil: from the first on), and gives those that an
// Expire may name, at most MaxExpire. last is where to go on; nil: these were the last.
func (r Reader) Due(after []byte, now mail.Time, look int) (due [][]byte, last []byte, err error) {
	from := []byte(Prefix)
	if after != nil {
		from = append(bytes.Clone(after), 0)
	}
	gone := r.gone()
	for k, v := range r.R.Scan(from, kv.PrefixEnd([]byte(Prefix)), &err) {
		past, gerr := r.dead(k, v, now, gone)
		if gerr != nil {
			return nil, nil, gerr
		}
		if past {
			due = append(due, bytes.Clone(k))
		}
		if look--; look == 0 || len(due) == MaxExpire {
			return due, bytes.Clone(k), nil
		}
	}
	return due, nil, err
}

// gone tells of accounts whose rows are leaving, with one read for many rows of one.
func (r Reader) gone() func(mail.Login) (bool, error) {
	var last mail.Login
	var is bool
	return func(login mail.Login) (bool, error) {
		if login == shared {
			return false, nil
		}
		if login == last {
			return is, nil
		}
		v, err := r.R.Get(keyOf(shared, goneRow, string(login)))
		last, is = login, v != nil
		return is, err
	}
}

// dead reports whether nothing depends on a row any more.
func (r Reader) dead(key, value []byte, now mail.Time, gone func(mail.Login) (bool, error)) (bool, error) {
	login, kind, rest, ok := cutKey(key)
	if !ok {
		return true, nil
	}
	if left, err := gone(login); left || err != nil {
		return left, err
	}
	switch kind {
	case metRow:
		m, err := decode[Met](key, value)
		return err != nil || now >= m.Until(), nil
	case triedRow:
		t, err := decode[Tried](key, value)
		return err != nil || now >= t.until(), nil
	case heardRow:
		h, err := decode[Heard](key, value)
		return err != nil || now >= h.Until(), nil
	case domainRow:
		d, err := decode[Domain](key, value)
		return err != nil || d.at(now) == Domain{}, nil
	case wordRow:
		return wordDead(value, now), nil
	case goneRow:
		more, err := r.remains(mail.Login(rest))
		return !more, err
	}
	return false, nil
}

// Apply deletes them, and says how many.
func (c Expire) Apply(tx kv.Tx, now mail.Time) (int, error) {
	if len(c.Keys) > MaxExpire {
		return 0, mail.Fail(mail.Invalid, fmt.Sprintf("cannot expire %d records at once (limit %d)", len(c.Keys), MaxExpire))
	}
	b, err := open(tx, now)
	if err != nil {
		return 0, err
	}
	rows := Reader{tx}
	gone := rows.gone()
	words := map[mail.Login][]Word{}
	n := 0
	for _, key := range c.Keys {
		v, err := tx.Get(key)
		if err != nil {
			return n, err
		}
		login, kind, rest, _ := cutKey(key)
		if v == nil || !bytes.HasPrefix(key, []byte(Prefix)) {
			continue
		}
		if past, err := rows.dead(key, v, now, gone); err != nil || !past {
			if err != nil {
				return n, err
			}
			continue
		}
		if kind == wordRow && len(rest) == 8 {
			words[login] = append(words[login], Word{Feature: binary.BigEndian.Uint64(rest)})
		}
		if err := b.drop(key, kind); err != nil {
			return n, err
		}
		n++
	}
	if err := b.forgotten(words, gone); err != nil {
		return n, err
	}
	return n, b.close()
}

// forgotten tells copies of words that are no more.
func (b *book) forgotten(words map[mail.Login][]Word, gone func(mail.Login) (bool, error)) error {
	logins := make([]mail.Login, 0, len(words))
	for login := range words { //deterministic: sorted below
		logins = append(logins, login)
	}
	slices.Sort(logins)
	for _, login := range logins {
		if left, err := gone(login); err != nil || left {
			if err != nil {
				return err
			}
			continue
		}
		voc, _, err := hint[Vocabulary](b.tx, keyOf(login, vocabularyRow, ""))
		if err != nil {
			return err
		}
		voc.Words = max(0, voc.Words-len(words[login]))
		if err := b.changeWords(login, voc, words[login]); err != nil {
			return err
		}
	}
	return nil
}

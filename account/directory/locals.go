package directory

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Earlier builds left the rows of local parts out of backups and of what a new node is
// sent, and mail for mailboxes was refused there. All that they say follows from the
// accounts, so they are made anew: for rows that arrive in order (Locals), and for rows
// that are here (MendLocals). A login is always its own account's. An alias that two
// accounts have, which can come of missing rows alone, stays whose it is, or else is that of
// the first.

// LocalRows begins the keys of those rows.
const LocalRows = localRows

// Locals collects whose the local parts are.
type Locals struct{ all []local }

type local struct {
	part  string
	login mail.Login
}

// See looks at a row of any kind.
func (l *Locals) See(key, value []byte) {
	login, aliases, ok := localsOf(key, value)
	if !ok {
		return
	}
	l.all = append(l.all, local{string(login), login})
	for _, s := range aliases {
		l.all = append(l.all, local{s, login})
	}
}

// localsOf reads the row of an account. Of one that does not decode its key still says the
// login, and mail for it must not be refused for good.
func localsOf(key, value []byte) (login mail.Login, aliases []string, ok bool) {
	name, ok := bytes.CutPrefix(key, []byte(accountRows))
	if !ok {
		return "", nil, false
	}
	if a, err := accountTable.Decode(key, value); err == nil {
		aliases = a.Aliases
	}
	return mail.Login(name), aliases, true
}

// Rows gives the rows in order of keys.
func (l *Locals) Rows() iter.Seq2[[]byte, []byte] {
	slices.SortFunc(l.all, func(a, b local) int {
		if c := cmp.Compare(a.part, b.part); c != 0 {
			return c
		}
		if own := a.part == string(a.login); own != (b.part == string(b.login)) {
			if own {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.login, b.login)
	})
	return func(yield func(k, v []byte) bool) {
		for i, n := range l.all {
			if (i == 0 || l.all[i-1].part != n.part) && !yield(localKey(n.part), []byte(n.login)) {
				return
			}
		}
	}
}

// Mended is what MendLocals has done.
type Mended struct {
	Made  int        // rows that were missing or wrong
	Twice []string   // aliases that another account has, "alias of LOGIN"; the first few
	Last  mail.Login // up to which accounts were looked at; empty: all
}

// maxTwice bounds Mended.Twice.
const maxTwice = 10

// MendLocals writes what is missing for at most so many accounts after a login.
func MendLocals(tx kv.Tx, from kv.Reader, after mail.Login, most int) (m Mended, err error) {
	lower := accountKey(after)
	if after != "" {
		lower = append(lower, 0)
	}
	for k, v := range from.Scan(lower, kv.PrefixEnd([]byte(accountRows)), &err) {
		login, aliases, _ := localsOf(k, v)
		if err := m.mend(tx, login, aliases); err != nil {
			return m, err
		}
		if most--; most == 0 {
			m.Last = login
			break
		}
	}
	return m, err
}

func (m *Mended) mend(tx kv.Tx, login mail.Login, aliases []string) error {
	for i, part := range append([]string{string(login)}, aliases...) {
		whose, err := owner(tx, localKey(part))
		switch {
		case err != nil:
			return err
		case whose == login:
			continue
		case whose != "" && i > 0:
			if len(m.Twice) < maxTwice {
				m.Twice = append(m.Twice, part+" of "+string(login))
			}
			continue
		}
		m.Made++
		if err := tx.Set(localKey(part), []byte(login)); err != nil {
			return err
		}
	}
	return nil
}

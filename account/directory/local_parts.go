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
// that are here (RepairLocalParts). A login is always its own account's. An alias that two
// accounts have, which can come of missing rows alone, stays whose it is, or else is that of
// the first.

// LocalPartPrefix begins the keys of those rows.
const LocalPartPrefix = localPartPrefix

// LocalPartIndexer collects whose the local parts are.
type LocalPartIndexer struct{ entries []localPartEntry }

type localPartEntry struct {
	part  string
	login mail.Login
}

// Add looks at a row of any kind.
func (l *LocalPartIndexer) Add(key, value []byte) {
	login, aliases, ok := decodeLocalParts(key, value)
	if !ok {
		return
	}
	l.entries = append(l.entries, localPartEntry{string(login), login})
	for _, s := range aliases {
		l.entries = append(l.entries, localPartEntry{s, login})
	}
}

// decodeLocalParts reads the row of an account. Of one that does not decode its key still says the
// login, and mail for it must not be refused for good.
func decodeLocalParts(key, value []byte) (login mail.Login, aliases []string, ok bool) {
	name, ok := bytes.CutPrefix(key, []byte(accountPrefix))
	if !ok {
		return "", nil, false
	}
	if a, err := accountTable.Decode(key, value); err == nil {
		aliases = a.Aliases
	}
	return mail.Login(name), aliases, true
}

// Records gives the rows in order of keys.
func (l *LocalPartIndexer) Records() iter.Seq2[[]byte, []byte] {
	slices.SortFunc(l.entries, func(a, b localPartEntry) int {
		if c := cmp.Compare(a.part, b.part); c != 0 {
			return c
		}
		if isLogin := a.part == string(a.login); isLogin != (b.part == string(b.login)) {
			if isLogin {
				return -1
			}
			return 1
		}
		return cmp.Compare(a.login, b.login)
	})
	return func(yield func(k, v []byte) bool) {
		for i, entry := range l.entries {
			if (i == 0 || l.entries[i-1].part != entry.part) && !yield(localPartKey(entry.part), []byte(entry.login)) {
				return
			}
		}
	}
}

// RepairResult is what RepairLocalParts has done.
type RepairResult struct {
	Repaired  int        // rows that were missing or wrong
	Conflicts []string   // aliases that another account has, "alias of LOGIN"; the first few
	Last      mail.Login // up to which accounts were looked at; empty: all
}

// maxReportedConflicts bounds Mended.Twice.
const maxReportedConflicts = 10

// RepairLocalParts writes what is missing for at most so many accounts after a login.
func RepairLocalParts(tx kv.Tx, src kv.Reader, after mail.Login, limit int) (res RepairResult, err error) {
	lower := accountKey(after)
	if after != "" {
		lower = append(lower, 0)
	}
	for k, v := range src.Scan(lower, kv.PrefixEnd([]byte(accountPrefix)), &err) {
		login, aliases, _ := decodeLocalParts(k, v)
		if err := res.repairAccount(tx, login, aliases); err != nil {
			return res, err
		}
		if limit--; limit == 0 {
			res.Last = login
			break
		}
	}
	return res, err
}

func (res *RepairResult) repairAccount(tx kv.Tx, login mail.Login, aliases []string) error {
	for i, part := range append([]string{string(login)}, aliases...) {
		holder, err := readOwner(tx, localPartKey(part))
		switch {
		case err != nil:
			return err
		case holder == login:
			continue
		case holder != "" && i > 0:
			if len(res.Conflicts) < maxReportedConflicts {
				res.Conflicts = append(res.Conflicts, part+" of "+string(login))
			}
			continue
		}
		res.Repaired++
		if err := tx.Set(localPartKey(part), []byte(login)); err != nil {
			return err
		}
	}
	return nil
}

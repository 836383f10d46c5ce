package directory

import (
	"bytes"
	"cmp"
	"iter"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Backups and snapshots written by older builds lack the local part index, without which mail for mailboxes is
// rejected. The index can be derived from the accounts: LocalPartIndexer rebuilds it from an ordered stream of
// records, and RepairLocalParts repairs it in place.
//
// A login always maps to its own account. Two accounts can have the same alias only if the index was once missing.
// The alias then keeps its current owner or, if it has none, goes to the first account in login order.

// LocalPartPrefix is the key prefix of the local part index.
const LocalPartPrefix = localPartPrefix

// LocalPartIndexer builds the local part index from account records.
type LocalPartIndexer struct{ entries []localPartEntry }

type localPartEntry struct {
	part  string
	login mail.Login
}

// Add indexes the login and aliases of an account record. It ignores other records.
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

// decodeLocalParts returns the login and aliases of an account record. If the value cannot be decoded, it still
// returns the login from the key, so that the account's mail is not permanently rejected.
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

// Records iterates over the index records in key order.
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

// RepairResult is the result of RepairLocalParts.
type RepairResult struct {
	Repaired  int        // index records that were missing or wrong
	Conflicts []string   // the first few aliases that another account owns, as "ALIAS of LOGIN"
	Last      mail.Login // last account examined; empty if the scan is complete
}

// maxReportedConflicts limits RepairResult.Conflicts.
const maxReportedConflicts = 10

// RepairLocalParts writes the missing index records of up to limit accounts after the given login. A negative limit
// means all accounts.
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

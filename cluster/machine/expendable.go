package machine

import (
	"bytes"
	"slices"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/kv"
	"bsmtpd/spool/body"
)

// Expendable is a kind of record that mail does not depend on. A node drops such records when
// its disk has damaged them (doc/design/storage.md).
type Expendable struct {
	Name string // shown to operators
	Keys kv.Range

	// Isolated records never influence another replicated record, so a replica that drops them
	// stays equal to its peers in everything else. Only a node without peers drops the others.
	Isolated bool
}

// HistoryKeys returns the key range of all records of package history.
func HistoryKeys() kv.Range { return kv.Prefix("H") }

// removedAccountKeys returns the key range of the markers that hide the history of a removed account from later
// accounts with the same login.
func removedAccountKeys() kv.Range { return kv.Prefix("Hg/") }

// SplitKeys returns the keys at which the state store begins a new file. They keep the history, which makes up most
// of the records, out of the blocks that mail depends on. They also give the body chunks their own files, which a
// snapshot installation leaves in place.
func SplitKeys() [][]byte {
	chunksFrom, chunksTo := body.ChunkKeyRange()
	return [][]byte{HistoryKeys().From, removedAccountKeys().From, HistoryKeys().To, chunksFrom, chunksTo}
}

// expendableKinds lists the kinds that a key may belong to. Key prefixes never change.
func expendableKinds(key []byte) []Expendable {
	kinds := []Expendable{
		{"history", HistoryKeys(), true},
		{"traffic statistics", kv.Prefix("own/flow"), true},
		{"events", kv.Range{From: []byte("evtC/"), To: kv.Prefix("evtE/").To}, false},
		{"online status", kv.Prefix("P/"), false},
		{"sending counters", kv.Prefix("Rlc/"), false},
		{"sending counters", kv.Prefix("Rlr/"), false},
		{"usage statistics", kv.Prefix("Ru/"), false},
		{"rule counters", kv.Prefix("rule/t"), false},
		{"audit log", kv.Range{From: []byte("z/"), To: kv.Prefix("zr").To}, false},
	}
	// The filter's caches lie between the recipient lists of the accounts, which are not expendable.
	if end := bytes.IndexByte(key, 0); end > 0 && bytes.HasPrefix(key, []byte(learned.Prefix)) {
		account := string(key[:end+1])
		kinds = append(kinds,
			Expendable{"recipient cache", kv.Prefix(account + "a"), false},
			Expendable{"greylist", kv.Range{From: []byte(account + "g"), To: kv.Prefix(account + "h").To}, false},
			Expendable{"correspondents", kv.Prefix(account + "k"), false},
			Expendable{"sender reputation", kv.Prefix(account + "p"), false},
			Expendable{"classifier tokens", kv.Prefix(account + "w"), false})
	}
	return kinds
}

// ExpendableIn returns what to drop for damage in a key range. It returns false if the range
// may hold any record that is not expendable.
func ExpendableIn(damaged kv.Range) (Expendable, bool) {
	for _, e := range expendableKinds(damaged.From) {
		if !e.Keys.Covers(damaged) {
			continue
		}
		if !damaged.Overlaps(removedAccountKeys()) { // otherwise the whole history must be dropped
			e.Keys = damaged
		}
		return e, true
	}
	return Expendable{}, false
}

// IsExpendable reports whether the record with a key is expendable.
func IsExpendable(key []byte) bool {
	return slices.ContainsFunc(expendableKinds(key), func(e Expendable) bool { return e.Keys.Contains(key) })
}

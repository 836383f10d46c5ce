package machine

import (
	"bytes"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/spool/history"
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
func HistoryKeys() kv.Range { return kv.Prefix(history.Prefix) }

// removedAccountKeys returns the key range of the markers that hide the history of a removed account from later
// accounts with the same login.
func removedAccountKeys() kv.Range { return kv.Prefix(history.TombstoneRecords.Prefix) }

// expendableKinds lists the expendable ranges that a key may belong to, in key order. Where kinds differ only in a tag
// after the login, as the filter's caches and the recipient lists do, it has the ranges of the key's login.
func expendableKinds(key []byte) []Expendable {
	var all []Expendable // the name is empty if the kind is not expendable
	for _, k := range RecordKinds {
		keys := kv.Prefix(k.Prefix)
		if field, _ := k.OwnerField(); field != "" && len(k.Infix()) > 1 {
			owner, _, _ := bytes.Cut(bytes.TrimPrefix(key, keys.From), []byte(k.Infix()[:1]))
			keys = k.KeysOf(string(owner))
		} else if HistoryKeys().Covers(keys) {
			keys = HistoryKeys()
		}
		all = append(all, Expendable{k.Damage.DroppedAs, keys, k.Damage.Action == record.DropOnAnyNode})
	}
	slices.SortStableFunc(all, func(a, b Expendable) int { return bytes.Compare(a.Keys.From, b.Keys.From) })
	var merged []Expendable
	for _, e := range all {
		if n := len(merged) - 1; n >= 0 && merged[n].Name == e.Name && merged[n].Isolated == e.Isolated {
			merged[n].Keys.To = e.Keys.To
		} else {
			merged = append(merged, e)
		}
	}
	return slices.DeleteFunc(merged, func(e Expendable) bool { return e.Name == "" })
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

package machine

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/kv"
)

// The written table of RecordKindsIn omits these prefixes, and has the domains before the folders.
const omitted = "Am/ An/ Ao/ Ar/ Av/ Dr/ Ds/ Dx/ Ma/ Mi/ Mj/ Mo/ Ms/ P/ Pc/ Pt/ Py/ own/flow rules zc/ zm/ zr"

func TestDerivedDamageTablesEqualTheWrittenOnes(t *testing.T) {
	var keys []string
	for _, k := range RecordKinds {
		for _, login := range []string{"", "anna"} {
			keys = append(keys, k.Prefix+strings.ReplaceAll(k.Layout, "<login>", login))
		}
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)
	var additions []string
	for i, from := range keys {
		derived, written := expendableKinds([]byte(from)), oldExpendableKinds([]byte(from))
		one := kv.Range{From: []byte(from), To: []byte(from + "\x00")}
		if got, want := RecordKindsIn(one), oldRecordKindsIn(one); len(want) == 0 && len(got) > 0 {
			additions = append(additions, RecordKinds.Find(one.From).Prefix)
		} else if !slices.Equal(got, want) {
			t.Errorf("%q: %q, want %q", from, got, want)
		}
		for _, to := range keys[i:] {
			gap := kv.Range{From: []byte(from), To: []byte(to + "\x00")}
			covering := func(all []Expendable) []Expendable {
				return slices.DeleteFunc(slices.Clone(all), func(e Expendable) bool { return !e.Keys.Covers(gap) })
			}
			if got, want := covering(derived), covering(written); !reflect.DeepEqual(got, want) {
				t.Errorf("%q: expendable %v, want %v", gap, got, want)
			}
			if got, want := StaleRangesIn(gap), oldStaleRangesIn(gap); !reflect.DeepEqual(got, want) {
				t.Errorf("%q: stale %q, want %q", gap, got, want)
			}
		}
	}
	if got := strings.Join(slices.Compact(additions), " "); got != omitted {
		t.Errorf("additions: %s", got)
	}
	all := kv.Range{From: []byte{0}, To: []byte{0xff}}
	want := oldRecordKindsIn(all)
	want[2], want[3] = want[3], want[2]
	if got := slices.DeleteFunc(RecordKindsIn(all), func(name string) bool { return !slices.Contains(want, name) }); !slices.Equal(got, want) {
		t.Errorf("order %q, want %q", got, want)
	}
}

// oldRecordKindsIn names, for operators, the kinds of records in a key range that a salvage cannot rebuild.
func oldRecordKindsIn(keys kv.Range) (names []string) {
	for _, kind := range []struct{ prefixes, name string }{
		{"0/settings", "replicated settings"},
		{"A/", "accounts"},
		{"D/", "domains"},
		{"C", "folders and flags"},
		{"F/", "recipient lists and filter caches"},
		{"H", "history"},
		{"L/", "blocklists and allowlists"},
		{"Pb/ Pd/ Pf/ Pk/ Pp/ Ps/", "users and passwords"},
		{"R", "relay settings, forwards and DKIM keys"},
		{"T", "data of accounts that are moving here"},
		{"acc", "port 25 records"},
		{"ag/", "queue lifetimes"},
		{"b/", "bodies"},
		{"evt", "events and webhooks"},
		{"f/ fk/ fl/", "filter settings"},
		{"ldap/", "LDAP sources"},
		{"m/", "messages and their holds"},
		{"mir", "mirrors"},
		{"o/", "pending DSNs"},
		{"q/", "queue holds"},
		{"rule/", "rules"},
		{"tq/ tr/", "removed messages"},
		{"x/", "suspensions"},
		{"z/ za/", "audit log"},
	} {
		if slices.ContainsFunc(strings.Fields(kind.prefixes), func(p string) bool { return kv.Prefix(p).Overlaps(keys) }) {
			names = append(names, kind.name)
		}
	}
	return names
}

// oldStaleRangesIn returns the key ranges in which a salvage must not fall back to older versions of records because
// of a gap. These are the history, which may belong to a removed account, and portal sessions, which may have
// ended.
func oldStaleRangesIn(gap kv.Range) (stale []kv.Range) {
	if gap.Overlaps(removedAccountKeys()) {
		stale = append(stale, HistoryKeys())
	}
	for _, r := range []kv.Range{HistoryKeys(), kv.Prefix("Px/")} {
		if r.Overlaps(gap) {
			stale = append(stale, kv.Range{From: slices.MaxFunc([][]byte{r.From, gap.From}, bytes.Compare), To: slices.MinFunc([][]byte{r.To, gap.To}, bytes.Compare)})
		}
	}
	return stale
}

// oldExpendableKinds lists the kinds that a key may belong to. Key prefixes never change.
func oldExpendableKinds(key []byte) []Expendable {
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

package machine

import (
	"bytes"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
)

// RecordKindsIn names, for operators, the kinds of records in a key range that a salvage cannot rebuild.
func RecordKindsIn(keys kv.Range) (names []string) {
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

// StaleRangesIn returns the key ranges in which a salvage must not fall back to older versions of records because
// of a gap. These are the history, which may belong to a removed account, and portal sessions, which may have
// ended.
func StaleRangesIn(gap kv.Range) (stale []kv.Range) {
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

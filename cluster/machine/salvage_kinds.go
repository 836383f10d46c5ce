package machine

import (
	"bytes"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
)

// RecordKindsIn names, for operators, the kinds of records in a key range that a salvage cannot rebuild. The names
// are in key order.
func RecordKindsIn(keys kv.Range) (names []string) {
	byPrefix := func(a, b *record.Kind) int { return strings.Compare(a.Prefix, b.Prefix) }
	for _, k := range slices.SortedStableFunc(slices.Values(RecordKinds), byPrefix) {
		if k.Damage != record.Harmless && k.Damage != record.Discarded && kv.Prefix(k.Prefix).Overlaps(keys) && !slices.Contains(names, k.Name) {
			names = append(names, k.Name)
		}
	}
	return names
}

// StaleRangesIn returns the key ranges in which a salvage must not fall back to older versions of records because
// of a gap. These are the history, which may belong to a removed account, and the kinds that are record.Discarded.
func StaleRangesIn(gap kv.Range) (stale []kv.Range) {
	if gap.Overlaps(removedAccountKeys()) {
		stale = append(stale, HistoryKeys())
	}
	discarded := []kv.Range{HistoryKeys()}
	for _, k := range RecordKinds {
		if k.Damage == record.Discarded {
			discarded = append(discarded, kv.Prefix(k.Prefix))
		}
	}
	for _, r := range discarded {
		if r.Overlaps(gap) {
			stale = append(stale, kv.Range{From: slices.MaxFunc([][]byte{r.From, gap.From}, bytes.Compare), To: slices.MinFunc([][]byte{r.To, gap.To}, bytes.Compare)})
		}
	}
	return stale
}

package kv

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// Range is the keys from From up to, but not including, To.
type Range struct{ From, To []byte }

// Prefix is the range of the keys that begin with p.
func Prefix[P string | []byte](p P) Range { return Range{[]byte(p), PrefixEnd([]byte(p))} }

// successor is the smallest key that is greater than key.
func successor(key []byte) []byte { return append(bytes.Clone(key), 0) }

// Contains reports whether key is in r.
func (r Range) Contains(key []byte) bool {
	return bytes.Compare(r.From, key) <= 0 && bytes.Compare(key, r.To) < 0
}

// Covers reports whether all keys of o are in r.
func (r Range) Covers(o Range) bool {
	return bytes.Compare(r.From, o.From) <= 0 && bytes.Compare(o.To, r.To) <= 0
}

// Overlaps reports whether r and o have a key in common.
func (r Range) Overlaps(o Range) bool {
	return bytes.Compare(r.From, o.To) < 0 && bytes.Compare(o.From, r.To) < 0
}

// Gap is a key range in which a damaged file may have held records and deletions. Other
// files may hold older versions of those records. The range includes the readable key on
// each side of the damage.
type Gap struct {
	Range
	File string
}

// Gaps is a list of gaps.
type Gaps []Gap

// Contains reports whether a key is in one of the gaps.
func (g Gaps) Contains(key []byte) bool {
	return slices.ContainsFunc(g, func(gap Gap) bool { return gap.Contains(key) })
}

// Overlaps reports whether a range overlaps one of the gaps.
func (g Gaps) Overlaps(r Range) bool {
	return slices.ContainsFunc(g, func(gap Gap) bool { return gap.Overlaps(r) })
}

// merged sorts the gaps and joins overlapping ones.
func (g Gaps) merged() (out Gaps) {
	slices.SortFunc(g, func(a, b Gap) int { return bytes.Compare(a.From, b.From) })
	for _, gap := range g {
		if n := len(out) - 1; n < 0 || !out[n].Overlaps(gap.Range) {
			out = append(out, gap)
		} else if bytes.Compare(gap.To, out[n].To) > 0 {
			out[n].To = gap.To
		}
	}
	return out
}

// Gaps reads all keys in all files, and returns the ranges that cannot be read, in order. It
// does not read large values. The store must be read-only.
func (s *Store) Gaps() (all Gaps, err error) {
	runs, release := sortedRuns(s)
	defer release()
	for _, t := range slices.Concat(runs...) {
		gaps, err := t.gaps()
		if err != nil {
			return nil, err
		}
		all = append(all, gaps...)
	}
	return all.merged(), nil
}

// Locate returns the gaps that caused a read error. It returns none if the file is intact or no longer
// in use, or if the error names neither a table nor a key.
func (s *Store) Locate(d *DamageError) (Gaps, error) {
	if d.Key != nil {
		return s.unreadableValues(d)
	}
	runs, release := sortedRuns(s)
	defer release()
	tables := slices.Concat(runs...)
	var found Gaps
	// Damage in another table at the border of a gap belongs to that gap.
	wanted := func(t sortedTable) bool {
		return t.file == d.File || slices.ContainsFunc(found, func(g Gap) bool { return !t.canExcise(g.Range) })
	}
	for i := slices.IndexFunc(tables, wanted); i >= 0; i = slices.IndexFunc(tables, wanted) {
		gaps, err := tables[i].gaps()
		if err != nil {
			return nil, err
		}
		found, tables = append(found, gaps...).merged(), slices.Delete(tables, i, i+1)
	}
	return found, nil
}

// unreadableValues returns the range of consecutive records, starting at d.Key, whose blob values cannot be read.
func (s *Store) unreadableValues(d *DamageError) (Gaps, error) {
	it, err := engineOf(s).db.NewIter(&pebble.IterOptions{LowerBound: d.Key, UpperBound: PrefixEnd(d.Key[:1])})
	if err != nil {
		return nil, err
	}
	defer it.Close() // Close would only repeat the damage error
	gap := Gap{Range{From: d.Key}, d.File}
	for next := d.Key; it.SeekGE(next); next = gap.To {
		key := bytes.Clone(it.Key())
		if _, err := valueOf(it); !IsDamage(err) {
			break
		}
		gap.To = successor(key)
	}
	if gap.To == nil {
		return nil, nil
	}
	return Gaps{gap}, nil
}

// Drop durably deletes a range without reading it. It deletes all versions in all files, so no
// older version of a record becomes visible. Open snapshots lose the range too.
func (s *Store) Drop(r Range) error {
	if err := s.checkExcise(r); err != nil {
		return err
	}
	s.recent.suspend()
	defer s.recent.resume()
	if err := engineOf(s).db.Excise(context.Background(), pebble.KeyRange{Start: r.From, End: r.To}); err != nil {
		return fmt.Errorf("drop the records from %q to %q: %w", r.From, r.To, wrapDamage(err))
	}
	return nil
}

// checkExcise returns an error if excising a range would also lose records outside it; see sortedTable.canExcise.
func (s *Store) checkExcise(r Range) error {
	runs, release := sortedRuns(s)
	defer release()
	for _, t := range slices.Concat(runs...) {
		if !t.canExcise(r) {
			return &DamageError{File: t.file, Err: fmt.Errorf("the records next to the range from %q to %q cannot be read", r.From, r.To)}
		}
	}
	return nil
}

// nextSplit returns the first of the sorted splits that is greater than key, or nil.
func nextSplit(splits [][]byte, key []byte) []byte {
	for _, split := range splits {
		if bytes.Compare(key, split) < 0 {
			return split
		}
	}
	return nil
}

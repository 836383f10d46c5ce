package kv

import (
	"bytes"
	"context"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
)

// impossibleSuffix turns a key into a slightly greater one that no record has.
var impossibleSuffix [512]byte

// Erase removes from the files every record that was deleted or overwritten before the call, however much writing
// that takes. It works on one table or blob file at a time, until stop returns true, and uses at most freeBytes of
// temporary disk space. It reports whether it has finished. Calls must not overlap with each other or with
// Store.RewriteBlobs.
func (s *Store) Erase(ctx context.Context, freeBytes int64, stop func() bool) (complete bool, err error) {
	m := Metrics(s)
	if m.Snapshots.Count > 0 { // compactions keep the records that a snapshot sees
		return false, nil
	}
	if min(m.Total().TablesSize, maxCompactionBytes) > freeBytes {
		return false, nil
	}
	if err := s.Flush(); err != nil {
		return false, err
	}
	ends, err := s.markTables()
	if err != nil {
		return false, err
	}
	from := firstKey
	var damage error // a damaged table does not keep the others from being erased
	for _, to := range slices.CompactFunc(append(ends, endKey), bytes.Equal) {
		if stop() {
			return false, nil
		}
		if err := wrapDamage(s.Compact(ctx, from, to)); IsDamage(err) {
			damage = err
		} else if err != nil {
			return false, err
		}
		from = to
	}
	plan := s.planBlobRewrite(func(dead, _ uint64) bool { return dead > 0 })
	_, err = s.rewriteBlobs(ctx, plan, freeBytes, stop)
	return damage == nil && !s.hasBlobFile(plan.files), errors.Join(damage, err)
}

// markTables makes the next compaction of a range rewrite each of its tables that may hold obsolete records. Pebble
// rewrites a table only to merge it with a newer one, so each gets a tombstone that deletes nothing. It returns the
// ends of the tables in the last level, which divide the work into steps.
func (s *Store) markTables() (ends [][]byte, err error) {
	runs, release := sortedRuns(s)
	defer release()
	for _, run := range runs {
		ends = nil
		for _, t := range run {
			ends = append(ends, t.keys.To)
			if t.isClean {
				continue
			}
			if err := engineOf(s).db.Delete(slices.Concat(t.keys.From, impossibleSuffix[:]), pebble.NoSync); err != nil {
				return nil, err
			}
		}
	}
	return ends, nil
}

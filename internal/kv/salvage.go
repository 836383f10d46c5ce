package kv

import (
	"bytes"
	"errors"
	"iter"
	"slices"
)

// Salvage passes the newest readable version of each record to put, in key order. The store must be read-only. Key
// and value are valid until put returns.
//
// knownGaps is the result of Gaps. Inside a gap, a record may be missing, outdated or already deleted. Salvage
// fails at any other damage, which a failing disk may develop meanwhile. A record whose blob value cannot be read
// is passed to onLost instead of put.
func (s *Store) Salvage(knownGaps Gaps, put func(key, value []byte) error, onLost func(key []byte)) (err error) {
	var cursors []*cursor // the newest run first
	runs, release := sortedRuns(s)
	defer release()
	for _, run := range runs {
		c := &cursor{}
		var readErr error
		if c.tombstones, readErr = tombstonesOf(run, knownGaps); readErr != nil {
			return readErr
		}
		var stop func()
		c.next, stop = iter.Pull(versions(run, knownGaps, &err))
		defer stop()
		c.advance()
		cursors = append(cursors, c)
	}
	var key []byte
	for err == nil {
		var newest *cursor
		for _, c := range cursors {
			if c.valid && (newest == nil || bytes.Compare(c.key, newest.key) < 0) {
				newest = c
			}
		}
		if newest == nil {
			break
		}
		key = append(key[:0], newest.key...)
		newer := cursors[:slices.Index(cursors, newest)]
		if !newest.deleted && !slices.ContainsFunc(newer, func(c *cursor) bool { return c.hides(key) }) {
			switch value, verr := newest.value(); {
			case isTransient(verr):
				return verr
			case verr != nil:
				onLost(key)
			default:
				if err := put(key, value); err != nil {
					return err
				}
			}
		}
		for _, c := range cursors {
			if c.valid && bytes.Equal(c.key, key) {
				c.advance()
			}
		}
	}
	return err
}

// cursor is a position in a sorted run.
type cursor struct {
	version
	valid bool
	next  func() (version, bool)

	tombstones []rangeTombstone // of the whole run
}

// hides reports whether the run has deleted a range that contains key.
func (c *cursor) hides(key []byte) bool {
	return slices.ContainsFunc(c.tombstones, func(t rangeTombstone) bool { return t.Contains(key) })
}

// tombstonesOf returns the range tombstones of a sorted run. It skips the tables that are known to be unreadable.
func tombstonesOf(run []sortedTable, knownGaps Gaps) (all []rangeTombstone, err error) {
	for _, t := range run {
		r, err := t.open()
		switch {
		case err == nil:
			all = append(all, r.tombstones...)
			r.close()
		case isTransient(err):
			return nil, err
		case !slices.ContainsFunc(knownGaps, func(k Gap) bool { return k.Covers(t.keys) }):
			return nil, newDamageDuringSalvage(t.file)
		}
	}
	return all, nil
}

func newDamageDuringSalvage(file string) error {
	return &DamageError{File: file, Err: errors.New("a block has become unreadable during the salvage; copy the data directory to a healthy disk, and run the salvage again")}
}

func (c *cursor) advance() { c.version, c.valid = c.next() }

// versions returns the readable records of a sorted run.
func versions(run []sortedTable, knownGaps Gaps, errp *error) iter.Seq[version] {
	return func(yield func(version) bool) {
		more := true
		for i := 0; more && i < len(run); i++ {
			gaps, err := run[i].walk(func(v version) bool { more = yield(v); return more })
			for _, gap := range gaps {
				if !slices.ContainsFunc(knownGaps, func(k Gap) bool { return k.Covers(gap.Range) }) {
					err = newDamageDuringSalvage(gap.File)
				}
			}
			if err != nil {
				*errp = errors.Join(*errp, err)
				return
			}
		}
	}
}

// Direct is a Tx that commits each write at once, and so has no size limit. It is for offline
// work on a database that is discarded if the work does not finish.
type Direct struct{ *Store }

var _ Tx = Direct{}

// Set implements Tx.
func (d Direct) Set(key, value []byte) error {
	b := d.Begin()
	if err := b.Set(key, value); err != nil {
		return errors.Join(err, b.Discard())
	}
	return b.Commit()
}

// Delete implements Tx.
func (d Direct) Delete(key []byte) error {
	b := d.Begin()
	if err := b.Delete(key); err != nil {
		return errors.Join(err, b.Discard())
	}
	return b.Commit()
}

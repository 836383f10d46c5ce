package spool

import (
	"bytes"
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Trash yields the removed and bounced messages after from, by queue, and then the legacy entries by ID.
// Item{Queue: q} starts at the first entry of q. It omits mail that customers have deleted; see Deleted.
func (r Reader) Trash(from Item, err *error) iter.Seq[TrashEntry] {
	return func(yield func(TrashEntry) bool) {
		lower, upper := prefixRange([]byte(trashPrefix))
		legacy, legacyEnd := prefixRange([]byte(legacyTrashPrefix))
		if from != (Item{}) {
			lower = keyAfter(trashKey(from.Queue, from.ID))
			// Legacy entries come last, so if from is one of them, skip all entries in the current layout.
			v, gerr := r.R.Get(legacyTrashKey(from.ID, from.Queue))
			if *err = gerr; gerr != nil {
				return
			}
			if v != nil {
				lower, legacy = upper, keyAfter(legacyTrashKey(from.ID, from.Queue))
			}
		}
		skipFrom, skipTo := prefixRange([]byte(trashPrefix + deletedPrefix))
		if !r.scanTrash(lower, skipFrom, err, yield) {
			return
		}
		if bytes.Compare(lower, skipTo) < 0 {
			lower = skipTo
		}
		if !r.scanTrash(lower, upper, err, yield) {
			return
		}
		for k, v := range r.R.Scan(legacy, legacyEnd, err) {
			if entry, derr := decodeLegacyTrash(k, v); derr == nil && !yield(entry) {
				return
			}
		}
	}
}

// scanTrash yields the readable trash records in a key range. It returns false if the iteration must stop.
func (r Reader) scanTrash(lower, upper []byte, err *error, yield func(TrashEntry) bool) bool {
	if bytes.Compare(lower, upper) >= 0 {
		return true
	}
	for k, v := range r.R.Scan(lower, upper, err) {
		if entry, derr := decodeTrash(k, v); derr == nil && !yield(entry) {
			return false
		}
	}
	return *err == nil
}

// QueueTrash yields the trash entries of q with IDs greater than from, in order of arrival.
func (r Reader) QueueTrash(q QueueName, from mail.ID, err *error) iter.Seq[TrashEntry] {
	return func(yield func(TrashEntry) bool) {
		var legacy []TrashEntry // written by older builds; they expire within days of an upgrade
		lower, upper := prefixRange([]byte(legacyTrashPrefix))
		if from != 0 {
			lower = legacyTrashKey(from+1, "")
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			if string(k[min(len(k), len(legacyTrashPrefix)+8):]) != string(q) {
				continue
			}
			if entry, derr := decodeLegacyTrash(k, v); derr == nil {
				legacy = append(legacy, entry)
			}
		}
		if *err != nil {
			return
		}
		lower, upper = prefixRange(trashKey(q, 0)[:len(trashPrefix)+len(q)+1])
		if from != 0 {
			lower = keyAfter(trashKey(q, from))
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			entry, derr := decodeTrash(k, v)
			if derr != nil {
				continue
			}
			for len(legacy) > 0 && legacy[0].Message.ID < entry.Message.ID {
				if !yield(legacy[0]) {
					return
				}
				legacy = legacy[1:]
			}
			if !yield(entry) {
				return
			}
		}
		for _, entry := range legacy {
			if *err != nil || !yield(entry) {
				return
			}
		}
	}
}

func decodeTrash(k, v []byte) (TrashEntry, error) {
	rest := k[len(trashPrefix):]
	if len(rest) < 9 || rest[len(rest)-9] != 0 {
		return TrashEntry{}, damagedError("the key of a removed message", fmt.Errorf("%q is not QUEUE, NUL and ID", k))
	}
	id, _, err := cutU64(rest[len(rest)-8:])
	if err != nil {
		return TrashEntry{}, err
	}
	return decodeTrashValue(v, mail.ID(id), QueueName(rest[:len(rest)-9]))
}

func decodeLegacyTrash(k, v []byte) (TrashEntry, error) {
	id, rest, err := cutU64(k[len(legacyTrashPrefix):])
	if err != nil {
		return TrashEntry{}, damagedError("the key of a removed message", err)
	}
	return decodeTrashValue(v, mail.ID(id), QueueName(rest))
}

// TrashByID returns the trash entries of a message in all queues.
func (r Reader) TrashByID(id mail.ID) (out []TrashEntry, err error) {
	for _, prefix := range []string{trashIndexPrefix, legacyTrashPrefix} {
		lower := appendU64([]byte(prefix), uint64(id))
		for k := range r.R.Scan(lower, kv.PrefixEnd(lower), &err) {
			it := Item{Queue: QueueName(k[len(lower):]), ID: id}
			_, v, gerr := r.findTrash(it)
			if gerr != nil {
				return out, gerr
			}
			if entry, derr := decodeTrashValue(v, id, it.Queue); v != nil && derr == nil {
				out = append(out, entry)
			}
		}
	}
	return out, err
}

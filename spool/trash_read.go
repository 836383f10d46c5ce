package spool

import (
	"bytes"
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Trash implements reading.
func (r Reader) Trash(from Item, err *error) iter.Seq[Removed] {
	return func(yield func(Removed) bool) {
		lower, upper := prefixRange([]byte(binPrefix))
		old, oldEnd := prefixRange([]byte(trashPrefix))
		if from != (Item{}) {
			lower = after(binKey(from.Queue, from.ID))
			// One that an older build removed stands behind all others.
			v, gerr := r.R.Get(trashKey(from.ID, from.Queue))
			if *err = gerr; gerr != nil {
				return
			}
			if v != nil {
				lower, old = upper, after(trashKey(from.ID, from.Queue))
			}
		}
		skipFrom, skipTo := prefixRange([]byte(binPrefix + deletedPrefix))
		if !r.scanTrash(lower, skipFrom, err, yield) {
			return
		}
		if bytes.Compare(lower, skipTo) < 0 {
			lower = skipTo
		}
		if !r.scanTrash(lower, upper, err, yield) {
			return
		}
		for k, v := range r.R.Scan(old, oldEnd, err) {
			if rem, derr := decodeTrash(k, v); derr == nil && !yield(rem) {
				return
			}
		}
	}
}

// scanTrash yields the readable trash records in a key range. It returns false if the iteration must stop.
func (r Reader) scanTrash(lower, upper []byte, err *error, yield func(Removed) bool) bool {
	if bytes.Compare(lower, upper) >= 0 {
		return true
	}
	for k, v := range r.R.Scan(lower, upper, err) {
		if rem, derr := decodeBinned(k, v); derr == nil && !yield(rem) {
			return false
		}
	}
	return *err == nil
}

// TrashOf implements reading.
func (r Reader) TrashOf(q QueueName, from mail.ID, err *error) iter.Seq[Removed] {
	return func(yield func(Removed) bool) {
		var old []Removed // of older builds: they are gone some days after the upgrade
		lower, upper := prefixRange([]byte(trashPrefix))
		if from != 0 {
			lower = trashKey(from+1, "")
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			if string(k[min(len(k), len(trashPrefix)+8):]) != string(q) {
				continue
			}
			if rem, derr := decodeTrash(k, v); derr == nil {
				old = append(old, rem)
			}
		}
		if *err != nil {
			return
		}
		lower, upper = prefixRange(binKey(q, 0)[:len(binPrefix)+len(q)+1])
		if from != 0 {
			lower = after(binKey(q, from))
		}
		for k, v := range r.R.Scan(lower, upper, err) {
			rem, derr := decodeBinned(k, v)
			if derr != nil {
				continue
			}
			for len(old) > 0 && old[0].Message.ID < rem.Message.ID {
				if !yield(old[0]) {
					return
				}
				old = old[1:]
			}
			if !yield(rem) {
				return
			}
		}
		for _, rem := range old {
			if *err != nil || !yield(rem) {
				return
			}
		}
	}
}

func decodeBinned(k, v []byte) (Removed, error) {
	rest := k[len(binPrefix):]
	if len(rest) < 9 || rest[len(rest)-9] != 0 {
		return Removed{}, brokenRow("the key of a removed message", fmt.Errorf("%q is not QUEUE, NUL and ID", k))
	}
	id, _, err := cutU64(rest[len(rest)-8:])
	if err != nil {
		return Removed{}, err
	}
	return decodeRemoved(v, mail.ID(id), QueueName(rest[:len(rest)-9]))
}

func decodeTrash(k, v []byte) (Removed, error) {
	id, rest, err := cutU64(k[len(trashPrefix):])
	if err != nil {
		return Removed{}, brokenRow("the key of a removed message", err)
	}
	return decodeRemoved(v, mail.ID(id), QueueName(rest))
}

// RemovedByID implements reading.
func (r Reader) RemovedByID(id mail.ID) (out []Removed, err error) {
	for _, prefix := range []string{binWhere, trashPrefix} {
		lower := u64([]byte(prefix), uint64(id))
		for k := range r.R.Scan(lower, kv.PrefixEnd(lower), &err) {
			it := Item{Queue: QueueName(k[len(lower):]), ID: id}
			_, v, gerr := r.binned(it)
			if gerr != nil {
				return out, gerr
			}
			if rem, derr := decodeRemoved(v, id, it.Queue); v != nil && derr == nil {
				out = append(out, rem)
			}
		}
	}
	return out, err
}

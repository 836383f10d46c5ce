package spool

import (
	"bytes"
	"iter"

	"bsmtpd/internal/kv"
)

// OwnPrefix begins the keys of rows that are this replica's own: what only it knows, such
// as where its log has which part of a body. All others are the same on every replica.
const OwnPrefix = "own/"

// Own reports whether a row is the replica's own, and of no use to another.
func Own(key []byte) bool { return bytes.HasPrefix(key, []byte(OwnPrefix)) }

// FormerPrefix began the keys of such rows in directories of the forms up to 3, where local
// parts of addresses stood below it as well.
const FormerPrefix = "l/"

// Former reports whether a row below FormerPrefix is the replica's own, and where it stands
// now. No login or alias has a zero byte, with which the numbers in those keys begin, and
// the value of its row is a login, which is no CBOR map.
func Former(key, value []byte) (now []byte, own bool) {
	rest, ok := bytes.CutPrefix(key, []byte(FormerPrefix))
	if !ok {
		return nil, false
	}
	named := func(name string, number int) bool {
		return len(rest) == len(name)+number && bytes.HasPrefix(rest, []byte(name)) && (number == 0 || rest[len(name)] == 0)
	}
	record := len(value) > 0 && value[0]>>5 == 5 // a CBOR map
	if named("s/", 8+8+4) && len(value) == 0 || named("shelf/", 8) && record || named("stream", 0) && record {
		return append([]byte(OwnPrefix), rest...), true
	}
	return nil, false
}

// FormerKey is where an own row stood, by where it stands now.
func FormerKey(key []byte) []byte {
	return append([]byte(FormerPrefix), key[len(OwnPrefix):]...)
}

// GetOwn reads an own row, wherever it stands.
func GetOwn(r kv.Reader, key []byte) ([]byte, error) {
	v, err := r.Get(key)
	if err != nil || v != nil {
		return v, err
	}
	former := FormerKey(key)
	if v, err = r.Get(former); err != nil {
		return nil, err
	}
	if _, own := Former(former, v); !own {
		return nil, nil
	}
	return v, nil
}

// ScanOwn gives own rows with a prefix, wherever they stand, in order: so they are moved.
func ScanOwn(r kv.Reader, prefix []byte, errp *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		for k, v := range r.Scan(prefix, kv.PrefixEnd(prefix), errp) {
			if !yield(k, v) {
				return
			}
		}
		former := FormerKey(prefix)
		for k, v := range r.Scan(former, kv.PrefixEnd(former), errp) {
			if now, own := Former(k, v); own && !yield(now, v) {
				return
			}
		}
	}
}

// MoveOwn brings own rows of the former form to where they stand now, about so many of
// them at a time; more: there are others.
func MoveOwn(tx kv.Tx, from kv.Reader, most int) (more bool, err error) {
	for _, name := range []string{"s/\x00", "shelf/\x00", "stream"} {
		lower := []byte(FormerPrefix + name)
		for k, v := range from.Scan(lower, kv.PrefixEnd(lower), &err) {
			now, own := Former(k, v)
			if !own {
				continue
			}
			if most--; most < 0 {
				return true, nil
			}
			if err := move(tx, k, now, v); err != nil {
				return false, err
			}
		}
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

func move(tx kv.Tx, from, to, value []byte) error {
	if err := tx.Set(to, value); err != nil {
		return err
	}
	return tx.Delete(from)
}

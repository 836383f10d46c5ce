package spool

import (
	"bytes"
	"iter"

	"bsmtpd/internal/kv"
)

// LocalPrefix begins the keys of rows that are this replica's own: what only it knows, such
// as where its log has which part of a body. All others are the same on every replica.
const LocalPrefix = "own/"

// IsLocalKey reports whether a row is the replica's own, and of no use to another.
func IsLocalKey(key []byte) bool { return bytes.HasPrefix(key, []byte(LocalPrefix)) }

// LegacyLocalPrefix began the keys of such rows in directories of the forms up to 3, where local
// parts of addresses stood below it as well.
const LegacyLocalPrefix = "l/"

// FromLegacyLocalKey reports whether a row below LegacyLocalPrefix is the replica's own, and where it stands
// now. No login or alias has a zero byte, with which the numbers in those keys begin, and
// the value of its row is a login, which is no CBOR map.
func FromLegacyLocalKey(key, value []byte) (newKey []byte, local bool) {
	rest, ok := bytes.CutPrefix(key, []byte(LegacyLocalPrefix))
	if !ok {
		return nil, false
	}
	matches := func(name string, suffixLen int) bool {
		return len(rest) == len(name)+suffixLen && bytes.HasPrefix(rest, []byte(name)) && (suffixLen == 0 || rest[len(name)] == 0)
	}
	isMap := len(value) > 0 && value[0]>>5 == 5 // a CBOR map
	if matches("s/", 8+8+4) && len(value) == 0 || matches("shelf/", 8) && isMap || matches("stream", 0) && isMap {
		return append([]byte(LocalPrefix), rest...), true
	}
	return nil, false
}

// LegacyLocalKey is where an own row stood, by where it stands now.
func LegacyLocalKey(key []byte) []byte {
	return append([]byte(LegacyLocalPrefix), key[len(LocalPrefix):]...)
}

// GetLocal reads an own row, wherever it stands.
func GetLocal(r kv.Reader, key []byte) ([]byte, error) {
	v, err := r.Get(key)
	if err != nil || v != nil {
		return v, err
	}
	legacy := LegacyLocalKey(key)
	if v, err = r.Get(legacy); err != nil {
		return nil, err
	}
	if _, local := FromLegacyLocalKey(legacy, v); !local {
		return nil, nil
	}
	return v, nil
}

// ScanLocal gives own rows with a prefix, wherever they stand, in order: so they are moved.
func ScanLocal(r kv.Reader, prefix []byte, errp *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		for k, v := range r.Scan(prefix, kv.PrefixEnd(prefix), errp) {
			if !yield(k, v) {
				return
			}
		}
		legacy := LegacyLocalKey(prefix)
		for k, v := range r.Scan(legacy, kv.PrefixEnd(legacy), errp) {
			if newKey, local := FromLegacyLocalKey(k, v); local && !yield(newKey, v) {
				return
			}
		}
	}
}

// MigrateLocal brings own rows of the former form to where they stand now, about so many of
// them at a time; more: there are others.
func MigrateLocal(tx kv.Tx, from kv.Reader, limit int) (more bool, err error) {
	for _, name := range []string{"s/\x00", "shelf/\x00", "stream"} {
		lower := []byte(LegacyLocalPrefix + name)
		for k, v := range from.Scan(lower, kv.PrefixEnd(lower), &err) {
			newKey, local := FromLegacyLocalKey(k, v)
			if !local {
				continue
			}
			if limit--; limit < 0 {
				return true, nil
			}
			if err := moveRecord(tx, k, newKey, v); err != nil {
				return false, err
			}
		}
		if err != nil {
			return false, err
		}
	}
	return false, nil
}

func moveRecord(tx kv.Tx, from, to, value []byte) error {
	if err := tx.Set(to, value); err != nil {
		return err
	}
	return tx.Delete(from)
}

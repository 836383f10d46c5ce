package spool

import (
	"bytes"
	"iter"

	"bsmtpd/internal/kv"
)

// LocalPrefix is the key prefix of records that are local to one replica, such as the positions of body chunks in
// its Raft log. All other records are the same on every replica.
const LocalPrefix = "own/"

// TrafficPrefix is the key prefix of the records of package cluster/traffic.
const TrafficPrefix = LocalPrefix + "flow"

// IsLocalKey reports whether key belongs to a replica-local record, which is of no use to other replicas.
func IsLocalKey(key []byte) bool { return bytes.HasPrefix(key, []byte(LocalPrefix)) }

// LegacyLocalPrefix is the prefix of replica-local records in data directory formats up to 3. The records for the
// local parts of addresses share this prefix.
const LegacyLocalPrefix = "l/"

// FromLegacyLocalKey reports whether a record under LegacyLocalPrefix is replica-local and, if so, returns its key
// under LocalPrefix.
//
// Such a record cannot be confused with that of a login or alias. The numbers in local keys begin with a zero byte,
// which no login or alias contains. And the value of a login or alias record is a login, never a CBOR map.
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

// legacyLocalKey converts a key under LocalPrefix to its legacy form.
func legacyLocalKey(key []byte) []byte {
	return append([]byte(LegacyLocalPrefix), key[len(LocalPrefix):]...)
}

// GetLocal reads a replica-local record, falling back to its legacy key.
func GetLocal(r kv.Reader, key []byte) ([]byte, error) {
	v, err := r.Get(key)
	if err != nil || v != nil {
		return v, err
	}
	legacy := legacyLocalKey(key)
	if v, err = r.Get(legacy); err != nil {
		return nil, err
	}
	if _, local := FromLegacyLocalKey(legacy, v); !local {
		return nil, nil
	}
	return v, nil
}

// ScanLocal yields the replica-local records under prefix, followed by any that still have a legacy key. All keys
// are given in the current form. They are sorted, because MigrateLocal moves records in key order.
func ScanLocal(r kv.Reader, prefix []byte, errp *error) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		for k, v := range r.Scan(prefix, kv.PrefixEnd(prefix), errp) {
			if !yield(k, v) {
				return
			}
		}
		legacy := legacyLocalKey(prefix)
		for k, v := range r.Scan(legacy, kv.PrefixEnd(legacy), errp) {
			if newKey, local := FromLegacyLocalKey(k, v); local && !yield(newKey, v) {
				return
			}
		}
	}
}

// MigrateLocal moves at most limit replica-local records from LegacyLocalPrefix to LocalPrefix, and reports whether
// more remain.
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

package kv

import "bytes"

// CorruptPrefix is prepended to the original key of a record that is set aside.
const CorruptPrefix = "br/"

// CorruptRecord is an undecodable record that was set aside for an operator to inspect.
type CorruptRecord struct {
	Key    string `cbor:"-"`          // the original key
	At     int64  `cbor:"1,keyasint"` // when it was set aside, in microseconds since 1970 (mail.Time)
	Reason string `cbor:"2,keyasint"`
	Value  []byte `cbor:"3,keyasint"` // the original value
}

// corruptReason is the Reason of every CorruptRecord. The decoder's error is only logged, because its text can
// differ between builds and records must be identical on all nodes.
const corruptReason = "does not decode; the log of that time says more"

// SetAside moves a record under CorruptPrefix, preserving its value. It does nothing if the record does not exist.
func SetAside(tx Tx, key []byte, at int64) error {
	v, err := tx.Get(key)
	if err != nil || v == nil {
		return err
	}
	if err := tx.Delete(key); err != nil {
		return err
	}
	return tx.Set(append([]byte(CorruptPrefix), key...), Encode(CorruptRecord{At: at, Reason: corruptReason, Value: bytes.Clone(v)}))
}

package events

import (
	"encoding/binary"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func feedKey(login mail.Login) []byte { return append([]byte(feedPrefix), login...) }

func key(prefix string, login mail.Login, numbers ...uint64) []byte {
	k := append(append([]byte(prefix), login...), 0)
	for _, n := range numbers {
		k = binary.BigEndian.AppendUint64(k, n)
	}
	return k
}

// keyNumber returns the number at the end of a key.
func keyNumber(k []byte) uint64 { return binary.BigEndian.Uint64(k[len(k)-8:]) }

// Reader reads feeds, events and webhooks from the state store. Its methods return disk errors, or mail.Broken for
// a record that cannot be decoded.
type Reader struct{ R kv.Reader }

// get decodes the record at k into v, if it exists. advice is appended to a decoding error.
func (r Reader) get(k []byte, v any, advice string) (found bool, err error) {
	value, err := r.R.Get(k)
	if err != nil || value == nil {
		return false, err
	}
	if err := kv.Decode(value, v); err != nil {
		return true, &mail.Error{Op: "events", Kind: mail.Broken, Err: fmt.Errorf("record %q is damaged (%w); %s", k, err, advice)}
	}
	return true, nil
}

// Command is a change to feeds or webhooks that every replica applies.
type Command interface {
	Apply(tx kv.Tx, now mail.Time) (Result, error)
}

// Result is returned to the proposer of a Command.
type Result struct {
	Login mail.Login `cbor:"1,keyasint,omitempty"` // account whose webhooks may have new work
	Hook  uint64     `cbor:"2,keyasint,omitempty"` // the number that AddHook assigned
	More  bool       `cbor:"3,keyasint,omitempty"` // Expire reached its limit
}

// audit writes an audit record about an account or, if login is empty, about the global settings.
func audit(tx kv.Tx, now mail.Time, login mail.Login, by, action, after string) error {
	object := "account/" + string(login)
	if login == "" {
		object = "events"
	}
	return directory.AuditRecord{By: by, Action: action, Object: object, After: after}.Apply(tx, now)
}

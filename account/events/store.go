package events

import (
	"encoding/binary"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows of this package. Numbers have eight bytes.
//
//	evtA/                          All; there once a feed was switched on
//	evtF/<login>                   Feed
//	evtE/<login>\0<number>         Event
//	evtH/<login>\0<hook>           Hook
//	evtC/<login>\0<hook><slot>     Call; the slots are used in turn
const (
	globalKey     = "evtA/"
	feedPrefix    = "evtF/"
	eventPrefix   = "evtE/"
	hookPrefix    = "evtH/"
	attemptPrefix = "evtC/"
)

func feedKey(login mail.Login) []byte { return append([]byte(feedPrefix), login...) }

func key(prefix string, login mail.Login, numbers ...uint64) []byte {
	k := append(append([]byte(prefix), login...), 0)
	for _, n := range numbers {
		k = binary.BigEndian.AppendUint64(k, n)
	}
	return k
}

// keyNumber is the last number of a key.
func keyNumber(k []byte) uint64 { return binary.BigEndian.Uint64(k[len(k)-8:]) }

// Reader reads the rows. Errors are those of the disk, or mail.Broken for a row that does not decode.
type Reader struct{ R kv.Reader }

// get reads a row into v, if it is there.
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

// isUndecodable reports an error about a row that is as wrong on all replicas.
func isUndecodable(err error) bool { return mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) }

// Command is a change that all replicas make.
type Command interface {
	Apply(tx kv.Tx, now mail.Time) (Result, error)
}

// Result is what a command tells who has proposed it.
type Result struct {
	Login mail.Login `cbor:"1,keyasint,omitempty"` // whose webhooks may have something to do
	Hook  uint64     `cbor:"2,keyasint,omitempty"` // the number that Add has given
	More  bool       `cbor:"3,keyasint,omitempty"` // Expire has left some
}

// audit leaves a line in the account's trail.
func audit(tx kv.Tx, now mail.Time, login mail.Login, by, action, after string) error {
	object := "account/" + string(login)
	if login == "" {
		object = "events"
	}
	return directory.AuditRecord{By: by, Action: action, Object: object, After: after}.Apply(tx, now)
}

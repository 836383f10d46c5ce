package relay

import (
	"encoding/binary"
	"fmt"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/srs"
)

// What senders of forwarded mail stand for that have only a name in their address: newsletters
// have some that are as long as an address can be.
//
//	Rn/<day><name>  the address; the day is big-endian
const namedRows = "Rn/"

// maxForgotten is how many expired ones leave with each that comes.
const maxForgotten = 4

func namedKey(day int64, name string) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(namedRows), uint64(day)), name...)
}

// Remember keeps what the sender of a forwarded message stands for, as long as he leads back.
// sender is from srs.Keys.Named.
func Remember(tx kv.Tx, now mail.Time, sender, from mail.Address) error {
	keys, err := Reader{tx}.SenderKeys()
	if err != nil {
		return err
	}
	made, err := keys.Back(sender, now)
	if err != nil || made.Name == "" || from == "" || len(from) > srs.MaxAddress {
		return mail.Fail(mail.Invalid, fmt.Sprintf("%q is not a valid SRS address for %q", sender, from))
	}
	if err := tx.Set(namedKey(made.Day, made.Name), []byte(from)); err != nil {
		return err
	}
	expired := kv.Range{From: []byte(namedRows), To: namedKey(srs.Day(now.Add(-srs.Life))-1, "")}
	_, err = kv.DeleteFirst(tx, expired, maxForgotten)
	return err
}

// Back tells to whom a notification for the sender of a forwarded message goes. The errors are
// those of srs.
func (r Reader) Back(to mail.Address, now mail.Time) (mail.Address, error) {
	keys, err := r.SenderKeys()
	if err != nil {
		return "", err
	}
	o, err := keys.Back(to, now)
	if err != nil || o.Name == "" {
		return o.Address, err
	}
	from, err := r.R.Get(namedKey(o.Day, strings.ToLower(o.Name)))
	if err == nil && from == nil {
		err = srs.ErrExpired
	}
	return mail.Address(from), err
}

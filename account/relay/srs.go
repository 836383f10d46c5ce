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
const srsSenderPrefix = "Rn/"

// maxPrunedPerPut is how many expired ones leave with each that comes.
const maxPrunedPerPut = 4

func srsSenderKey(day int64, name string) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(srsSenderPrefix), uint64(day)), name...)
}

// PutSRSSender keeps what the sender of a forwarded message stands for, as long as he leads back.
// sender is from srs.Keys.Named.
func PutSRSSender(tx kv.Tx, now mail.Time, sender, from mail.Address) error {
	keys, err := Reader{tx}.SRSKeys()
	if err != nil {
		return err
	}
	origin, err := keys.Reverse(sender, now)
	if err != nil || origin.Token == "" || from == "" || len(from) > srs.MaxAddress {
		return mail.Fail(mail.Invalid, fmt.Sprintf("%q is not a valid SRS address for %q", sender, from))
	}
	if err := tx.Set(srsSenderKey(origin.Day, origin.Token), []byte(from)); err != nil {
		return err
	}
	expired := kv.Range{From: []byte(srsSenderPrefix), To: srsSenderKey(srs.Day(now.Add(-srs.MaxAge))-1, "")}
	_, err = kv.DeleteFirst(tx, expired, maxPrunedPerPut)
	return err
}

// ReverseSRS tells to whom a notification for the sender of a forwarded message goes. The errors are
// those of srs.
func (r Reader) ReverseSRS(to mail.Address, now mail.Time) (mail.Address, error) {
	keys, err := r.SRSKeys()
	if err != nil {
		return "", err
	}
	origin, err := keys.Reverse(to, now)
	if err != nil || origin.Token == "" {
		return origin.Address, err
	}
	from, err := r.R.Get(srsSenderKey(origin.Day, strings.ToLower(origin.Token)))
	if err == nil && from == nil {
		err = srs.ErrExpired
	}
	return mail.Address(from), err
}

package relay

import (
	"encoding/binary"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/srs"
)

// maxPrunedPerPut is the maximum number of expired SRS senders deleted each time one is stored.
const maxPrunedPerPut = 4

func srsSenderKey(day int64, name string) []byte {
	return append(binary.BigEndian.AppendUint64([]byte(srsSenderPrefix), uint64(day)), name...)
}

// PutSRSSender stores from as the original address behind sender, for as long as sender is valid. sender must come
// from srs.Keys.ForwardToken.
func PutSRSSender(tx kv.Tx, now mail.Time, sender, from mail.Address) error {
	keys, err := Reader{tx}.SRSKeys()
	if err != nil {
		return err
	}
	origin, err := keys.Reverse(sender, now)
	if err != nil || origin.Token == "" || from == "" || len(from) > srs.MaxAddress {
		return mail.Failf(mail.Invalid, "%q is not a valid SRS address for %q", sender, from)
	}
	if err := tx.Set(srsSenderKey(origin.Day, origin.Token), []byte(from)); err != nil {
		return err
	}
	expired := kv.Range{From: []byte(srsSenderPrefix), To: srsSenderKey(srs.Day(now.Add(-srs.MaxAge))-1, "")}
	_, err = kv.DeleteFirst(tx, expired, maxPrunedPerPut)
	return err
}

// ReverseSRS returns the original sender, who should receive a DSN sent to the SRS address to. It returns the
// errors of package srs.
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

package relay

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Usage is the monthly inbound and outbound traffic of one of an account's domains. Quarantined inbound mail and
// outbound bounces are not counted.
type Usage struct {
	In, Out Traffic
}

// Traffic counts messages and their bytes. A message counts once, regardless of the number of recipients.
type Traffic struct{ Messages, Bytes int64 }

func (t *Traffic) add(size int64) { t.Messages, t.Bytes = t.Messages+1, t.Bytes+size }

func usageKey(login mail.Login, month Month, domain mail.Domain) []byte {
	key := make([]byte, 0, len(usagePrefix)+len(login)+1+len(month)+len(domain))
	key = append(append(append(key, usagePrefix...), login...), 0)
	return append(append(key, month...), domain...)
}

const usageBytes = 4 * 8

func (u *Usage) encode() []byte {
	b := make([]byte, 0, usageBytes)
	for _, n := range [...]int64{u.In.Messages, u.In.Bytes, u.Out.Messages, u.Out.Bytes} {
		b = binary.BigEndian.AppendUint64(b, uint64(n))
	}
	return b
}

// decodeUsage decodes a usage record. A malformed record counts as zero, so that it does not delay mail.
func decodeUsage(row []byte) (u Usage) {
	if len(row) != usageBytes {
		return u
	}
	for i, n := range [...]*int64{&u.In.Messages, &u.In.Bytes, &u.Out.Messages, &u.Out.Bytes} {
		*n = int64(binary.BigEndian.Uint64(row[8*i:]))
	}
	return u
}

// chargedAccount returns the account whose limits and usage cover a login: the owner of a user mailbox, or else the
// login itself. Reputation is not shared, so that a user's stolen password does not block the account's other users.
func chargedAccount(r kv.Reader, login mail.Login) (mail.Login, error) {
	account, err := directory.Reader{R: r}.Customer(login)
	if mail.IsUndecodable(err) {
		return login, nil
	}
	return account, err
}

// CountInbound adds a received message of size bytes to the usage of an account's domain.
func CountInbound(tx kv.Tx, now mail.Time, login mail.Login, domain mail.Domain, size int64) error {
	key := usageKey(login, MonthOf(now), domain)
	row, err := tx.Get(key)
	if err != nil {
		return err
	}
	u := decodeUsage(row)
	u.In.add(size)
	return tx.Set(key, u.encode())
}

// UsageRecord is the usage of one account, month and domain. Domain is empty for mail sent from domains that the
// account does not own.
type UsageRecord struct {
	Login  mail.Login
	Month  Month
	Domain mail.Domain
	Usage
}

// Usage iterates over an account's usage, ordered by month and domain. A non-empty month restricts it to that
// month.
func (r Reader) Usage(login mail.Login, month Month, err *error) iter.Seq[UsageRecord] {
	return r.scanUsage(usageKey(login, month, ""), err)
}

// AllUsage iterates over the usage of all accounts, ordered by login.
func (r Reader) AllUsage(err *error) iter.Seq[UsageRecord] {
	return r.scanUsage([]byte(usagePrefix), err)
}

func (r Reader) scanUsage(prefix []byte, err *error) iter.Seq[UsageRecord] {
	return func(yield func(UsageRecord) bool) {
		for k, v := range r.R.Scan(prefix, kv.PrefixEnd(prefix), err) {
			login, rest, ok := bytes.Cut(k[len(usagePrefix):], []byte{0})
			if !ok || len(rest) < len("2026-12") {
				*err = &mail.Error{Op: "relay", Kind: mail.Broken, Err: fmt.Errorf("invalid usage record key %q", k)}
				return
			}
			if !yield(UsageRecord{mail.Login(login), Month(rest[:7]), mail.Domain(rest[7:]), decodeUsage(v)}) {
				return
			}
		}
	}
}

package relay

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Usage is what an account has got and sent in a month, in the name of one of its domains. What
// the filter keeps in quarantine is not got, and bounces are not sent.
type Usage struct {
	In, Out Traffic
}

// Traffic is messages, and their bytes. A message counts once, however many get it.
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

// decodeUsage reads a row. One that cannot be, counts from the beginning: no mail waits for that.
func decodeUsage(row []byte) (u Usage) {
	if len(row) != usageBytes {
		return u
	}
	for i, n := range [...]*int64{&u.In.Messages, &u.In.Bytes, &u.Out.Messages, &u.Out.Bytes} {
		*n = int64(binary.BigEndian.Uint64(row[8*i:]))
	}
	return u
}

// CountInbound counts a message of size bytes that has come for an account's domain.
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

// UsageRecord is what an account did with a domain in a month. Domain is empty for what it sent in names
// that are not its own.
type UsageRecord struct {
	Login  mail.Login
	Month  Month
	Domain mail.Domain
	Usage
}

// Usage gives what an account did, by month and domain; with a month, in that one alone.
func (r Reader) Usage(login mail.Login, month Month, err *error) iter.Seq[UsageRecord] {
	return r.scanUsage(usageKey(login, month, ""), err)
}

// AllUsage is Used of all accounts, in order of login.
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

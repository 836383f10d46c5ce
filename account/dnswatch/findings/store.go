// Package findings remembers what is wrong in the DNS of customers' domains, and decides who is told what.
//
// Its rows:
//
//	dns/<login>\0<domain>  Watch: the account's
//	dnsg                   Gate: a hint
//	dnsr                   Round: a hint
//
// One that does not decode is as good as none: the next look makes it anew.
package findings

import (
	"bytes"
	"fmt"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const (
	rootPrefix   = "dns"
	statusPrefix = "dns/"
	throttleKey  = "dnsg"
	scanKey      = "dnsr"
)

// maxRecordBytes bounds a Watch, in bytes. Whoever looks cuts what he finds, so that none comes near it.
const maxRecordBytes = 256 << 10

// Key names a Watch.
type Key struct {
	Login  mail.Login
	Domain mail.Domain
}

func (k Key) bytes() []byte {
	return []byte(statusPrefix + string(k.Login) + "\x00" + string(k.Domain))
}

// Key is that of a row.
func (d *DomainStatus) Key() Key { return Key{d.Login, d.Domain} }

// Reader reads the rows.
type Reader struct{ R kv.Reader }

// These tables treat a damaged record as absent.
var (
	statusTable   = kv.Table[DomainStatus]{Prefix: statusPrefix}
	throttleTable = kv.Table[Throttle]{Prefix: throttleKey}
	scanTable     = kv.Table[ScanProgress]{Prefix: scanKey}
)

// Status reads what is known of a domain; where that is nothing, it is Empty.
func (r Reader) Status(k Key) (DomainStatus, error) {
	d, err := statusTable.GetOrZero(r.R, k.bytes())
	d.Login, d.Domain = k.Login, k.Domain
	return d, err
}

// Statuses gives the rows after a key, in order of login and domain; with a login, those of that account alone.
func (r Reader) Statuses(login mail.Login, after Key, err *error) iter.Seq[DomainStatus] {
	return func(yield func(DomainStatus) bool) {
		prefix := []byte(statusPrefix)
		if login != "" {
			prefix = Key{Login: login}.bytes()
		}
		lower, upper := append(after.bytes(), 0), kv.PrefixEnd(prefix)
		if bytes.Compare(lower, prefix) < 0 {
			lower = prefix
		}
		if bytes.Compare(lower, upper) >= 0 {
			return
		}
		statusTable.Scan(r.R, kv.Range{From: lower, To: upper}, err)(yield)
	}
}

// Update writes what a look has made of a row, if that is still the one that was read: so of two leaders who
// have found the same, one writes the letter.
type Update struct {
	Status            DomainStatus `cbor:"1,keyasint"` // Written is as it was read
	Notice            NoticeKind   `cbor:"2,keyasint,omitempty"`
	CountsTowardLimit bool         `cbor:"3,keyasint,omitempty"` // the letter's Fate
}

// Apply does it. his: the domain is the account's. mail.Conflict: the row or the domain has changed.
func (c Update) Apply(tx kv.Tx, now mail.Time, owned bool) error {
	d := c.Status
	old, err := Reader{tx}.Status(d.Key())
	if err != nil {
		return err
	}
	if old.Version != d.Version || owned && c.Notice == NoticeRemoval || !owned && !d.IsEmpty() {
		return mail.Fail(mail.Conflict, fmt.Sprintf("domain %s of account %s has changed since it was checked", d.Domain, d.Login))
	}
	if c.CountsTowardLimit {
		if err := countNotice(tx, now); err != nil {
			return err
		}
	}
	if d.IsEmpty() {
		return DeleteDomain(tx, d.Key())
	}
	d.Version = max(now, old.Version+1)
	value := kv.Encode(d)
	if len(value) > maxRecordBytes {
		return mail.Fail(mail.Limit, fmt.Sprintf("the DNS findings for %s are too large: %d bytes (limit %d)", d.Domain, len(value), maxRecordBytes))
	}
	return tx.Set(d.Key().bytes(), value)
}

// MarkRemoved notes that a domain was taken from an account, so that its owner is told. added and pushed are as in Watch.
func MarkRemoved(tx kv.Tx, now mail.Time, k Key, added mail.Time, pushed bool) error {
	old, err := Reader{tx}.Status(k)
	if err != nil {
		return err
	}
	return statusTable.Put(tx, k.bytes(), DomainStatus{Login: k.Login, Domain: k.Domain, Version: max(now, old.Version+1), Added: added, Removed: now, Pushed: pushed})
}

// DeleteDomain forgets a domain.
func DeleteDomain(tx kv.Tx, k Key) error { return tx.Delete(k.bytes()) }

// DeleteAccount removes the rows of an account. It has no domains by then, so they are those of removals.
func DeleteAccount(tx kv.Tx, login mail.Login) error {
	return kv.DeletePrefix(tx, Key{Login: login}.bytes())
}

// ScanProgress is how far the way through all domains has come. The next leader goes on from there.
type ScanProgress struct {
	Started       mail.Time   `cbor:"1,keyasint,omitempty"` // 0: one is to begin
	Domains       int         `cbor:"2,keyasint,omitempty"` // that there were then
	Checked       int         `cbor:"3,keyasint,omitempty"`
	Cursor        mail.Domain `cbor:"4,keyasint,omitempty"` // the last of these
	Done          bool        `cbor:"5,keyasint,omitempty"`
	LastCompleted mail.Time   `cbor:"6,keyasint,omitempty"` // when the last one was done; 0: none has ever been
}

// ScanProgress reads it.
func (r Reader) ScanProgress() (ScanProgress, error) {
	return scanTable.GetOrZero(r.R, []byte(scanKey))
}

// AdvanceScan is a step of a round.
type AdvanceScan struct {
	From ScanProgress `cbor:"1,keyasint"`
	To   ScanProgress `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (AdvanceScan) NoResult() {}

// Apply does it. mail.Conflict: the round is elsewhere by now.
func (c AdvanceScan) Apply(tx kv.Tx) error {
	old, err := Reader{tx}.ScanProgress()
	if err != nil {
		return err
	}
	if old != c.From {
		return mail.Fail(mail.Conflict, "another check of all domains has started")
	}
	return scanTable.Put(tx, []byte(scanKey), c.To)
}

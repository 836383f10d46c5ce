// Package findings stores the DNS problems of customer domains and decides which notices are due. A [Finding] is
// the result of checking one record, a [DomainStatus] is the state of one domain, and a [Summary] applies the
// [Throttle] to all domains. [Reader] reads the records.
//
// An undecodable record is treated as absent, and the next check recreates it.
package findings

import (
	"bytes"
	"iter"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// maxRecordBytes limits an encoded DomainStatus. Package dnswatch truncates its findings, so real records are much
// smaller.
const maxRecordBytes = 256 << 10

// Key identifies a DomainStatus.
type Key struct {
	Login  mail.Login
	Domain mail.Domain
}

func (k Key) bytes() []byte {
	return []byte(statusPrefix + string(k.Login) + "\x00" + string(k.Domain))
}

// Key returns the key of d.
func (d *DomainStatus) Key() Key { return Key{d.Login, d.Domain} }

// Reader reads the monitoring records from the state store.
type Reader struct{ R kv.Reader }

// These tables treat a damaged record as absent.
var (
	statusTable   = kv.Table[DomainStatus]{Prefix: statusPrefix}
	throttleTable = kv.Table[Throttle]{Prefix: throttleKey}
	scanTable     = kv.Table[ScanProgress]{Prefix: scanKey}
)

// Status returns the status of a domain. If there is no record, the result satisfies IsEmpty.
func (r Reader) Status(k Key) (DomainStatus, error) {
	d, err := statusTable.GetOrZero(r.R, k.bytes())
	d.Login, d.Domain = k.Login, k.Domain
	return d, err
}

// Statuses iterates over the records after a key, ordered by login and domain. If login is not empty, it yields
// only that account's records.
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

// Update stores a domain's new status, provided that the record has not changed since it was read. If two leaders
// find the same fault, only one of them therefore sends the notice.
type Update struct {
	Status            DomainStatus `cbor:"1,keyasint"` // with Version as it was read
	Notice            NoticeKind   `cbor:"2,keyasint,omitempty"`
	CountsTowardLimit bool         `cbor:"3,keyasint,omitempty"` // the notice's Disposition was Pending
}

// Apply stores the status, or deletes the record if the status is empty. owned indicates that the account still
// owns the domain. Apply returns mail.Conflict if the record or the ownership has changed.
func (c Update) Apply(tx kv.Tx, now mail.Time, owned bool) error {
	d := c.Status
	old, err := Reader{tx}.Status(d.Key())
	if err != nil {
		return err
	}
	if old.Version != d.Version || owned && c.Notice == NoticeRemoval || !owned && !d.IsEmpty() {
		return mail.Failf(mail.Conflict, "domain %s of account %s has changed since it was checked", d.Domain, d.Login)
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
		return mail.Failf(mail.Limit, "the DNS findings for %s are too large: %d bytes (limit %d)", d.Domain, len(value), maxRecordBytes)
	}
	return tx.Set(d.Key().bytes(), value)
}

// MarkRemoved records that a domain was removed from an account, so that the customer is notified. added and pushed
// are as in DomainStatus.
func MarkRemoved(tx kv.Tx, now mail.Time, k Key, added mail.Time, pushed bool) error {
	old, err := Reader{tx}.Status(k)
	if err != nil {
		return err
	}
	return statusTable.Put(tx, k.bytes(), DomainStatus{Login: k.Login, Domain: k.Domain, Version: max(now, old.Version+1), Added: added, Removed: now, Pushed: pushed})
}

// DeleteDomain deletes the status of a domain.
func DeleteDomain(tx kv.Tx, k Key) error { return tx.Delete(k.bytes()) }

// ScanProgress is the position of the scan of all domains. A new leader resumes from it.
type ScanProgress struct {
	Started       mail.Time   `cbor:"1,keyasint,omitempty"` // 0 if a new scan should start
	Domains       int         `cbor:"2,keyasint,omitempty"` // number of domains at the start
	Checked       int         `cbor:"3,keyasint,omitempty"`
	Cursor        mail.Domain `cbor:"4,keyasint,omitempty"` // last domain checked
	Done          bool        `cbor:"5,keyasint,omitempty"`
	LastCompleted mail.Time   `cbor:"6,keyasint,omitempty"` // when a scan last completed; 0 if never
}

// ScanProgress returns the stored position of the scan.
func (r Reader) ScanProgress() (ScanProgress, error) {
	return scanTable.GetOrZero(r.R, []byte(scanKey))
}

// AdvanceScan is the command that updates the ScanProgress.
type AdvanceScan struct {
	From ScanProgress `cbor:"1,keyasint"`
	To   ScanProgress `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (AdvanceScan) NoResult() {}

// Apply stores To. It returns mail.Conflict if the stored progress differs from From.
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

package directory

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Announcement records that mail will be pushed from additional source IPs, starting on a given day. Before then,
// each customer is sent a notice, in login order, so that they can update their firewall.
//
//	An/<At, 8 bytes>  Announcement
type Announcement struct {
	At        mail.Time    `cbor:"1,keyasint"` // creation time; unique among announcements
	Addresses []netip.Addr `cbor:"2,keyasint"`
	From      mail.Time    `cbor:"3,keyasint"` // midnight UTC of the first day of use
	By        string       `cbor:"4,keyasint"`
	Customers int64        `cbor:"5,keyasint"` // number of customers to notify, counted at creation

	Cursor   mail.Login `cbor:"6,keyasint,omitempty"` // last account notified or skipped
	Notified int64      `cbor:"7,keyasint,omitempty"`
	SkipCounts
	CompletedAt mail.Time `cbor:"10,keyasint,omitempty"` // when the last account was processed; 0 until then
}

// SkipCounts counts the accounts that are not notified of an announcement.
type SkipCounts struct {
	NoContact int64 `cbor:"8,keyasint,omitempty"` // accounts without a usable contact address
	Inactive  int64 `cbor:"9,keyasint,omitempty"` // disabled accounts
}

// countIfSkipped reports whether an account gets no notice, and counts it if so.
func (s *SkipCounts) countIfSkipped(a *Account) bool {
	switch {
	case a.Inactive != "":
		s.Inactive++
	case a.Contact == "":
		s.NoContact++
	default:
		return false
	}
	return true
}

// Announcement limits.
const (
	MaxAnnouncedAddresses = 32  // per announcement
	maxAnnouncements      = 100 // stored at one time

	day                   = 24 * time.Hour
	minNoticePeriod       = 14 * day  // time that customers need to update a firewall
	maxNoticePeriod       = 366 * day // a later date is probably a typo
	announcementRetention = 28 * day  // measured from Announcement.From
	maxSkippedPerStep     = 1000      // accounts skipped by one AdvanceAnnouncement
)

func announcementKey(at mail.Time) []byte {
	return binary.BigEndian.AppendUint64([]byte(announcementPrefix), uint64(at))
}

// Announcements returns the current announcements, oldest first. It skips undecodable records.
func (r Reader) Announcements() (out []Announcement, err error) {
	for _, v := range r.R.Scan([]byte(announcementPrefix), kv.PrefixEnd([]byte(announcementPrefix)), &err) {
		a := Announcement{}
		if kv.Decode(v, &a) == nil {
			out = append(out, a)
		}
	}
	return out, err
}

// CountAudience counts the accounts that an announcement made now would notify and skip.
func (r Reader) CountAudience() (customers int64, skipped SkipCounts, err error) {
	for a := range r.Accounts("", &err) {
		if !skipped.countIfSkipped(&a) {
			customers++
		}
	}
	if mail.IsUndecodable(err) { // undecodable accounts are also skipped when sending
		err = nil
	}
	return customers, skipped, err
}

// Announce is the command that creates an Announcement.
type Announce struct {
	Addresses   []netip.Addr `cbor:"1,keyasint"`
	From        mail.Time    `cbor:"2,keyasint"`           // midnight UTC of the first day of use
	ShortNotice bool         `cbor:"3,keyasint,omitempty"` // allow less than minNoticePeriod
	Customers   int64        `cbor:"4,keyasint"`           // see Announcement
	By          string       `cbor:"5,keyasint"`
	Reason      string       `cbor:"6,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Announce) NoResult() {}

// Check validates the command. It returns mail.Invalid for an unacceptable date or address, mail.Exists if an
// address is already announced, and mail.Limit if there are too many announcements.
func (c *Announce) Check(r Reader, now mail.Time) error {
	if len(c.Addresses) == 0 || len(c.Addresses) > MaxAnnouncedAddresses {
		return mail.Failf(mail.Invalid, "cannot announce %d addresses; specify 1 to %d", len(c.Addresses), MaxAnnouncedAddresses)
	}
	from := c.From.Std()
	date := from.Format(time.DateOnly)
	switch ahead := from.Sub(now.Std().Truncate(day)); {
	case from != from.Truncate(day):
		return mail.Fail(mail.Invalid, "the start of an address change must be a date (midnight UTC)")
	case ahead < 0:
		return mail.Fail(mail.Invalid, date+" is in the past; specify the first day on which the new addresses are used")
	case ahead > maxNoticePeriod:
		return mail.Fail(mail.Invalid, date+" is more than a year away; announce the change closer to that date")
	case ahead < minNoticePeriod && !c.ShortNotice:
		return mail.Failf(mail.Invalid, "%s is only %d days away, and customers need 14 days to update their firewalls; "+
			"use --force if the change cannot wait", date, ahead/day).
			WithCode(mail.CodeConfirmationRequired)
	}
	all, err := r.Announcements()
	if err != nil {
		return err
	}
	if len(all) >= maxAnnouncements {
		return mail.Failf(mail.Limit, "the limit of %d announcements has been reached; withdraw one first", len(all))
	}
	for i, a := range c.Addresses {
		if !a.IsGlobalUnicast() || a.Is4In6() || a.Zone() != "" {
			return mail.Failf(mail.Invalid, "%s cannot be a source IP for deliveries", a)
		}
		if slices.Contains(c.Addresses[:i], a) {
			return mail.Failf(mail.Invalid, "%s is listed twice", a)
		}
		for _, o := range all {
			if slices.Contains(o.Addresses, a) {
				return mail.Failf(mail.Exists, "%s has already been announced for %s", a, o.From.Std().Format(time.DateOnly))
			}
		}
	}
	return nil
}

// Apply stores the announcement and writes an audit record.
func (c Announce) Apply(tx kv.Tx, now mail.Time) error {
	r := Reader{R: tx}
	if err := c.Check(r, now); err != nil {
		return err
	}
	a := Announcement{At: now, Addresses: c.Addresses, From: c.From, By: c.By, Customers: c.Customers}
	all, err := r.Announcements()
	if err != nil {
		return err
	}
	if n := len(all); n > 0 {
		a.At = max(a.At, all[n-1].At+1)
	}
	if err := tx.Set(announcementKey(a.At), kv.Encode(a)); err != nil {
		return err
	}
	return AuditRecord{By: c.By, Action: "delivery announce", Object: announcementObject(c.Addresses), Reason: c.Reason,
		After: auditJSON(map[string]any{"from": c.From.Std().Format(time.DateOnly), "customers": c.Customers})}.Apply(tx, now)
}

func announcementObject(addrs []netip.Addr) string {
	var all []string
	for _, a := range addrs {
		all = append(all, a.String())
	}
	return "source/" + strings.Join(all, ",")
}

// WithdrawAnnouncement is the command that removes an address from its announcement. The remaining notices omit the
// address. Customers who were already notified get no correction.
type WithdrawAnnouncement struct {
	Address netip.Addr `cbor:"1,keyasint"`
	By      string     `cbor:"2,keyasint"`
	Reason  string     `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (WithdrawAnnouncement) NoResult() {}

// Apply removes the address, and deletes the announcement if none is left. It returns mail.NotFound if the address
// is not announced.
func (c WithdrawAnnouncement) Apply(tx kv.Tx, now mail.Time) error {
	all, err := Reader{R: tx}.Announcements()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(a Announcement) bool { return slices.Contains(a.Addresses, c.Address) })
	if i < 0 {
		return mail.Failf(mail.NotFound, "%s is not announced", c.Address)
	}
	a := all[i]
	a.Addresses = slices.DeleteFunc(a.Addresses, func(o netip.Addr) bool { return o == c.Address })
	if len(a.Addresses) > 0 {
		err = tx.Set(announcementKey(a.At), kv.Encode(a))
	} else {
		err = tx.Delete(announcementKey(a.At))
	}
	if err != nil {
		return err
	}
	return AuditRecord{By: c.By, Action: "delivery withdraw", Object: announcementObject([]netip.Addr{c.Address}), Reason: c.Reason,
		Before: auditJSON(map[string]any{"from": a.From.Std().Format(time.DateOnly), "told": a.Notified})}.Apply(tx, now)
}

// AdvanceAnnouncement is one step of an announcement. It moves the cursor past any skipped accounts and at most one
// notified account.
type AdvanceAnnouncement struct {
	At           mail.Time  `cbor:"1,keyasint"`           // identifies the announcement
	PrevCursor   mail.Login `cbor:"2,keyasint,omitempty"` // cursor before the step
	Cursor       mail.Login `cbor:"3,keyasint,omitempty"` // cursor after the step
	AddressCount int        `cbor:"4,keyasint"`           // number of addresses in the notice, to detect a withdrawal
	Done         bool       `cbor:"5,keyasint,omitempty"` // no accounts remain
	SkipCounts
}

// NextAnnouncementStep returns the next step of a and the account to notify, which is nil if the step sends no
// notice.
func (r Reader) NextAnnouncementStep(a *Announcement) (c AdvanceAnnouncement, recipient *Account, err error) {
	c = AdvanceAnnouncement{At: a.At, PrevCursor: a.Cursor, Cursor: a.Cursor, AddressCount: len(a.Addresses), Done: true}
	scanned := 0
	for acct := range r.Accounts(a.Cursor, &err) {
		c.Cursor = acct.Login
		if !c.countIfSkipped(&acct) {
			c.Done = false
			return c, &acct, nil
		}
		if scanned++; scanned == maxSkippedPerStep {
			c.Done = false
			break
		}
	}
	if mail.IsUndecodable(err) {
		err = nil
	}
	return c, nil, err
}

// Apply advances the announcement. notified indicates that a notice was queued. Apply returns mail.NotFound if the
// step was already applied or an address in the notice has been withdrawn.
func (c AdvanceAnnouncement) Apply(tx kv.Tx, now mail.Time, notified bool) error {
	a, err := announcementTable.Get(tx, announcementKey(c.At))
	if err != nil {
		return err
	}
	if a == nil || a.CompletedAt != 0 || a.Cursor != c.PrevCursor || len(a.Addresses) != c.AddressCount {
		return mail.Fail(mail.NotFound, "the announcement has already passed this step, or was withdrawn")
	}
	a.Cursor, a.NoContact, a.Inactive = c.Cursor, a.NoContact+c.NoContact, a.Inactive+c.Inactive
	if notified {
		a.Notified++
	}
	if c.Done {
		a.CompletedAt = now
	}
	return tx.Set(announcementKey(c.At), kv.Encode(a))
}

// IsExpired reports whether announcementRetention has passed since the start date. The addresses are then ordinary
// source IPs.
func (a *Announcement) IsExpired(now mail.Time) bool { return now.Sub(a.From) > announcementRetention }

// ExpireAnnouncements is the command that deletes expired announcements.
type ExpireAnnouncements struct{}

// Apply deletes the announcements that have expired or cannot be decoded, and returns their number.
func (ExpireAnnouncements) Apply(tx kv.Tx, now mail.Time) (int, error) {
	var keys [][]byte
	var err error
	for k, v := range tx.Scan([]byte(announcementPrefix), kv.PrefixEnd([]byte(announcementPrefix)), &err) {
		a := Announcement{}
		if kv.Decode(v, &a) != nil || a.IsExpired(now) {
			keys = append(keys, bytes.Clone(k))
		}
		if len(keys) == maxAnnouncements {
			break
		}
	}
	if err == nil {
		err = kv.DeleteKeys(tx, keys)
	}
	return len(keys), err
}

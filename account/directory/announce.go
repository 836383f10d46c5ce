package directory

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Announcement is that customers get their mail from more addresses from a day on. Each of them gets a
// letter before it, in order of login, so that he lets them in.
//
//	An/<At, 8 bytes>  Announcement
type Announcement struct {
	At        mail.Time    `cbor:"1,keyasint"` // when it was made; no two have the same
	Addresses []netip.Addr `cbor:"2,keyasint"`
	From      mail.Time    `cbor:"3,keyasint"` // that day's beginning, in UTC
	By        string       `cbor:"4,keyasint"`
	Customers int64        `cbor:"5,keyasint"` // who were to get a letter when it was made

	Upto mail.Login `cbor:"6,keyasint,omitempty"` // the last that was told, or passed over
	Told int64      `cbor:"7,keyasint,omitempty"`
	Untold
	Done mail.Time `cbor:"10,keyasint,omitempty"` // when nobody was left; 0: somebody is
}

// Untold are customers who get no letter.
type Untold struct {
	Silent int64 `cbor:"8,keyasint,omitempty"` // their accounts have no contact that takes mail
	Closed int64 `cbor:"9,keyasint,omitempty"` // their accounts take no mail
}

// passes counts an account whose customer gets no letter, and reports whether it is one.
func (u *Untold) passes(a *Account) bool {
	switch {
	case a.Inactive != "":
		u.Closed++
	case a.Contact == "":
		u.Silent++
	default:
		return false
	}
	return true
}

// Bounds of announcements.
const (
	MaxAnnounced     = 32  // addresses of one
	maxAnnouncements = 100 // at a time

	day           = 24 * time.Hour
	announceAhead = 14 * day  // what customers need to change a firewall
	announceMost  = 366 * day // a later day is a slip of the pen
	announceKept  = 28 * day  // after the day
	lookedAhead   = 1000      // accounts that one step may pass over
)

const announcedRows = "An/"

func announcedKey(at mail.Time) []byte {
	return binary.BigEndian.AppendUint64([]byte(announcedRows), uint64(at))
}

// Announcements are those that stand, the oldest first. A damaged row is none.
func (r Reader) Announcements() (out []Announcement, err error) {
	for _, v := range r.R.Scan([]byte(announcedRows), kv.PrefixEnd([]byte(announcedRows)), &err) {
		a := Announcement{}
		if kv.Decode(v, &a) == nil {
			out = append(out, a)
		}
	}
	return out, err
}

// Audience counts who would get a letter now, and who not.
func (r Reader) Audience() (customers int64, but Untold, err error) {
	for a := range r.Accounts("", &err) {
		if !but.passes(&a) {
			customers++
		}
	}
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) { // of one row: that customer is passed over later, too
		err = nil
	}
	return customers, but, err
}

// Announce begins an announcement.
type Announce struct {
	Addresses []netip.Addr `cbor:"1,keyasint"`
	From      mail.Time    `cbor:"2,keyasint"`           // the beginning of a day, in UTC
	Soon      bool         `cbor:"3,keyasint,omitempty"` // customers may have less time than they need
	Customers int64        `cbor:"4,keyasint"`           // see Announcement
	By        string       `cbor:"5,keyasint"`
	Reason    string       `cbor:"6,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Announce) NoResult() {}

// Check says why it cannot be: a day that does not do is mail.Invalid, an address that customers have
// heard of mail.Exists.
func (c *Announce) Check(r Reader, now mail.Time) error {
	if len(c.Addresses) == 0 || len(c.Addresses) > MaxAnnounced {
		return mail.Fail(mail.Invalid, fmt.Sprintf("cannot announce %d addresses; specify 1 to %d", len(c.Addresses), MaxAnnounced))
	}
	from := c.From.Std()
	date := from.Format(time.DateOnly)
	switch ahead := from.Sub(now.Std().Truncate(day)); {
	case from != from.Truncate(day):
		return mail.Fail(mail.Invalid, "the start of an address change must be a date (midnight UTC)")
	case ahead < 0:
		return mail.Fail(mail.Invalid, date+" is in the past; specify the first day on which the new addresses are used")
	case ahead > announceMost:
		return mail.Fail(mail.Invalid, date+" is more than a year away; announce the change closer to that date")
	case ahead < announceAhead && !c.Soon:
		return mail.Fail(mail.Invalid, fmt.Sprintf("%s is only %d days away, and customers need 14 days to update their firewalls; use --force if the change cannot wait", date, ahead/day))
	}
	all, err := r.Announcements()
	if err != nil {
		return err
	}
	if len(all) >= maxAnnouncements {
		return mail.Fail(mail.Limit, fmt.Sprintf("the limit of %d announcements has been reached; withdraw one first", len(all)))
	}
	for i, a := range c.Addresses {
		if !a.IsGlobalUnicast() || a.Is4In6() || a.Zone() != "" {
			return mail.Fail(mail.Invalid, fmt.Sprintf("%s cannot be a source IP for deliveries", a))
		}
		if slices.Contains(c.Addresses[:i], a) {
			return mail.Fail(mail.Invalid, fmt.Sprintf("%s is listed twice", a))
		}
		for _, o := range all {
			if slices.Contains(o.Addresses, a) {
				return mail.Fail(mail.Exists, fmt.Sprintf("%s has already been announced for %s", a, o.From.Std().Format(time.DateOnly)))
			}
		}
	}
	return nil
}

// Apply does it.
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
	if err := tx.Set(announcedKey(a.At), kv.Encode(a)); err != nil {
		return err
	}
	return AuditRecord{By: c.By, Action: "delivery announce", Object: announcedObject(c.Addresses), Reason: c.Reason,
		After: auditJSON(map[string]any{"from": c.From.Std().Format(time.DateOnly), "customers": c.Customers})}.Apply(tx, now)
}

func announcedObject(addrs []netip.Addr) string {
	var all []string
	for _, a := range addrs {
		all = append(all, a.String())
	}
	return "source/" + strings.Join(all, ",")
}

// Withdraw takes an address out of its announcement. Who was not told yet is not told, and who was
// hears nothing more.
type Withdraw struct {
	Address netip.Addr `cbor:"1,keyasint"`
	By      string     `cbor:"2,keyasint"`
	Reason  string     `cbor:"3,keyasint,omitempty"`
}

// NoResult implements command.WithoutResult.
func (Withdraw) NoResult() {}

// Apply does it. mail.NotFound: it is not announced.
func (c Withdraw) Apply(tx kv.Tx, now mail.Time) error {
	all, err := Reader{R: tx}.Announcements()
	if err != nil {
		return err
	}
	i := slices.IndexFunc(all, func(a Announcement) bool { return slices.Contains(a.Addresses, c.Address) })
	if i < 0 {
		return mail.Fail(mail.NotFound, fmt.Sprintf("%s is not announced", c.Address))
	}
	a := all[i]
	a.Addresses = slices.DeleteFunc(a.Addresses, func(o netip.Addr) bool { return o == c.Address })
	if len(a.Addresses) > 0 {
		err = tx.Set(announcedKey(a.At), kv.Encode(a))
	} else {
		err = tx.Delete(announcedKey(a.At))
	}
	if err != nil {
		return err
	}
	return AuditRecord{By: c.By, Action: "delivery withdraw", Object: announcedObject([]netip.Addr{c.Address}), Reason: c.Reason,
		Before: auditJSON(map[string]any{"from": a.From.Std().Format(time.DateOnly), "told": a.Told})}.Apply(tx, now)
}

// Inform is a step of an announcement: one customer gets his letter, and those before him who get none
// are passed over.
type Inform struct {
	At    mail.Time  `cbor:"1,keyasint"`           // which announcement
	After mail.Login `cbor:"2,keyasint,omitempty"` // where it stood
	Upto  mail.Login `cbor:"3,keyasint,omitempty"` // and stands now
	Named int        `cbor:"4,keyasint"`           // how many addresses the letter has
	Done  bool       `cbor:"5,keyasint,omitempty"` // nobody is left
	Untold
}

// Step finds who is next; nil: nobody is told in this step.
func (r Reader) Step(a *Announcement) (c Inform, who *Account, err error) {
	c = Inform{At: a.At, After: a.Upto, Upto: a.Upto, Named: len(a.Addresses), Done: true}
	looked := 0
	for acct := range r.Accounts(a.Upto, &err) {
		c.Upto = acct.Login
		if !c.passes(&acct) {
			c.Done = false
			return c, &acct, nil
		}
		if looked++; looked == lookedAhead {
			c.Done = false
			break
		}
	}
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		err = nil
	}
	return c, nil, err
}

// Apply does it; told: somebody has got a letter. mail.NotFound: he was told before, or what the letter
// says is not so any more.
func (c Inform) Apply(tx kv.Tx, now mail.Time, told bool) error {
	a, err := announcementTable.Get(tx, announcedKey(c.At))
	if err != nil {
		return err
	}
	if a == nil || a.Done != 0 || a.Upto != c.After || len(a.Addresses) != c.Named {
		return mail.Fail(mail.NotFound, "the announcement has already passed this step, or was withdrawn")
	}
	a.Upto, a.Silent, a.Closed = c.Upto, a.Silent+c.Silent, a.Closed+c.Closed
	if told {
		a.Told++
	}
	if c.Done {
		a.Done = now
	}
	return tx.Set(announcedKey(c.At), kv.Encode(a))
}

// Over reports an announcement whose day is long past. Its addresses are as all others by then.
func (a *Announcement) Over(now mail.Time) bool { return now.Sub(a.From) > announceKept }

// ExpireAnnounced removes those that are over.
type ExpireAnnounced struct{}

// Apply does it, and says how many.
func (ExpireAnnounced) Apply(tx kv.Tx, now mail.Time) (int, error) {
	return forgetAnnounced(tx, maxAnnouncements, func(a *Announcement) bool { return a.Over(now) })
}

// forgetAnnounced removes damaged rows as well.
func forgetAnnounced(tx kv.Tx, most int, which func(*Announcement) bool) (int, error) {
	var keys [][]byte
	var err error
	for k, v := range tx.Scan([]byte(announcedRows), kv.PrefixEnd([]byte(announcedRows)), &err) {
		a := Announcement{}
		if kv.Decode(v, &a) != nil || which(&a) {
			keys = append(keys, bytes.Clone(k))
		}
		if len(keys) == most {
			break
		}
	}
	if err == nil {
		err = kv.DeleteKeys(tx, keys)
	}
	return len(keys), err
}

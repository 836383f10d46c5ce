package directory

import (
	"bytes"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// lookedFor is how many rows may be looked at for one that is changed.
const lookedFor = 10

// FormerPresence takes out of the rows of presence what builds do not read that do not know
// Timed. It looks at some of them after a login, changes at most so many, and says up to
// which it came; empty: to the last.
func FormerPresence(tx kv.Tx, after mail.Login, most int) (changed int, last mail.Login, err error) {
	type row struct{ key, value []byte }
	var rows []row
	looked, lower := 0, presenceKey(after)
	if after != "" {
		lower = append(lower, 0)
	}
	for k, v := range tx.Scan(lower, kv.PrefixEnd([]byte(presencePrefix)), &err) {
		if p, derr := presenceTable.Decode(k, v); derr == nil && p.former() {
			rows = append(rows, row{bytes.Clone(k), kv.Encode(p)})
		}
		if looked++; len(rows) == most || looked == most*lookedFor {
			last = mail.Login(k[len(presencePrefix):])
			break
		}
	}
	for _, r := range rows {
		if err == nil {
			err = tx.Set(r.key, r.value)
		}
	}
	return len(rows), last, err
}

// former reports whether there was anything that older builds do not know.
func (p *Presence) former() (had bool) {
	for i := range p.Sessions {
		s := &p.Sessions[i]
		had = had || s.At != 0 || s.Line != "" || s.Returned
		s.At, s.Line, s.Returned = 0, "", false
	}
	return had
}

// ForgetAnnounced removes so many, whatever their day.
func ForgetAnnounced(tx kv.Tx, most int) (int, error) {
	return forgetAnnounced(tx, most, func(*Announcement) bool { return true })
}

// ForgetRouteSetters clears both marks in up to most records, because older builds cannot decode them.
func ForgetRouteSetters(tx kv.Tx, most int) (changed int, err error) {
	changed, err = clearMarks(tx, accountTable, most, func(a *Account) (*bool, *bool) { return &a.CustomerRoute, &a.PartnerRoute })
	if err != nil || changed == most {
		return changed, err
	}
	more, err := clearMarks(tx, domainTable, most-changed, func(d *Domain) (*bool, *bool) { return &d.CustomerRoute, &d.PartnerRoute })
	return changed + more, err
}

// FormerDomains makes pushed domains of at most so many others, for builds that know no kinds. The audit
// keeps what each was.
func FormerDomains(tx kv.Tx, now mail.Time, most int) (changed int, err error) {
	var found []*Domain
	for k, v := range tx.Scan([]byte(domainRows), kv.PrefixEnd([]byte(domainRows)), &err) {
		if d, derr := domainTable.Decode(k, v); derr == nil && !d.Pushed() {
			if found = append(found, d); len(found) == most {
				break
			}
		}
	}
	log := auditLog{tx: tx, now: now, by: "cluster downgrade"}
	for _, old := range found {
		d := *old
		d.SetKind(KindPush)
		d.Changed, d.Version = now, d.Version+1
		if err == nil {
			err = tx.Set(domainKey(d.Name), kv.Encode(d))
		}
		if err == nil {
			err = log.change("domain", string(d.Name), old, &d)
		}
	}
	return len(found), err
}

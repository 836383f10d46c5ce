package directory

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// trailLook is how many records one look goes back. The audit has no index by account: it is read for
// a trail a few times a day, and written with every change.
const trailLook = 20_000

// trailWords is for how many names a record is looked through before it is cheaper to decode it.
const trailWords = 20

// Trail is a stretch of what was done or looked at about one account.
type Trail struct {
	Records []AuditRecord // the newest first
	Next    uint64        // goes on with the records before it; 0: there are none
	Since   mail.Time     // how far back this stretch goes
}

// Trail reads what the audit tells about an account: at most so many records, in a stretch before the
// given one (0: from the newest). What is older than the account is about another one of its name. Of
// what was done to several accounts at once, only this one's part is told.
func (r Reader) Trail(a *Account, before uint64, most int) (Trail, error) {
	last, err := lastAudit(r.R)
	if err != nil || last == 0 {
		return Trail{}, err
	}
	if before == 0 || before > last+1 {
		before = last + 1
	}
	domains, err := r.DomainsOf(a.Login)
	if err != nil {
		return Trail{}, err
	}
	t := trail{login: string(a.Login), since: map[string]mail.Time{}}
	named := [][]byte{[]byte(a.Login)} // a record about him has one of these words; the others are not even decoded
	for _, d := range domains {
		t.since[string(d.Name)] = d.Changed // before that it may have been another's
		named = append(named, []byte(d.Name))
	}
	if len(named) > trailWords {
		named = [][]byte{[]byte(a.Login), []byte("domain/")}
	}
	from := uint64(1)
	if before > trailLook {
		from = before - trailLook
	}
	out, broken := Trail{Next: from}, error(nil)
	n := 0
	for k, v := range r.R.Scan(auditKey(from), auditKey(before), &err) {
		if n++; n == 1 && !bytes.Equal(k, auditKey(from)) {
			out.Next = 0 // those before it were dropped for their age
		}
		if out.Since != 0 && !slices.ContainsFunc(named, func(word []byte) bool { return bytes.Contains(v, word) }) {
			continue
		}
		rec, rerr := auditRecord(k, v)
		if rerr != nil {
			broken = rerr
			continue
		}
		if out.Since == 0 {
			out.Since = rec.At
		}
		if rec.At >= a.Created && t.keep(rec) {
			out.Records = append(out.Records, *rec)
		}
	}
	if from == 1 || out.Since < a.Created {
		out.Next = 0
	}
	slices.Reverse(out.Records)
	if len(out.Records) > most {
		out.Records = out.Records[:most]
		out.Next, out.Since = out.Records[most-1].Seq, out.Records[most-1].At
	}
	out.Since = max(out.Since, a.Created)
	return out, cmp.Or(err, broken)
}

// trail knows what is one account's.
type trail struct {
	login string
	since map[string]mail.Time // its domains, and since when they surely are
}

// keep reports a record about the account, and takes out of it what is not.
func (t *trail) keep(rec *AuditRecord) bool {
	what, _, _ := strings.Cut(rec.Object, " ")
	kind, name, _ := strings.Cut(what, "/")
	switch {
	case kind == "domain":
		return t.keepDomain(rec, name)
	case t.isQueue(what):
		return true
	case rec.Action == "lists change", rec.Action == "password import", strings.HasPrefix(rec.Action, "queue "), strings.HasPrefix(rec.Action, "quarantine "):
		return t.keepPart(rec)
	}
	return kind == "list" && (t.owns(rec.Before) || t.owns(rec.After))
}

// isQueue reports the account itself as well: they are called alike.
func (t *trail) isQueue(name string) bool {
	kind, login, _ := strings.Cut(name, "/")
	return login == t.login && slices.Contains([]string{"account", "mailbox", "quarantine", "deleted"}, kind)
}

// keepDomain hides who else had a domain.
func (t *trail) keepDomain(rec *AuditRecord, name string) bool {
	if since, ok := t.since[name]; ok && rec.At > since {
		return true
	}
	before, after := t.owns(rec.Before), t.owns(rec.After)
	if !before {
		rec.Before = ""
	}
	if !after {
		rec.After = ""
	}
	return before || after
}

// owns reports the text of something that names the account as its owner.
func (t *trail) owns(text string) bool {
	var of struct{ Account string }
	return text != "" && json.Unmarshal([]byte(text), &of) == nil && of.Account == t.login
}

// keepPart finds the account's lines in what was done to many things at once.
func (t *trail) keepPart(rec *AuditRecord) bool {
	var his []string
	n := 0
	for line := range strings.SplitSeq(rec.After, "\n") {
		n++
		first, _, _ := strings.Cut(line, " ")
		mine := t.isQueue(first) // account/jansen ID
		switch rec.Action {
		case "password import": // jansen, jansen/office
			mine = first == t.login || strings.HasPrefix(first, t.login+"/")
		case "lists change": // block add spam@else.example for account jansen
			_, domain, _ := strings.Cut(line, " for domain ")
			since, own := t.since[domain]
			mine = strings.HasSuffix(line, " for account "+t.login) || own && rec.At > since
		}
		if mine {
			his = append(his, line)
		}
	}
	if len(his) == 0 {
		return false
	}
	if len(his) < n {
		rec.Reason = "" // it may name the others
	}
	rec.After, rec.Object = strings.Join(his, "\n"), fmt.Sprintf("%d of account %s", len(his), t.login)
	if len(his) == 1 {
		rec.Object, rec.After = his[0], ""
	}
	return true
}

// Moved reports whether an account's way was changed after a time: its fixed addresses or its route. People change
// other things of it, too. Where the audit does not reach so far, it was.
func (r Reader) Moved(login mail.Login, since mail.Time) (moved bool, err error) {
	n := 0
	for rec := range r.AuditNewest(0, &err) {
		if rec.At <= since {
			return false, nil
		}
		if n++; n > trailLook {
			break
		}
		if rec.Object != "account/"+string(login) || !slices.Contains([]string{"account add", "account set", "account remove"}, rec.Action) {
			continue
		}
		var was, is Account
		if json.Unmarshal([]byte(rec.Before), &was) != nil || json.Unmarshal([]byte(rec.After), &is) != nil || RouteOf(&was, nil) != RouteOf(&is, nil) {
			return true, nil
		}
	}
	return true, err
}

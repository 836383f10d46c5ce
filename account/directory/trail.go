package directory

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// trailLook is how many records of the provider's audit log one request searches. Only records from before
// protocol version 15 need that: later ones are copied to their accounts (account_audit.go).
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
	copied, err := readCopiedRange(r.R)
	if err != nil {
		return Trail{}, err
	}
	if copied.Last < last {
		copied = copiedRange{First: last + 1, Since: a.Created}
	}
	copies, broken := r.accountAudit(a, before, most+1)
	if broken != nil && !undecodable(broken) {
		return Trail{}, broken
	}
	var out Trail
	if !a.CreatedAfter(copied.Since) && (len(copies) <= most || copies[most].Seq < copied.First) {
		out, err = r.searchAudit(a, min(before, copied.First))
	}
	copies = slices.DeleteFunc(copies, func(rec AuditRecord) bool { return rec.Seq < out.Next })
	out.Records = append(copies, out.Records...)
	slices.SortStableFunc(out.Records, func(x, y AuditRecord) int { return cmp.Compare(y.Seq, x.Seq) })
	out.Records = slices.CompactFunc(out.Records, func(x, y AuditRecord) bool { return x.Seq == y.Seq })
	if n := len(out.Records); n > most {
		out.Records = out.Records[:most]
		out.Next, out.Since = out.Records[most-1].Seq, out.Records[most-1].At
	} else if n > 0 {
		out.Since = min(out.Since, out.Records[n-1].At)
	}
	out.Since = max(out.Since, a.Created)
	return out, cmp.Or(err, broken)
}

// searchAudit finds an account's records among the trailLook records of the provider's audit log that
// precede a sequence number. It returns them oldest first.
func (r Reader) searchAudit(a *Account, before uint64) (Trail, error) {
	from := uint64(1)
	if before > trailLook {
		from = before - trailLook
	}
	domains, err := r.domainHistory(a.Login, from)
	if err != nil {
		return Trail{}, err
	}
	t := trail{login: string(a.Login), hadDomain: domains.ownedAt}
	named := [][]byte{[]byte(a.Login), []byte("domain")} // records without any of these are not decoded
	if len(domains) < trailWords {
		named = named[:1]
		for _, name := range slices.Sorted(maps.Keys(domains)) { //deterministic: sorted
			named = append(named, []byte(name))
		}
	}
	var out Trail
	var broken error
	for k, v := range r.R.Scan(auditKey(from), auditKey(before), &err) {
		if from > 1 && bytes.Equal(k, auditKey(from)) { // otherwise all earlier records were dropped
			out.Next = from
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
	if out.Since < a.Created {
		out.Next = 0
	}
	return out, cmp.Or(err, broken)
}

// ownership lists, for each domain that an account has or had, when the account owned it, oldest first.
type ownership map[string][]ownedUntil

// ownedUntil says whether the account owned a domain just before the audit record seq.
type ownedUntil struct {
	seq   uint64
	owned bool
}

func (o ownership) ownedAt(name string, seq uint64) bool {
	for _, period := range o[name] {
		if seq < period.seq {
			return period.owned
		}
	}
	return false
}

// domainHistory reconstructs which domains an account has owned since a sequence number.
func (r Reader) domainHistory(login mail.Login, from uint64) (ownership, error) {
	current, err := r.DomainsOf(login)
	if err != nil {
		return nil, err
	}
	o, owner := ownership{}, []byte(`"account":`+auditJSON(login))
	for k, v := range r.R.Scan(auditKey(from), kv.PrefixEnd([]byte(auditRows)), &err) {
		if !bytes.Contains(v, owner) {
			continue
		}
		if rec, derr := auditRecord(k, v); derr == nil && mayChangeOwner(rec) {
			name := strings.TrimPrefix(rec.Object, "domain/")
			o[name] = append(o[name], ownedUntil{rec.Seq, ownerIn(rec.Before) == string(login)})
		}
	}
	for _, d := range current {
		o[string(d.Name)] = append(o[string(d.Name)], ownedUntil{math.MaxUint64, true})
	}
	return o, err
}

// mayChangeOwner reports whether a record holds a domain's own record, which names its account.
func mayChangeOwner(rec *AuditRecord) bool {
	return rec.Action == "domain add" || rec.Action == "domain set" || rec.Action == "domain remove"
}

// isBatch reports whether a record may list several objects in After, one per line.
func isBatch(rec *AuditRecord) bool {
	return rec.Action == "lists change" || rec.Action == "password import" || strings.HasPrefix(rec.Action, "queue ") || strings.HasPrefix(rec.Action, "quarantine ")
}

// trail knows what is one account's. Its selection is stored (CopyAudit), so a change needs a new protocol version.
type trail struct {
	login     string
	hadDomain func(name string, seq uint64) bool // the account owned the domain when record seq was written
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
	case isBatch(rec):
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
	if !mayChangeOwner(rec) {
		return t.hadDomain(name, rec.Seq)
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
func (t *trail) owns(text string) bool { return ownerIn(text) == t.login }

// ownerIn returns the account that an object's JSON names as its owner, or "".
func ownerIn(text string) string {
	var of struct{ Account string }
	if json.Unmarshal([]byte(text), &of) != nil {
		return ""
	}
	return of.Account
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
			mine = strings.HasSuffix(line, " for account "+t.login) || t.hadDomain(domain, rec.Seq)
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

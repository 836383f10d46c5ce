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

// maxAuditScan is how many records of the provider's audit log one request searches. Only records from before
// protocol version 15 need that: later ones are copied to their accounts (account_audit.go).
const maxAuditScan = 20_000

// maxPrefilterNames is the number of domain names at which decoding an audit record becomes cheaper than searching
// its bytes for each name.
const maxPrefilterNames = 20

// AuditPage is one page of an account's audit log, which covers changes and views.
type AuditPage struct {
	Records []AuditRecord // newest first
	Next    uint64        // the before argument for the next page; 0 on the last page
	Since   mail.Time     // earliest time that this page covers
}

// AccountAuditPage returns up to limit audit records about an account that precede the sequence number before, or
// the newest ones if before is 0. It omits records older than the account, which concern an earlier account with
// the same login. Records of batch operations are reduced to this account's part.
// Records from the clusters that had the account before come last.
func (r Reader) AccountAuditPage(a *Account, before uint64, limit int) (page AuditPage, err error) {
	if before <= movedAuditBase {
		if page, err = r.localAuditPage(a, before, limit); page.Next != 0 || err != nil {
			return page, err
		}
		before = 0
	}
	return r.appendMovedAudit(page, a, before, limit)
}

// localAuditPage is AccountAuditPage for the records that this cluster has written.
func (r Reader) localAuditPage(a *Account, before uint64, limit int) (AuditPage, error) {
	last, err := lastAuditSeq(r.R)
	if err != nil || last == 0 {
		return AuditPage{}, err
	}
	if before == 0 || before > last+1 {
		before = last + 1
	}
	copied, err := readCopiedRange(r.R)
	if err != nil {
		return AuditPage{}, err
	}
	if copied.Last < last {
		copied = copiedRange{First: last + 1, Since: a.LocalSince()}
	}
	copies, decodeErr := r.accountAudit(a, before, limit+1)
	if decodeErr != nil && !mail.IsUndecodable(decodeErr) {
		return AuditPage{}, decodeErr
	}
	var out AuditPage
	if !a.LocalAfter(copied.Since) && (len(copies) <= limit || copies[limit].Seq < copied.First) {
		out, err = r.searchAudit(a, min(before, copied.First))
	}
	copies = slices.DeleteFunc(copies, func(rec AuditRecord) bool { return rec.Seq < out.Next })
	out.Records = append(copies, out.Records...)
	slices.SortStableFunc(out.Records, func(x, y AuditRecord) int { return cmp.Compare(y.Seq, x.Seq) })
	out.Records = slices.CompactFunc(out.Records, func(x, y AuditRecord) bool { return x.Seq == y.Seq })
	if n := len(out.Records); n > limit {
		out.Records = out.Records[:limit]
		out.Next, out.Since = out.Records[limit-1].Seq, out.Records[limit-1].At
	} else if n > 0 {
		out.Since = min(out.Since, out.Records[n-1].At)
	}
	out.Since = max(out.Since, a.LocalSince())
	return out, cmp.Or(err, decodeErr)
}

// searchAudit finds an account's records among the maxAuditScan records of the provider's audit log that
// precede a sequence number. It returns them oldest first.
func (r Reader) searchAudit(a *Account, before uint64) (AuditPage, error) {
	from := uint64(1)
	if before > maxAuditScan {
		from = before - maxAuditScan
	}
	domains, err := r.domainHistory(a.Login, from)
	if err != nil {
		return AuditPage{}, err
	}
	f := auditFilter{login: string(a.Login), hadDomain: domains.ownedAt}
	needles := [][]byte{[]byte(a.Login), []byte("domain")} // records without any of these are not decoded
	if len(domains) < maxPrefilterNames {
		needles = needles[:1]
		for _, name := range slices.Sorted(maps.Keys(domains)) { //deterministic: sorted
			needles = append(needles, []byte(name))
		}
	}
	var out AuditPage
	var decodeErr error
	for k, v := range r.R.Scan(auditKey(from), auditKey(before), &err) {
		if from > 1 && bytes.Equal(k, auditKey(from)) { // otherwise all earlier records were dropped
			out.Next = from
		}
		if out.Since != 0 && !slices.ContainsFunc(needles, func(needle []byte) bool { return bytes.Contains(v, needle) }) {
			continue
		}
		rec, rerr := decodeAuditRecord(k, v)
		if rerr != nil {
			decodeErr = rerr
			continue
		}
		if out.Since == 0 {
			out.Since = rec.At
		}
		if rec.At >= a.LocalSince() && f.keep(rec) {
			out.Records = append(out.Records, *rec)
		}
	}
	if out.Since < a.LocalSince() {
		out.Next = 0
	}
	return out, cmp.Or(err, decodeErr)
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
	for k, v := range r.R.Scan(auditKey(from), kv.PrefixEnd([]byte(auditPrefix)), &err) {
		if !bytes.Contains(v, owner) {
			continue
		}
		if rec, derr := decodeAuditRecord(k, v); derr == nil && mayChangeOwner(rec) {
			name := strings.TrimPrefix(rec.Object, "domain/")
			o[name] = append(o[name], ownedUntil{rec.Seq, parseAuditedOwner(rec.Before) == string(login)})
		}
	}
	for _, d := range current {
		o[string(d.Name)] = append(o[string(d.Name)], ownedUntil{math.MaxUint64, true})
	}
	return o, err
}

// mayChangeOwner reports whether rec adds, changes or removes a domain. Its Before and After then name the owning
// account.
func mayChangeOwner(rec *AuditRecord) bool {
	return rec.Action == "domain add" || rec.Action == "domain set" || rec.Action == "domain remove"
}

// isBatch reports whether a record may list several objects in After, one per line.
func isBatch(rec *AuditRecord) bool {
	return rec.Action == "lists change" || rec.Action == "password import" || strings.HasPrefix(rec.Action, "queue ") || strings.HasPrefix(rec.Action, "quarantine ")
}

// auditFilter selects the audit records of one account. CopyAudit stores the selection, so changing it requires a
// new protocol version.
type auditFilter struct {
	login     string
	hadDomain func(name string, seq uint64) bool // the account owned the domain when record seq was written
}

// keep reports whether rec concerns the account, and removes the parts of rec that concern other accounts.
func (f *auditFilter) keep(rec *AuditRecord) bool {
	batch := rec.Batch
	rec.Batch = nil // it may name other accounts
	object, _, _ := strings.Cut(rec.Object, " ")
	kind, name, _ := strings.Cut(object, "/")
	switch {
	case kind == "domain":
		return f.keepDomain(rec, name)
	case f.ownsQueue(object):
		return true
	case isBatch(rec):
		return f.keepBatchLines(rec, batch)
	}
	return kind == "list" && (f.owns(rec.Before) || f.owns(rec.After))
}

// ownsQueue reports whether name is one of the account's queues. This includes the account itself, whose object
// name is also account/LOGIN.
func (f *auditFilter) ownsQueue(name string) bool {
	kind, login, _ := strings.Cut(name, "/")
	return login == f.login && slices.Contains([]string{"account", "mailbox", "quarantine", "deleted"}, kind)
}

// keepDomain implements keep for a record about a domain. It hides the domain's previous or next owner.
func (f *auditFilter) keepDomain(rec *AuditRecord, name string) bool {
	if !mayChangeOwner(rec) {
		return f.hadDomain(name, rec.Seq)
	}
	before, after := f.owns(rec.Before), f.owns(rec.After)
	if !before {
		rec.Before = ""
	}
	if !after {
		rec.After = ""
	}
	return before || after
}

// owns reports whether an object's JSON names the account as its owner.
func (f *auditFilter) owns(text string) bool { return parseAuditedOwner(text) == f.login }

// isOwner reports whether the owner of a list entry was the account or one of its domains when record seq was written.
func (f *auditFilter) isOwner(o ListOwner, seq uint64) bool {
	return string(o.Account) == f.login || f.hadDomain(string(o.Domain), seq)
}

// parseAuditedOwner returns the account that an object's JSON names as its owner, or "".
func parseAuditedOwner(text string) string {
	var obj struct{ Account string }
	if json.Unmarshal([]byte(text), &obj) != nil {
		return ""
	}
	return obj.Account
}

// keepBatchLines reduces the record of a batch operation to the account's lines, and reports whether there are any.
func (f *auditFilter) keepBatchLines(rec *AuditRecord, batch *AuditBatch) bool {
	var ownLines []string
	lines := strings.Split(rec.After, "\n")
	for i, line := range lines {
		first, _, _ := strings.Cut(line, " ")
		owned := f.ownsQueue(first) // account/jansen ID
		switch rec.Action {
		case "password import": // jansen, jansen/office
			owned = first == f.login || strings.HasPrefix(first, f.login+"/")
		case "lists change":
			if batch == nil {
				owned = f.legacyOwnsListLine(line, rec.Seq)
			} else {
				owned = i < len(batch.Owners) && f.isOwner(batch.Owners[i], rec.Seq)
			}
		}
		if owned {
			ownLines = append(ownLines, line)
		}
	}
	if len(ownLines) == 0 {
		return false
	}
	if len(ownLines) < len(lines) {
		rec.Reason = "" // the reason may mention other accounts
	}
	rec.After, rec.Object = strings.Join(ownLines, "\n"), fmt.Sprintf("%d of account %s", len(ownLines), f.login)
	if len(ownLines) == 1 {
		rec.Object, rec.After = ownLines[0], ""
	}
	return true
}

// RouteChangedSince reports whether an account's effective route, which may come from its fixed addresses, changed
// after since. It ignores other changes to the account. It returns true if the audit log cannot be searched back
// that far.
func (r Reader) RouteChangedSince(login mail.Login, since mail.Time) (changed bool, err error) {
	n := 0
	for rec := range r.AuditNewest(0, &err) {
		if rec.At <= since {
			return false, nil
		}
		if n++; n > maxAuditScan {
			break
		}
		if rec.Object != "account/"+string(login) || !slices.Contains([]string{"account add", "account set", "account remove"}, rec.Action) {
			continue
		}
		var before, after Account
		if json.Unmarshal([]byte(rec.Before), &before) != nil || json.Unmarshal([]byte(rec.After), &after) != nil || RouteOf(&before, nil) != RouteOf(&after, nil) {
			return true, nil
		}
	}
	return true, err
}

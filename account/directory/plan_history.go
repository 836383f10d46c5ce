package directory

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// PlanHistory reconstructs past plans from the audit log, because an Account holds only the current one. A bill for
// a past month therefore does not depend on later changes.
type PlanHistory struct {
	changes map[mail.Login][]planChange // newest first
}

// planChange holds the plan that an account had until the time at. plan is empty if the account did not exist.
type planChange struct {
	at   mail.Time
	plan Plan
}

// PlansSince reads the plan changes at or after from. It keeps only accounts that changed their plan or were
// removed. It skips undecodable audit records and reports them in the error.
func (r Reader) PlansSince(from mail.Time) (PlanHistory, error) {
	p := PlanHistory{map[mail.Login][]planChange{}}
	var err error
	for rec := range r.AuditNewest(0, &err) {
		if rec.At < from {
			break
		}
		if login, ok := strings.CutPrefix(rec.Object, "account/"); ok && strings.HasPrefix(rec.Action, "account ") {
			p.addChange(mail.Login(login), &rec)
		}
	}
	return p, err
}

// PlansOf is like PlansSince for one account. It reads only the account's copy of the audit log if that goes back to
// from. Otherwise, as for the time of a former account with this login, it searches the provider's log.
func (r Reader) PlansOf(login mail.Login, from mail.Time) (PlanHistory, error) {
	p := PlanHistory{map[mail.Login][]planChange{}}
	last, err := lastAuditSeq(r.R)
	if err != nil {
		return p, err
	}
	if own, ok := r.plansFromCopies(login, from, last); ok {
		return own, nil
	}
	object, decodeErr := "account/"+string(login), error(nil)
	var records []AuditRecord
	for k, v := range r.R.Scan(auditKey(1), auditKey(last+1), &err) {
		if !bytes.Contains(v, []byte(object)) {
			continue
		}
		rec, rerr := decodeAuditRecord(k, v)
		switch {
		case rerr != nil:
			decodeErr = rerr
		case rec.At >= from && rec.Object == object && strings.HasPrefix(rec.Action, "account "):
			records = append(records, *rec)
		}
	}
	for i := range slices.Backward(records) {
		p.addChange(login, &records[i])
	}
	return p, cmp.Or(err, decodeErr)
}

// plansFromCopies implements PlansOf with the account's copy of the audit log, and reports whether that is complete and
// readable. last is the sequence number of the provider's newest record.
func (r Reader) plansFromCopies(login mail.Login, from mail.Time, last uint64) (p PlanHistory, ok bool) {
	a, err := r.Account(login)
	if err != nil || a == nil {
		return p, false
	}
	copied, err := readCopiedRange(r.R)
	if err != nil || copied.Last < last || copied.First > 1 && copied.Since >= from {
		return p, false
	}
	if from <= a.LocalSince() { // a former account's plans are only in the provider's log
		if retired, err := r.R.Get(joinKey(retiredPrefix, string(login))); err != nil || retired != nil {
			return p, false
		}
		from = a.LocalSince()
	}
	p.changes = map[mail.Login][]planChange{}
	prefix := loginPrefix(accountAuditPrefix, login)
	for rec := range kv.ScanFunc(r.R, kv.Range{From: prefix, To: kv.PrefixEnd(prefix)}, &err, accountAuditTable.Decode) {
		if ok = rec.At <= from; rec.At < from {
			break
		}
		if rec.Object == "account/"+string(login) && strings.HasPrefix(rec.Action, "account ") {
			p.addChange(login, &rec)
		}
	}
	return p, ok && err == nil
}

func (p *PlanHistory) addChange(login mail.Login, rec *AuditRecord) {
	before, after := parseAuditedPlan(rec.Before), parseAuditedPlan(rec.After)
	changes, known := p.changes[login]
	if before == after || before == "" && !known { // Account.Created already shows when an existing account was added
		return
	}
	p.changes[login] = append(changes, planChange{rec.At, before})
}

// parseAuditedPlan returns the plan in an account's audit JSON, or "" if text holds no account. A user mailbox has no
// plan of its own, so an account that becomes one is billed as if it had been removed.
func parseAuditedPlan(text string) Plan {
	var a struct {
		Plan  Plan
		Owner mail.Login
	}
	if text == "" || json.Unmarshal([]byte(text), &a) != nil || a.Owner != "" {
		return ""
	}
	return cmp.Or(a.Plan, PlanFree)
}

// PlanDuring returns the plan that an account had at the end of a period, or at its removal within the period. It
// returns "" if the account did not exist then. current is the present account, or nil if it has been removed.
func (p PlanHistory) PlanDuring(from, until mail.Time, login mail.Login, current *Account) (plan Plan) {
	if current != nil && current.Created < until && !current.IsMailbox() {
		plan = cmp.Or(current.Plan, PlanFree)
	}
	for _, c := range p.changes[login] {
		if current != nil && c.at < current.MovedIn && current.Created < until { // a change of a former account
			break
		}
		if c.at < until && (plan != "" || c.at < from) {
			break
		}
		plan = c.plan
	}
	return plan
}

// Logins returns the sorted logins in the history, including those of removed accounts.
func (p PlanHistory) Logins() []mail.Login {
	return slices.Sorted(maps.Keys(p.changes)) //deterministic: sorted
}

package directory

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// PlanHistory knows which plans accounts had. An account has the one of today; what it was before, the audit
// tells. So a bill for December is the same in January, whatever has been changed since.
type PlanHistory struct {
	changes map[mail.Login][]planChange // the latest first
}

// planChange is what an account had until then; empty: it was not there.
type planChange struct {
	at   mail.Time
	plan Plan
}

// PlansSince reads the changes from a moment on. In memory stay only accounts whose plan is another
// since then, or that have left. A damaged record is passed over, and the error says so.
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

// PlansOf is PlansSince for one account. What does not name it is not decoded: a customer's page asks for this.
func (r Reader) PlansOf(login mail.Login, from mail.Time) (PlanHistory, error) {
	p := PlanHistory{map[mail.Login][]planChange{}}
	last, err := lastAuditSeq(r.R)
	if err != nil {
		return p, err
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

func (p *PlanHistory) addChange(login mail.Login, rec *AuditRecord) {
	before, after := parseAuditedPlan(rec.Before), parseAuditedPlan(rec.After)
	changes, known := p.changes[login]
	if before == after || before == "" && !known { // of an account that is there, Created tells as much
		return
	}
	p.changes[login] = append(changes, planChange{rec.At, before})
}

// parseAuditedPlan is the plan in the audit's text of an account; empty: there is none.
func parseAuditedPlan(text string) Plan {
	var a struct{ Plan Plan }
	if text == "" || json.Unmarshal([]byte(text), &a) != nil {
		return ""
	}
	return cmp.Or(a.Plan, PlanFree)
}

// PlanDuring is the plan that an account had at the end of a stretch of time, or when it left within that;
// empty: it was not there. now is the account as it is; nil: it has left.
func (p PlanHistory) PlanDuring(from, until mail.Time, login mail.Login, current *Account) (plan Plan) {
	if current != nil && current.Created < until {
		plan = cmp.Or(current.Plan, PlanFree)
	}
	for _, c := range p.changes[login] {
		if c.at < until && (plan != "" || c.at < from) {
			break
		}
		plan = c.plan
	}
	return plan
}

// Logins are the accounts in memory, in order: those that have left are among them.
func (p PlanHistory) Logins() []mail.Login {
	return slices.Sorted(maps.Keys(p.changes)) //deterministic: sorted
}

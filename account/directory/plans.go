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

// Plans knows which plans accounts had. An account has the one of today; what it was before, the audit
// tells. So a bill for December is the same in January, whatever has been changed since.
type Plans struct {
	of map[mail.Login][]planChange // the latest first
}

// planChange is what an account had until then; empty: it was not there.
type planChange struct {
	at   mail.Time
	plan Plan
}

// PlansSince reads the changes from a moment on. In memory stay only accounts whose plan is another
// since then, or that have left. A damaged record is passed over, and the error says so.
func (r Reader) PlansSince(from mail.Time) (Plans, error) {
	p := Plans{map[mail.Login][]planChange{}}
	var err error
	for rec := range r.AuditNewest(0, &err) {
		if rec.At < from {
			break
		}
		if login, ok := strings.CutPrefix(rec.Object, "account/"); ok && strings.HasPrefix(rec.Action, "account ") {
			p.read(mail.Login(login), &rec)
		}
	}
	return p, err
}

// PlansOf is PlansSince for one account. What does not name it is not decoded: a customer's page asks for this.
func (r Reader) PlansOf(login mail.Login, from mail.Time) (Plans, error) {
	p := Plans{map[mail.Login][]planChange{}}
	last, err := lastAudit(r.R)
	if err != nil {
		return p, err
	}
	object, broken := "account/"+string(login), error(nil)
	var all []AuditRecord
	for k, v := range r.R.Scan(auditKey(1), auditKey(last+1), &err) {
		if !bytes.Contains(v, []byte(object)) {
			continue
		}
		rec, rerr := auditRecord(k, v)
		switch {
		case rerr != nil:
			broken = rerr
		case rec.At >= from && rec.Object == object && strings.HasPrefix(rec.Action, "account "):
			all = append(all, *rec)
		}
	}
	for i := range slices.Backward(all) {
		p.read(login, &all[i])
	}
	return p, cmp.Or(err, broken)
}

func (p *Plans) read(login mail.Login, rec *AuditRecord) {
	before, after := planIn(rec.Before), planIn(rec.After)
	all, known := p.of[login]
	if before == after || before == "" && !known { // of an account that is there, Created tells as much
		return
	}
	p.of[login] = append(all, planChange{rec.At, before})
}

// planIn is the plan in the audit's text of an account; empty: there is none.
func planIn(text string) Plan {
	var a struct{ Plan Plan }
	if text == "" || json.Unmarshal([]byte(text), &a) != nil {
		return ""
	}
	return cmp.Or(a.Plan, PlanFree)
}

// In is the plan that an account had at the end of a stretch of time, or when it left within that;
// empty: it was not there. now is the account as it is; nil: it has left.
func (p Plans) In(from, until mail.Time, login mail.Login, now *Account) (plan Plan) {
	if now != nil && now.Created < until {
		plan = cmp.Or(now.Plan, PlanFree)
	}
	for _, c := range p.of[login] {
		if c.at < until && (plan != "" || c.at < from) {
			break
		}
		plan = c.plan
	}
	return plan
}

// Logins are the accounts in memory, in order: those that have left are among them.
func (p Plans) Logins() []mail.Login {
	return slices.Sorted(maps.Keys(p.of)) //deterministic: sorted
}

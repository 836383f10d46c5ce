package directory

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

// A bill uses the plan that the account had at the end of the month or at its removal, regardless of later changes.
func TestPlanHistory(t *testing.T) {
	fx := newFixture(t)
	day := func(text string) mail.Time {
		at, err := time.Parse("2006-01-02", text)
		if err != nil {
			t.Fatal(err)
		}
		return mail.At(at)
	}
	plan := func(p Plan) func(*Account) { return func(a *Account) { a.Plan = p } }
	for _, step := range []struct {
		on string
		do func()
	}{
		{"2026-08-20", func() {
			fx.mustPutAccount("always", plan(PlanPaid))
			fx.mustPutAccount("up")
			fx.mustPutAccount("down", plan(PlanPaid))
		}},
		{"2026-10-05", func() { fx.mustPutAccount("returns", plan(PlanPaid)) }},
		{"2026-10-15", func() { fx.mustPutAccount("up", plan(PlanPaid)); fx.mustPutAccount("leaves", plan(PlanPaid)) }},
		{"2026-10-20", func() { fx.removeAccount("returns") }},
		{"2026-10-25", func() { fx.mustPutAccount("always", plan(PlanPaid), withAliases("info")) }}, // not a plan change
		{"2026-11-01", func() { fx.mustPutAccount("down", plan(PlanFree)) }},
		{"2026-11-30", func() { fx.removeAccount("leaves") }},
		{"2026-12-02", func() { fx.mustPutAccount("new", plan(PlanPaid)); fx.mustPutAccount("returns") }},
		{"2026-12-03", func() { fx.mustPutAccount("new", plan(PlanFree)) }},
	} {
		fx.now = day(step.on)
		step.do()
	}
	for login, want := range map[mail.Login]string{ // from September to December
		"always":  "paid paid paid paid",
		"up":      "free paid paid paid",
		"down":    "paid paid free free",
		"leaves":  "- paid paid -",
		"returns": "- paid - free",
		"new":     "- - - free",
		"nobody":  "- - - -",
	} {
		var got []string
		for _, from := range []string{"2026-09-01", "2026-10-01", "2026-11-01", "2026-12-01"} {
			plans, err := fx.reader().PlansSince(day(from))
			if err != nil {
				t.Fatal(err)
			}
			a, err := fx.reader().Account(login)
			if err != nil {
				t.Fatal(err)
			}
			until := mail.At(day(from).Std().AddDate(0, 1, 0))
			p := plans.PlanDuring(day(from), until, login, a)
			if single, err := fx.reader().PlansOf(login, day(from)); err != nil || single.PlanDuring(day(from), until, login, a) != p {
				t.Errorf("asked about alone, %s had the plan %q in %s, and %q among all; %v", login, single.PlanDuring(day(from), until, login, a), from, p, err)
			}
			if p == "" {
				p = "-"
			}
			got = append(got, string(p))
		}
		if text := strings.Join(got, " "); text != want {
			t.Errorf("%s had the plans %s; expected %s", login, text, want)
		}
	}
	plans, err := fx.reader().PlansSince(day("2026-09-01"))
	if got := plans.Logins(); err != nil || len(got) != 5 {
		t.Errorf("in memory are %s, %v; expected down, leaves, new, returns and up", got, err)
	}
}

func TestMovedAccountIsNotBilledForAFormerAccountsPlan(t *testing.T) {
	plans := PlanHistory{changes: map[mail.Login][]planChange{"jansen": {{at: 300, plan: PlanPaid}}}} // removed at 300
	if got := plans.PlanDuring(100, 200, "jansen", &Account{Plan: PlanFree, Created: 50, MovedIn: 400}); got != PlanFree {
		t.Errorf("the plan is %q", got)
	}
}

package api

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/accounts"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestAnAgeThatReturnsWaitingMailIsOnlySetByWhoAgrees(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	if _, err := w.admin.PutDomain(w.ctx(), wire.Domain{Name: "a.example", Login: "jansen", DelayAfter: "4h"}); err != nil {
		t.Fatal(err)
	}
	for _, to := range []string{"x@a.example", "y@a.example", "z@b.example"} {
		w.mail("account/jansen", "s@world.example", to, 100, 72*time.Hour)
	}
	has := func(want string) {
		t.Helper()
		if d, err := w.admin.Domain(w.ctx(), "a.example"); err != nil || d.DelayAfter+" "+d.MaxAge != want {
			t.Fatalf("%+v, %v; its ages must be %q", d, err, want)
		}
	}
	set := func(age string, returns int64) (wire.DomainAges, error) {
		return w.admin.SetAges(w.ctx(), "a.example", wire.AgesPatch{MaxAge: &age, Returns: returns})
	}
	for _, wrong := range []string{"5", "2h", "400d", "soon"} {
		if _, err := set(wrong, 9); mail.KindOf(err) != mail.Invalid {
			t.Errorf("%s: %v", wrong, err)
		}
	}
	if _, err := set("2d", 1); mail.KindOf(err) != mail.Conflict {
		t.Errorf("two messages go back, and one was agreed to: %v", err)
	}
	file := func(cells string) wire.Progress {
		p, err := w.admin.UpdateDomains(w.ctx(), strings.NewReader("domain,delay_after,max_age\na.example,"+cells+"\n"), "csv", "f", false, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	if p := file("4h,2d"); p.Failed != 1 {
		t.Errorf("an import returns mail: %+v", p)
	}
	has("4h ")
	file(",1w")
	has(" 7d")
	if got, err := set("2d", 2); err != nil || got.Returns != 2 {
		t.Errorf("%+v, %v", got, err)
	}
	var export strings.Builder
	if err := w.admin.ExportAccounts(w.ctx(), &export, "jsonl"); err != nil {
		t.Fatal(err)
	}
	set("none", 0)
	has(" ")
	w.admin.UpdateAccounts(w.ctx(), strings.NewReader(strings.Replace(export.String(), `"max_age":"2d"`, `"max_age":"5d"`, 1)), "jsonl", "f", false, nil)
	has(" 5d")
}

func TestAnExportInJSONIsTheWayBackFromAges(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	var export strings.Builder
	if err := w.admin.ExportAccounts(w.ctx(), &export, "jsonl"); err != nil {
		t.Fatal(err)
	}
	before, _ := w.admin.Domain(w.ctx(), "jansen.example")
	row, _ := json.Marshal(before)
	after := func(file, want string) {
		t.Helper()
		if _, err := w.admin.SetAges(w.ctx(), "jansen.example", wire.AgesPatch{MaxAge: new("5d")}); err != nil {
			t.Fatal(err)
		}
		update := w.admin.UpdateDomains
		if strings.Contains(file, `"domains"`) {
			update = w.admin.UpdateAccounts
		}
		p, err := update(w.ctx(), strings.NewReader(file), "jsonl", "f", false, nil)
		if d, _ := w.admin.Domain(w.ctx(), "jansen.example"); err != nil || p.Failed != 0 || d.MaxAge != want {
			t.Errorf("max_age is %q after %s: %+v, %v", d.MaxAge, file, p, err)
		}
	}
	after(export.String(), "")
	after(string(row), "")
	after(`{"domain":"jansen.example","account":"jansen"}`, "5d")
}

func TestMailThatReachesTheAgeAfterItWasCountedIsNoConflict(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	for _, age := range []time.Duration{72 * time.Hour, 48*time.Hour - 10*time.Minute} {
		w.mail("account/jansen", "s@world.example", "x@jansen.example", 100, age)
	}
	would, err := w.admin.SetAges(w.ctx(), "jansen.example", wire.AgesPatch{MaxAge: new("2d"), DryRun: true})
	if err != nil || would.Returns != 1 {
		t.Fatalf("%+v, %v", would, err)
	}
	agreed := wire.AgesPatch{MaxAge: new("2d"), Returns: 1, Counted: would.Counted}
	w.ahead = 2 * time.Hour
	if _, err := w.admin.SetAges(w.ctx(), "jansen.example", agreed); mail.KindOf(err) != mail.Conflict {
		t.Errorf("a count of two hours ago holds: %v", err)
	}
	w.ahead = 20 * time.Minute
	if _, err := w.admin.SetAges(w.ctx(), "jansen.example", agreed); err != nil {
		t.Error(err)
	}
}

func TestTwoWhoSetAnAgeEachAtOnceBothHaveTheirWay(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	d, _ := w.Directory().Domain("jansen.example")
	one, _ := accounts.PlanAges(w, d, directory.RawLifetimes{DelayAfter: new("4h")}, w.Now())
	other, _ := accounts.PlanAges(w, d, directory.RawLifetimes{MaxAge: new("5d")}, w.Now())
	for _, c := range []accounts.AgesChange{one, other} {
		if err := c.Write(context.Background(), w); err != nil {
			t.Fatal(err)
		}
	}
	if got := accounts.DomainAges(w, d); got != (spool.Lifetimes{DelayAfter: 4 * time.Hour, MaxAge: 5 * 24 * time.Hour}) {
		t.Errorf("%+v", got)
	}
}

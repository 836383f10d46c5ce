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

func TestALifetimeThatBouncesQueuedMailNeedsConfirmation(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	if _, err := fx.admin.PutDomain(fx.ctx(), wire.Domain{Name: "a.example", Login: "jansen", DelayAfter: "4h"}); err != nil {
		t.Fatal(err)
	}
	for _, to := range []string{"x@a.example", "y@a.example", "z@b.example"} {
		fx.enqueue("account/jansen", "s@world.example", to, 100, 72*time.Hour)
	}
	wantLifetimes := func(want string) {
		t.Helper()
		if d, err := fx.admin.Domain(fx.ctx(), "a.example"); err != nil || d.DelayAfter+" "+d.MaxAge != want {
			t.Fatalf("%+v, %v; want delay warning and queue lifetime %q", d, err, want)
		}
	}
	set := func(age string, bounces int64) (wire.DomainLifetimes, error) {
		return fx.admin.SetLifetimes(fx.ctx(), "a.example", wire.LifetimesPatch{MaxAge: &age, Returns: bounces})
	}
	for _, wrong := range []string{"5", "2h", "400d", "soon"} {
		if _, err := set(wrong, 9); mail.KindOf(err) != mail.Invalid {
			t.Errorf("%s: %v", wrong, err)
		}
	}
	if _, err := set("2d", 1); mail.KindOf(err) != mail.Conflict {
		t.Errorf("two messages would bounce, but only one was confirmed: got %v, want a conflict", err)
	}
	file := func(cells string) wire.Progress {
		p, err := fx.admin.UpdateDomains(fx.ctx(), strings.NewReader("domain,delay_after,max_age\na.example,"+cells+"\n"), "csv", "f", false, nil)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	if p := file("4h,2d"); p.Failed != 1 {
		t.Errorf("an import returns mail: %+v", p)
	}
	wantLifetimes("4h ")
	file(",1w")
	wantLifetimes(" 7d")
	if got, err := set("2d", 2); err != nil || got.Returns != 2 {
		t.Errorf("%+v, %v", got, err)
	}
	var export strings.Builder
	if err := fx.admin.ExportAccounts(fx.ctx(), &export, "jsonl"); err != nil {
		t.Fatal(err)
	}
	set("none", 0)
	wantLifetimes(" ")
	fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader(strings.Replace(export.String(), `"max_age":"2d"`, `"max_age":"5d"`, 1)), "jsonl", "f", false, nil)
	wantLifetimes(" 5d")
}

func TestAJSONExportRestoresLifetimes(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	var export strings.Builder
	if err := fx.admin.ExportAccounts(fx.ctx(), &export, "jsonl"); err != nil {
		t.Fatal(err)
	}
	before, _ := fx.admin.Domain(fx.ctx(), "jansen.example")
	row, _ := json.Marshal(before)
	after := func(file, want string) {
		t.Helper()
		if _, err := fx.admin.SetLifetimes(fx.ctx(), "jansen.example", wire.LifetimesPatch{MaxAge: new("5d")}); err != nil {
			t.Fatal(err)
		}
		update := fx.admin.UpdateDomains
		if strings.Contains(file, `"domains"`) {
			update = fx.admin.UpdateAccounts
		}
		p, err := update(fx.ctx(), strings.NewReader(file), "jsonl", "f", false, nil)
		if d, _ := fx.admin.Domain(fx.ctx(), "jansen.example"); err != nil || p.Failed != 0 || d.MaxAge != want {
			t.Errorf("max_age is %q after %s: %+v, %v", d.MaxAge, file, p, err)
		}
	}
	after(export.String(), "")
	after(string(row), "")
	after(`{"domain":"jansen.example","account":"jansen"}`, "5d")
}

func TestMailThatReachesTheAgeAfterItWasCountedIsNoConflict(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	for _, age := range []time.Duration{72 * time.Hour, 48*time.Hour - 10*time.Minute} {
		fx.enqueue("account/jansen", "s@world.example", "x@jansen.example", 100, age)
	}
	preview, err := fx.admin.SetLifetimes(fx.ctx(), "jansen.example", wire.LifetimesPatch{MaxAge: new("2d"), DryRun: true})
	if err != nil || preview.Returns != 1 {
		t.Fatalf("%+v, %v", preview, err)
	}
	agreed := wire.LifetimesPatch{MaxAge: new("2d"), Returns: 1, Counted: preview.Counted}
	fx.clockOffset = 2 * time.Hour
	if _, err := fx.admin.SetLifetimes(fx.ctx(), "jansen.example", agreed); mail.KindOf(err) != mail.Conflict {
		t.Errorf("a count of two hours ago holds: %v", err)
	}
	fx.clockOffset = 20 * time.Minute
	if _, err := fx.admin.SetLifetimes(fx.ctx(), "jansen.example", agreed); err != nil {
		t.Error(err)
	}
}

func TestConcurrentLifetimeChangesBothApply(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	d, _ := fx.Directory().Domain("jansen.example")
	one, _ := accounts.PlanLifetimes(fx, d, directory.RawLifetimes{DelayAfter: new("4h")}, fx.Now())
	other, _ := accounts.PlanLifetimes(fx, d, directory.RawLifetimes{MaxAge: new("5d")}, fx.Now())
	for _, c := range []accounts.LifetimesChange{one, other} {
		if err := c.Write(context.Background(), fx); err != nil {
			t.Fatal(err)
		}
	}
	if got := accounts.DomainLifetimes(fx, d); got != (spool.Lifetimes{DelayAfter: 4 * time.Hour, MaxAge: 5 * 24 * time.Hour}) {
		t.Errorf("%+v", got)
	}
}

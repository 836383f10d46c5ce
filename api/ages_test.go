package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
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

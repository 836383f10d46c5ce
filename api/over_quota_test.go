package api

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func TestAChangeThatFillsAnAccountSaysSo(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 2000, time.Minute)
	set := func(patch wire.AccountPatch) wire.Put {
		t.Helper()
		put, err := fx.admin.SetAccount(fx.ctx(), "jansen", patch)
		noError(t, err)
		return put
	}
	set(wire.AccountPatch{Filtered: new(true)})
	fx.limits.Quota = 1000
	if put := set(wire.AccountPatch{Filtered: new(false), UnlessOverQuota: true}); !put.OverQuota.PreventedSave() {
		t.Errorf("unless_over_quota: %+v", put)
	}
	var warnings []string
	_, err := fx.admin.UpdateAccounts(fx.ctx(), strings.NewReader("login,filtered,when_full\njansen,no,Defer\n"), "csv", "a.csv", true,
		func(p wire.Progress) { warnings = append(warnings, p.Errors...) })
	noError(t, err)
	if len(warnings) != 1 || !strings.Contains(warnings[0], "a.csv:2: account jansen is over its new quota") || !strings.Contains(warnings[0], "deferred") {
		t.Errorf("dry run: %q", warnings)
	}
	put := set(wire.AccountPatch{Filtered: new(false)})
	if over := put.OverQuota; over == nil || over.NotSaved || over.QuotaBytes != 1000 || !strings.Contains(put.Warning, "new mail is rejected") {
		t.Errorf("without the filter: %+v", put)
	}
	if put := set(wire.AccountPatch{Locale: new("nl"), UnlessOverQuota: true}); put.OverQuota != nil {
		t.Errorf("an unrelated change: %+v", put.OverQuota)
	}
}

func TestWhenFullCoversMailboxesAndSurvivesOldClients(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.putMailboxes([]string{"anna"})
	_, err := fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{WhenFull: new("later")})
	wantKind(t, err, mail.Invalid, "use reject, defer or default")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{WhenFull: new("defer")}))
	_, err = fx.admin.SetAccount(fx.ctx(), "anna", wire.AccountPatch{WhenFull: new("reject")})
	wantKind(t, err, mail.Invalid, "bsmtpd account set jansen --when-full reject")
	fx.must(fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen"}))
	wantDefers := func(want bool) {
		t.Helper()
		for _, login := range []mail.Login{"jansen", "anna"} {
			info, err := fx.admin.Account(fx.ctx(), login)
			noError(t, err)
			if info.DefersWhenFull != want {
				t.Errorf("%s defers: %t", login, info.DefersWhenFull)
			}
		}
	}
	wantDefers(true)
	fx.must(fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen", WhenFull: "default"}))
	wantDefers(false)
	fx.limits.DeferWhenFull = true
	wantDefers(true)
}

func TestExplainSaysThatAFullAccountDefers(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.enqueue("account/jansen", "anna@example.net", "info@jansen.example", 2000, time.Minute)
	fx.limits.DeferWhenFull = true
	for _, fx.limits.Quota = range []int64{1000, 2200} {
		if c := fx.explainCheck(t, "quota"); !strings.Contains(c.Advice, "deferred") || !strings.Contains(c.Says, "delayed") || c.Do == "" {
			t.Errorf("%+v", c)
		}
	}
}

func TestAdviceStatesTheSizeThatFits(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	fx.setDeps(func(d *Deps) { d.MaxMessageSize = func() int64 { return 50_000_000 } })
	for quota, want := range map[int64]string{20 << 20: " 20 MB.", 20e6: " 19 MB.", 50e6: " 49 MB.", 1 << 30: " 50 MB.", 100e3: " 95 kB."} {
		fx.limits.Quota = quota
		for _, locale := range []string{"en", "nl"} {
			guide, err := fx.admin.SetupGuide(fx.ctx(), "jansen", locale, false)
			noError(t, err)
			if text := guide.Sections[1].Text; !strings.Contains(text[0], want) || (len(text) == 1) != (quota == 1<<30) {
				t.Errorf("quota %d: %q", quota, text)
			}
		}
	}
}

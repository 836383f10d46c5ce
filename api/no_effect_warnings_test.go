package api

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// wantWarnings fails the test unless there is one warning for each of want, which it contains.
func wantWarnings(t *testing.T, name string, got []string, want ...string) {
	t.Helper()
	ok := len(got) == len(want)
	for i := 0; ok && i < len(want); i++ {
		ok = strings.Contains(got[i], want[i])
	}
	if !ok {
		t.Errorf("%s: warnings %q, want %q", name, got, want)
	}
}

func TestSuspensionNamesTheMailThatItDoesNotStop(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.must(fx.admin.AddAccount(fx.ctx(), wire.Account{Login: "piet"}))
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "piet.example", Login: "piet", Kind: "catch-all"}))
	fx.enqueue("out/remote.example", "a@jansen.example", "b@remote.example", 100, time.Minute)
	for scope, want := range map[string][]string{
		"out/JANSEN.example.":     {"bsmtpd delivery suspend account/jansen", "rule add suspend --domain jansen.example --for never"},
		"out/mail.jansen.example": {"bsmtpd delivery suspend account/jansen"},
		"out/192.0.2.10":          {"bsmtpd delivery suspend account/jansen"},
		"out/piet.example":        {"rule add hold --domain piet.example"},
		"account/piet":            {"rule add hold --account piet --received"},
		"out/mx.remote.example":   {"none is queued"},
		"out/remote.example":      nil,
		"account/Jansen":          nil,
		"all":                     nil,
	} {
		var got []string
		noError(t, fx.admin.CollectWarnings(&got).Suspend(fx.ctx(), wire.Suspension{Scope: scope}))
		wantWarnings(t, scope, got, want...)
		noError(t, fx.admin.Resume(fx.ctx(), scope))
	}
}

func TestReleaseNamesWhatStillStopsTheMail(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueue("account/jansen", "a@remote.example", "b@jansen.example", 100, time.Minute)
	const resumeAll, releaseQueue = "bsmtpd delivery resume all", "bsmtpd queue release account/jansen"
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "all"}))
	var got []string
	collecting := fx.admin.CollectWarnings(&got)
	noError(t, collecting.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{}))
	noError(t, collecting.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{Until: time.Now().Add(time.Hour)}))
	wantWarnings(t, "shorter hold", got, "had no end time")

	release := wire.Action{Action: "release", IDs: []string{id}}
	p, err := fx.admin.Act(fx.ctx(), release, nil)
	noError(t, err)
	wantWarnings(t, "release by ID", p.Warnings, resumeAll, releaseQueue)
	p, err = fx.customerClient("jansen").Act(fx.ctx(), release, nil)
	noError(t, err)
	wantWarnings(t, "release by the customer", p.Warnings, "contact your provider", releaseQueue)
	wantKind(t, fx.admin.Resume(fx.ctx(), "account/jansen"), mail.NotFound, resumeAll)
	wantKind(t, fx.admin.Resume(fx.ctx(), "out/jansen.example"), mail.NotFound, releaseQueue)

	got = nil
	noError(t, collecting.Resume(fx.ctx(), "all"))
	wantWarnings(t, "resume", got, releaseQueue)
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{id}}, nil))
	got = nil
	noError(t, collecting.ReleaseQueue(fx.ctx(), "account/jansen"))
	wantWarnings(t, "release of the queue", got, "bsmtpd queue release --queue account/jansen")
	fx.must(fx.admin.Act(fx.ctx(), release, nil))
	got = nil
	if wasHeld, err := collecting.ReleaseQueueIfHeld(fx.ctx(), "account/jansen"); wasHeld || err != nil {
		t.Errorf("second release: %v, %v", wasHeld, err)
	}
	wantWarnings(t, "second release", got)
}

func listWarnings(result wire.ListResult) (warnings []string) {
	for _, w := range result.Warnings {
		warnings = append(warnings, string(w.Code)+": "+w.Text)
	}
	return warnings
}

func TestListEntryNamesWhatLimitsItsEffect(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{Filtered: new(true)}))
	allow := func(whom string, login mail.Login) wire.ListEntry {
		return wire.ListEntry{Whom: whom, List: wire.ListAllow, Account: login}
	}
	for _, step := range []struct {
		entry wire.ListEntry
		want  []string
	}{
		{allow("form@jansen.example", "jansen"), []string{"own-domain"}},
		{allow("form@jansen.example", ""), []string{"allow add IP-ADDRESS --account jansen"}},
		{allow("piet.example", "jansen"), []string{"needs-authentication"}},
		{allow("192.0.2.1", "jansen"), nil},
		{allow("192.0.2.1", "jansen"), []string{"unchanged"}},
		{wire.ListEntry{Whom: "192.0.2.0/24", Account: "jansen"}, []string{"exception: some of this mail is still allowed"}},
		{wire.ListEntry{Whom: "spam.example"}, nil},
		{allow("a@spam.example", "jansen"), []string{"needs-authentication"}},
		{wire.ListEntry{Whom: "spam.example", Final: true}, nil},
		{allow("b@spam.example", "jansen"), []string{"overridden: the entry has no effect"}},
		{wire.ListEntry{Whom: "shop.example", Domain: "jansen.example"}, nil},
		{allow("a@shop.example", "jansen"), []string{"block remove shop.example --domain jansen.example", "needs-authentication"}},
		{wire.ListEntry{Whom: "shop.example", Account: "piet"}, []string{"envelope-only"}},
		{allow("news.example", "piet"), []string{"filter-off"}},
		{wire.ListEntry{Whom: "a@piet.example"}, []string{"rule add hold --sent --sender a@piet.example"}},
	} {
		result, err := fx.admin.PutEntry(fx.ctx(), wire.ListPut{ListEntry: step.entry, Sure: true})
		noError(t, err)
		wantWarnings(t, step.entry.Whom, listWarnings(result), step.want...)
	}

	entry := client.ListFilter{Whom: "192.0.2.1", Account: "jansen"}
	result, err := fx.admin.RemoveEntry(fx.ctx(), entry, "")
	noError(t, err)
	wantWarnings(t, "removal", listWarnings(result), "still-blocked")
	_, err = fx.admin.RemoveEntry(fx.ctx(), entry, "")
	wantKind(t, err, mail.NotFound, "bsmtpd block remove 192.0.2.0/24 --account jansen")

	result, err = fx.customerClient("jansen").PutEntry(fx.ctx(), wire.ListPut{ListEntry: allow("c@spam.example", "")})
	noError(t, err)
	wantWarnings(t, "the provider's entry is hidden", listWarnings(result), "overridden by the blocklist of your provider; contact")
}

func TestRefusedRemovalListsEveryObstacle(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enqueue("account/jansen", "a@remote.example", "b@jansen.example", 100, time.Minute)
	fx.enqueue("mailbox/jansen", "a@remote.example", "jansen@provider.example", 100, time.Minute)
	fx.quarantineSpam("jansen", "spam", "b@jansen.example")
	removal, err := fx.admin.AccountRemoval(fx.ctx(), "jansen")
	noError(t, err)
	var commands []string
	for _, o := range removal.Obstacles {
		commands = append(commands, o.Command)
	}
	wantWarnings(t, "commands", commands, "domain remove jansen.example", "queue bounce --queue account/jansen",
		"quarantine remove --account jansen", "queue remove --queue mailbox/jansen")
	wantKind(t, fx.admin.RemoveAccount(fx.ctx(), "jansen"), mail.Conflict, removal.Refusal())
}

func TestOnlyOurNoticesAreRemovedWithAnAccount(t *testing.T) {
	const notice = "Message-ID: <inbox.0035QG0VVT000@mx.example>\r\nAuto-Submitted: auto-generated\r\n\r\n"
	fx := newFixture(t)
	for login, c := range map[mail.Login]struct {
		texts []string
		left  int64
	}{
		"jansen": {[]string{notice, notice}, 0},
		"bakker": {[]string{notice, "Subject: a draft\r\n\r\n"}, 2},
	} {
		fx.must(fx.admin.AddAccount(fx.ctx(), wire.Account{Login: login}))
		for _, text := range c.texts {
			fx.enqueueMessage("mailbox/"+string(login), "", "x@provider.example", text)
		}
		noError(t, fx.admin.RemoveAccount(fx.ctx(), login)) // unlike the real command, the fixture's ignores remaining mail
		if q, _, err := fx.Spool().Queue(spool.MailboxQueue(login)); err != nil || int64(q.Messages) != c.left {
			t.Errorf("%s has %d messages left, want %d: %v", login, q.Messages, c.left, err)
		}
	}
}

func TestAccountChangeNamesWhatHasNoEffect(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.must(fx.admin.SetAccount(fx.ctx(), "jansen", wire.AccountPatch{AddAliases: []string{"jan"}}))
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "routed.example", Login: "jansen", Route: "192.0.2.11"}))
	for _, step := range []struct {
		patch wire.AccountPatch
		want  string
	}{
		{wire.AccountPatch{RemoveAddresses: []string{"192.0.2.1"}}, "192.0.2.1 was not an IP address of account jansen"},
		{wire.AccountPatch{RemoveAliases: []string{"jam"}}, "jam was not an alias of account jansen"},
		{wire.AccountPatch{RemoveAliases: []string{"Jan"}}, ""},
		{wire.AccountPatch{FallbackRoute: new("192.0.2.12")}, "does not apply to routed.example"},
		{wire.AccountPatch{FallbackRoute: new(""), RemoveAddresses: []string{"192.0.2.10"}}, ""},
	} {
		put, err := fx.admin.SetAccount(fx.ctx(), "jansen", step.patch)
		noError(t, err)
		if !strings.Contains(put.Warning, step.want) || (put.Warning == "") != (step.want == "") {
			t.Errorf("%+v: warning %q, want %q", step.patch, put.Warning, step.want)
		}
	}
}

func TestDomainMoveSaysWhereForwardedMailNowGoes(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "shop.example", Login: "jansen"}))
	noError(t, fx.admin.PutForward(fx.ctx(), "sales@jansen.example", wire.PutForward{To: []mail.Address{"info@shop.example"}}))
	put, err := fx.admin.SetDomain(fx.ctx(), "shop.example", wire.DomainPatch{Login: new(mail.Login("piet"))})
	noError(t, err)
	wantWarnings(t, "move", []string{put.Warning}, "includes info@shop.example, so the domain's new account now gets that mail")
}

package portal_test

import (
	"html"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

var (
	notePattern        = regexp.MustCompile(`(?s)class="note (\w*)" role="(?:status|alert)">(.*?)</(?:p|div)>`)
	hiddenFieldPattern = regexp.MustCompile(`<input type="hidden" name="([^"]+)" value="([^"]*)">`)
)

// wantNote checks the kind and the text of the page's first note. Unlike wantPage, it lets the test continue.
func (b *browser) wantNote(kind string, texts ...string) {
	b.t.Helper()
	match := notePattern.FindStringSubmatch(b.body)
	if match == nil {
		b.t.Errorf("%s (%d) has no note, want %q", b.url, b.code, texts)
		return
	}
	note := html.UnescapeString(tagPattern.ReplaceAllString(match[2], ""))
	for _, text := range texts {
		if match[1] != kind || !strings.Contains(note, text) {
			b.t.Errorf("%s has the note %s %q, want %s %q", b.url, match[1], note, kind, text)
		}
	}
}

// wantText is like wantPage for any path, and lets the test continue.
func (b *browser) wantText(text string) *browser {
	b.t.Helper()
	if page := spacePattern.ReplaceAllString(tagPattern.ReplaceAllString(b.body, ""), " "); !strings.Contains(page, text) {
		b.t.Errorf("%s does not say %q: %s", b.url, text, page)
	}
	return b
}

// confirmAction submits the confirmation page of an action on messages.
func (b *browser) confirmAction() *browser {
	b.t.Helper()
	form := url.Values{"reason": {"test"}}
	for _, field := range hiddenFieldPattern.FindAllStringSubmatch(b.body, -1) {
		form.Add(field[1], html.UnescapeString(field[2]))
	}
	return b.do("POST", "/confirm", form)
}

// acceptMail sends a message to the MX listener and returns its queue ID.
func (fx *nodeFixture) acceptMail(to, text string) string {
	fx.t.Helper()
	_, reply := fx.sendMail(to, "From: anna@world.example\r\nSubject: Hello\r\n\r\n"+text)
	return reply[strings.LastIndexByte(reply, ' ')+1:]
}

func TestQueueConfirmationsAreMadeFromTheResult(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	const queue, release = "account/jansen", "/confirm?do=release&by=queue&pick=account/jansen"
	fx, ctx := startNode(t, nil), t.Context()
	owner := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	staff := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	owner.post("/my/try").wantNote("look", "No mail is waiting")
	fx.must(nil, fx.admin.HoldQueue(ctx, queue, wire.QueueHold{}))
	first, second := fx.acceptMail("info@jansen.example", "one"), fx.acceptMail("info@jansen.example", "two")
	wantUnchanged := func(action string, done, unchanged int64, warnings int) {
		t.Helper()
		p, err := fx.admin.Act(ctx, wire.Action{Action: action, Filter: &wire.Filter{Account: "jansen"}}, nil)
		if err != nil || p.Done != done || p.Unchanged != unchanged || len(p.Warnings) != warnings {
			t.Errorf("%s: %+v, %v", action, p, err)
		}
	}
	wantUnchanged("release", 0, 2, 1)
	wantUnchanged("retry", 0, 2, 1)
	staff.post("/retry", "pick", queue).wantNote("look", "Nothing was retried", "bsmtpd queue release "+queue)

	staff.get("/confirm?do=hold&id="+first).confirmAction().wantNote("ok", "1 message put on hold")
	staff.get("/confirm?do=hold&id=" + first).wantText("1 selected message is already on hold")
	if p, err := fx.admin.Act(ctx, wire.Action{Action: "hold", IDs: []string{first}}, nil); err != nil || p.Done != 1 {
		t.Errorf("a hold does not replace that of another actor: %+v, %v", p, err)
	}
	staff.get(release).wantText("Release 1 queue and 1 message?").confirmAction().wantNote("ok", "1 queue and 1 message released")
	if q, err := fx.admin.Queue(ctx, queue); err != nil || q.Hold != nil || q.HeldMessages != 0 {
		t.Errorf("still held: %+v, %v", q, err)
	}
	staff.get(release).wantText("Nothing to release").wantText("2 selected messages are not on hold")
	staff.post("/confirm", "do", "release", "id", second, "reason", "test").wantNote("look", "Nothing was released", "not on hold")
	staff.post("/queues/release", "pick", queue).wantNote("look", "was not on hold")
	staff.post("/customers/jansen/release").wantNote("look", "was not on hold")

	fx.must(nil, fx.admin.Suspend(ctx, wire.Suspension{Scope: "all"}))
	staff.post("/retry", "pick", queue).wantNote("look", "Nothing was retried", "bsmtpd delivery resume all")
	staff.post("/customers/jansen/try").wantNote("look", "Nothing was retried", "bsmtpd delivery resume all")
	owner.post("/my/try").wantNote("look", "not retried")
	owner.wantNoSource("/my/try")
	if trail := owner.get("/my/trail").body; strings.Count(trail, "Delivery retried") != 1 { // of the empty queue
		t.Errorf("the audit log has a retry that did not happen: %s", trail)
	}
	fx.must(nil, fx.admin.Resume(ctx, "all"))
	fx.must(fx.admin.Act(ctx, wire.Action{Action: "hold", IDs: []string{first}}, nil))
	staff.post("/retry", "id", first).wantNote("look", "Nothing was retried", "on hold")
	wantUnchanged("hold", 1, 1, 0)
	staff.post("/retry", "pick", queue).wantNote("look", "Nothing was retried", "still on hold")
}

func TestSettingConfirmationsAreMadeFromTheResult(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	const customer, domain = "/customers/jansen", "/customers/jansen/domains/jansen.example"
	fx, ctx := startNode(t, nil), t.Context()
	password := fx.addCustomer("jansen")
	fx.addUser("daan", "helpdesk")
	owner := fx.newBrowser().logIn("jansen", password)
	staff := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	fx.must(fx.admin.SetAccount(ctx, "jansen", wire.AccountPatch{Filtered: new(true), AddAddresses: []string{"127.0.0.9"}}))
	fx.must(fx.admin.SetDomainFilter(ctx, "jansen.example", wire.Filters{"spam": "quarantine"}))
	for _, address := range []string{"", "127.0.0.9"} {
		fx.must(fx.admin.Complain(ctx, "jansen", wire.PutPort25Complaint{Address: address, Text: "spam"}))
	}
	for _, step := range []struct {
		user       *browser
		path, form string
		kind, want string
	}{
		{staff, customer + "/port25/cases/2/close", "reason=clean", "look", "case 1 still blocks"},
		{staff, customer + "/port25/cases/1/close", "reason=clean", "ok", "blocks lifted"},
		{staff, customer + "/route", "route=127.0.0.1:9&do=anyway", "look", "failed its test"},
		{staff, domain + "/recipients", "do=remove&who=nobody@jansen.example", "look", "Nothing was removed"},
		{staff, customer + "/domains/new", "domain=shop.example", "ok", "Domain added"},
		{staff, domain + "/routing", "", "", "No changes"},
		{staff, customer + "/filter", "set-spam=reject", "look", "jansen.example"},
		{owner, "/my/filter", "spam=tag", "look", "jansen.example"},
		{owner, "/my/filter", "spam=quarantine", "ok", "They apply to new messages"},
		{staff, "/people/daan/factor", "reason=lost", "look", "Nothing was changed"},
		{staff, "/people/daan/passkeys", "reason=lost", "look", "Nothing was changed"},
		{staff, "/people/sessions", "back=/people&id=" + strings.Repeat("ab", 32), "look", "Nothing was changed"},
		{owner, "/me/sessions", "id=" + strings.Repeat("ab", 32), "look", "Nothing was changed"},
		{owner, "/me/passkey/remove", "id=" + strings.Repeat("ab", 32), "look", "Nothing was changed"},
		{owner, "/my/quarantine/back", "id=000000000S002", "look", "can no longer be restored"},
	} {
		form, _ := url.ParseQuery(step.form)
		step.user.do("POST", step.path, form).wantNote(step.kind, step.want)
	}

	for _, address := range []string{"anna@jansen.example", "bob@jansen.example"} {
		fx.must(fx.admin.CreateInboxLinks(ctx, "jansen", wire.InboxLinkRequest{Address: address}))
	}
	staff.get(customer + "/access").wantText("ends 2 emergency inbox links")
	owner.get("/me").wantText("ends 2 emergency inbox links")
	const next = "a-new-long-password"
	owner.post("/me/password", "old", password, "new", next, "again", next).wantNote("look", "Password changed", "2 emergency inbox links")
}

func TestRemovedQuarantinedMailReturnsToTheQuarantine(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx, ctx := startNode(t, map[string]string{"filter.defaults": "greylist=off,recipients=off,certain-spam=quarantine"}), t.Context()
	owner := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	staff := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	fx.must(fx.admin.SetAccount(ctx, "jansen", wire.AccountPatch{Filtered: new(true)}))
	id := fx.acceptMail("info@jansen.example", harness.GTUBE)
	for _, restore := range []func(){
		func() { staff.get("/confirm?do=requeue&id="+id).confirmAction().wantNote("ok", "1 message restored") },
		func() {
			staff.get("/confirm?do=requeue&by=message&state=trash&account=jansen&all_matches=1").confirmAction().wantNote("ok", "1 message restored")
		},
		func() { owner.post("/my/quarantine/back", "id", id).wantNote("ok", "restored to quarantine") },
	} {
		staff.post("/quarantine/act", "do", "remove", "id", id).wantNote("ok", "1 message removed")
		staff.get("/messages/" + id).wantText("Restore…")
		restore()
		if m, err := fx.admin.Message(ctx, id); err != nil || len(m.Rows) != 1 || m.Rows[0].QueueName != wire.StateQuarantine {
			t.Fatalf("after the restore: %+v, %v", m.Rows, err)
		}
	}
}

func TestGroupPageShowsThatARemovedUserGetsNoMail(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	const anna = "/my/mailboxes/anna_jansen.example"
	fx, ctx := startNode(t, nil), t.Context()
	owner := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	fx.must(fx.admin.AddUserMailbox(ctx, "jansen", wire.AddUserMailbox{Address: "anna@jansen.example"}))
	fx.must(fx.admin.AddUserMailbox(ctx, "jansen", wire.AddUserMailbox{Address: "bob@jansen.example"}))
	owner.post("/my/groups", "name", "staff", "domain", "jansen.example", "members", "anna\nbob").wantNote("ok", "saved")
	fx.must(nil, fx.admin.PutForward(ctx, "anna@jansen.example", wire.PutForward{To: []mail.Address{"bob@jansen.example"}, Keep: true}))
	owner.get(anna + "/remove").wantText("staff@jansen.example")
	owner.post(anna+"/remove").wantNote("look", "set by the provider")
	owner.get("/my/groups?group=staff@jansen.example").wantText("get no mail: anna@jansen.example")
}

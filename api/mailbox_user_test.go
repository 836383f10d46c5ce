package api

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/tier"
)

// putMailboxes stores user mailboxes of jansen in one command, which gives them the same creation time. Each list has
// the login, which is also the first local part, and then the aliases.
func (fx *fixture) putMailboxes(names ...[]string) {
	fx.t.Helper()
	var c directory.PutAccounts
	for _, locals := range names {
		a := directory.Account{Login: mail.Login(locals[0]), Owner: "jansen", Quota: 1 << 20, NoLoginAddress: true}
		for _, local := range locals {
			a.MailAddresses = append(a.MailAddresses, mail.Address(local+"@jansen.example"))
		}
		c.Items = append(c.Items, directory.PutAccount{Account: a, IfVersion: directory.AnyVersion})
	}
	results, err := fx.PutAccounts(fx.ctx(), c)
	fx.must(nil, err)
	for _, r := range results {
		fx.must(nil, r.Err())
	}
}

// fillMailbox gives a login a message in its inbox, and a quarantined one with a history entry, whose ID it returns.
// All contain the local part of the address.
func (fx *fixture) fillMailbox(login mail.Login, to mail.Address) string {
	fx.enqueueMessage("mailbox/"+string(login), "friend@else.example", string(to), "To: "+string(to)+"\r\nSubject: Hello\r\nContent-Type: text/plain; name=a.txt\r\nContent-Disposition: attachment\r\n\r\nHi\r\n")
	id := fx.quarantineSpam(string(login), "for "+to.Local(), to)
	parsed, err := mail.ParseID(id)
	fx.must(nil, err)
	fx.must(nil, fx.apply(func(txn *spool.Txn) error {
		w := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: parsed, CountVerdicts: true}
		return w.RecordArrival(parsed, &history.Attempt{Login: login, From: "flora@else.example", To: []mail.Address{to}, Verdict: history.Quarantine,
			Headers: history.NewHeaders("", "You have won", nil), Fingerprint: testFingerprint})
	}))
	return id
}

// mailboxParty is a login with its address and the objects that requests can name.
type mailboxParty struct {
	resourceOwner
	address string
}

func (p mailboxParty) fill(text string) string {
	return strings.NewReplacer("{from}", p.address, "{mailbox}", p.address, "{folder}", "1").Replace(text)
}

// The user of a mailbox, by session or token, tries every operation on their own objects and on those of a colleague,
// the owner, a stranger and a missing user. Only the listed operations are allowed, and only on their own objects.
func TestMailboxUserIsolation(t *testing.T) {
	tier.LongUnderRace(t)
	original, _, _ := newTwoAccountFixture(t)
	original.putMailboxes([]string{"ursula"}, []string{"okapi"})
	original.must(original.admin.SetPassword(original.ctx(), "ursula", "", wire.SetPassword{Password: longPassword}))
	var parties []mailboxParty
	for _, p := range [][3]string{{"ursula", "ursula", "jansen"}, {"okapi", "okapi", "jansen"}, {"jansen", "walrus", "jansen"}, {zebra, zebra, zebra}} {
		login, address := mail.Login(p[0]), mail.Address(p[1]+"@"+p[2]+".example")
		parties = append(parties, mailboxParty{resourceOwner{p[0], p[2] + ".example", original.fillMailbox(login, address)}, string(address)})
		to := []mail.Address{mail.Address(p[1] + "@else.example"), "me@else.example"}
		noError(t, original.PutForward(original.ctx(), relay.PutForward{Login: login, From: address, To: to, KeepCopy: true, MaxForwards: 10}))
	}
	missing := resourceOwner{"unknown", "jansen.example", mail.NewID(1<<40, 0).String()}
	parties = append(parties, mailboxParty{missing, "unknown@jansen.example"})
	callers := []role{{name: "session_user", principal: "account/ursula"}, {name: "her-admin"}, {name: "admin", account: "ursula", onBehalf: true}}
	prepare := func(fx *fixture) *fixture {
		fx.resetTo(t, original)
		noError(t, fx.setTokens("her-admin admin "+digest("her-admin")+" ursula", "admin admin "+digest("admin")))
		return fx
	}
	unchanged := prepare(newFixture(t))
	scratch, table := newFixture(t), readRoleTable(t)
	for _, op := range original.operations() {
		if op.concernsOnlyCaller() {
			continue
		}
		inputs, isAllowed := mailboxUserRequests[op.ID], table[op.ID]["mailbox"] == allowed
		if inputs == nil {
			inputs = accountRequests[op.ID]
		}
		if inputs == nil {
			inputs = []string{""}
		}
		for _, r := range callers {
			fx := unchanged
			if isAllowed {
				fx = prepare(scratch)
			}
			for _, input := range inputs {
				fx.checkMailboxUser(r, op, input, isAllowed, parties)
			}
		}
	}
}

// checkMailboxUser sends one request about each party. The first party is the caller.
func (fx *fixture) checkMailboxUser(r role, op operation, input string, allowed bool, parties []mailboxParty) {
	secrets := []string{"okapi", "walrus", zebra}
	others := func() map[string]string {
		out := map[string]string{}
		for key, value := range fx.recordsWith("") {
			if slices.ContainsFunc(secrets, func(s string) bool { return strings.Contains(key+value, s) }) || strings.Contains(key, "jansen\x00") {
				out[key] = value
			}
		}
		return out
	}
	var before map[string]string
	if allowed {
		before = others()
	}
	for i, p := range slices.Backward(parties) {
		request := op
		request.path = p.fill(op.path)
		code, text := fx.requestAs(r, request, p.fill(input), p.resourceOwner)
		desc := fmt.Sprintf("%s: %s about %s with %q: %d %s", r.name, op.ID, p.login, input, code, text)
		namesParty := strings.Contains(op.path, "{login}") || strings.Contains(op.path, "{from}") || strings.Contains(op.path, "{id}")
		switch {
		case !allowed && code != 403, allowed && i == 0 && code/100 != 2, allowed && i > 0 && namesParty && code != 404:
			fx.t.Error(desc)
		case code == 404 && problemCode(text) != "not-found":
			fx.t.Error("the code distinguishes another's object from a missing one: " + desc)
		case slices.ContainsFunc(secrets, func(s string) bool { return strings.Contains(text, s) }):
			fx.t.Error("another's data: " + desc)
		}
	}
	if allowed && !maps.Equal(before, others()) {
		fx.t.Errorf("%s: %s with %q has changed another's records", r.name, op.ID, input)
	}
}

// newSchoolFixture has jansen, with the user mailboxes ursula (alias head) and okapi, and the partner acme.
func newSchoolFixture(t *testing.T, contact mail.Address) *fixture {
	fx := newLinkFixture(t, contact)
	fx.putMailboxes([]string{"ursula", "head"}, []string{"okapi"})
	return fx
}

func (fx *fixture) sessionOf(p users.Principal) *client.Client {
	token := "session_" + string(p)
	fx.startSession(token, p)
	return fx.clientWithToken(token)
}

func TestMailboxUserCannotTrainTheAccountOrSendAsOthers(t *testing.T) {
	fx := newSchoolFixture(t, "")
	fx.enableWebmail()
	id, her := fx.fillMailbox("ursula", "ursula@jansen.example"), fx.sessionOf("account/ursula")
	if me, err := her.Me(fx.ctx()); err != nil || me.Role != "mailbox" || me.Address != "ursula@jansen.example" {
		t.Errorf("logged in as %+v, %v", me, err)
	}
	wantKind(t, errOf(her.ActOnQuarantine(fx.ctx(), wire.Action{Action: "remove", IDs: []string{id}, Learn: true}, nil)), mail.Denied, "only the account owner")
	release := wire.Action{Action: "release", IDs: []string{fx.quarantineSpam("ursula", "a prize", "ursula@jansen.example")}, Learn: true}
	if p, err := her.ActOnQuarantine(fx.ctx(), release, nil); err != nil || p.Done != 1 || len(fx.filter.samples) > 0 {
		t.Errorf("release: %+v, %v; the account was trained on %q", p, err, fx.filter.samples)
	}
	wantKind(t, errOf(her.SetPassword(fx.ctx(), "ursula", "", wire.SetPassword{ATRN: true})), mail.Invalid, "no queue")
	fx.must(nil, fx.admin.PutForward(fx.ctx(), "ursula+club@jansen.example", wire.PutForward{To: []mail.Address{"okapi@jansen.example"}}))
	for from, own := range map[string]bool{"Head@jansen.example": true, "ursula+x@jansen.example": true, "ursula+club@jansen.example": false, "okapi@jansen.example": false, "info@jansen.example": false} {
		if _, err := her.SendDraft(fx.ctx(), "ursula", wire.DraftMessage{From: from, To: "friend@else.example"}); (err == nil) != own {
			t.Errorf("sending as %s: %v", from, err)
		}
	}
	box, err := her.Mailbox(fx.ctx(), "ursula")
	if err != nil || slices.ContainsFunc(box.Folders, func(f wire.MailFolder) bool { return f.Use == wire.UseWaiting }) {
		t.Errorf("folders: %+v, %v", box.Folders, err)
	}
}

func TestWhatOthersSeeOfAMailbox(t *testing.T) {
	fx := newSchoolFixture(t, "")
	fx.setDeps(func(d *Deps) { d.KeepSubjects = func() bool { return true } })
	fx.enableWebmail()
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	id := fx.fillMailbox("ursula", "ursula@jansen.example")
	owner, partner := fx.sessionOf("account/jansen"), fx.sessionOf("person/acme")
	for name, c := range map[string]*client.Client{"staff": fx.admin, "owner": owner, "partner": partner.For("jansen")} {
		for _, f := range []wire.HistoryFilter{{Account: "jansen"}, {To: "ursula@jansen.example"}, {Domain: "jansen.example"}} {
			if rows := collect(t, c.History(fx.ctx(), f, client.Page{})); len(rows) != 1 || (rows[0].Subject != "") != (name == "staff") {
				t.Errorf("%s searches the history for %+v: %+v", name, f, rows)
			}
		}
		fx.must(c.MessageHistory(fx.ctx(), id))
		if rows := collect(t, c.QuarantinePreviewsNewestFirst(fx.ctx(), wire.Filter{Account: "jansen"}, client.Page{})); (len(rows) == 1) != (name == "staff") {
			t.Errorf("%s lists the quarantine: %+v", name, rows)
		}
	}
	if rows := collect(t, owner.History(fx.ctx(), wire.HistoryFilter{Subject: "won"}, client.Page{})); len(rows) > 0 {
		t.Errorf("the owner searches a user's subjects: %+v", rows)
	}
	wantKind(t, errOf(owner.Mailbox(fx.ctx(), "ursula")), mail.NotFound, "")
	wantKind(t, errOf(owner.For("ursula").Quarantined(fx.ctx(), id)), mail.NotFound, "")
	wantKind(t, errOf(partner.For("ursula").Quarantined(fx.ctx(), id)), mail.NotFound, "has no customer")
	for path, want := range map[string]string{
		"/find?q=head@jansen.example":   "in mailbox ursula@jansen.example",
		"/find?q=ursula":                "has the mailbox ursula@jansen.example",
		"/history/stats?account=jansen": `"quarantined":1`,
		"/accounts/jansen/explain?dns=false&locale=en&address=head@jansen.example": "has its own mailbox, which accepts mail",
	} {
		if _, text := fx.rawAdmin("GET", wire.Prefix+path, ""); !strings.Contains(text, want) {
			t.Errorf("%s lacks %q: %s", path, want, text)
		}
	}
}

func TestOperatorListsAndRemovesAUsersForward(t *testing.T) {
	fx := newSchoolFixture(t, "")
	noError(t, fx.sessionOf("account/ursula").PutForward(fx.ctx(), "head@jansen.example", wire.PutForward{To: []mail.Address{"me@else.example"}}))
	if all := collect(t, fx.admin.AllForwards(fx.ctx())); len(all) != 1 || all[0].From != "ursula@jansen.example" {
		t.Errorf("forwards: %+v", all)
	}
	noError(t, fx.admin.RemoveForward(fx.ctx(), "ursula@jansen.example"))
}

func TestLoginLinkNeverGoesToAnotherMailbox(t *testing.T) {
	for _, c := range []struct {
		login   mail.Login
		contact mail.Address
		sent    bool
	}{
		{"jansen", "head@jansen.example", false},
		{"jansen", "ursula@provider.example", false},
		{"ursula", "okapi@jansen.example", false},
		{"ursula", "it@jansen.example", false},
		{"ursula", "desk@acme.example", false},
		{"ursula", "head@jansen.example", true},
		{"ursula", "ursula@else.example", true},
	} {
		fx := newSchoolFixture(t, c.contact)
		if c.login == "ursula" {
			noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
			fx.must(fx.admin.SetUserMailbox(fx.ctx(), "jansen", "ursula@jansen.example", wire.UserMailboxPatch{Contact: &c.contact}))
		}
		if token := fx.requestLink(string(c.login)); (token != "") != c.sent {
			t.Errorf("%+v: the notice has the token %q", c, token)
		}
	}
	fx := newSchoolFixture(t, "it@jansen.example")
	token := fx.requestLink("jansen")
	fx.clockOffset += identity.LinkLifetime / 2
	fx.putMailboxes([]string{"okapi", "it"})
	wantKind(t, errOf(fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: token})), mail.Denied, "request a new one")
}

func TestReaderOfAMailboxAddressStaysWithThatMailbox(t *testing.T) {
	fx := newSchoolFixture(t, "")
	in, err := fx.clientWithToken("").LogIn(fx.ctx(), wire.LogIn{Link: fx.requestLink("head@jansen.example")})
	noError(t, err)
	reader := fx.clientWithToken(in.Token)
	if me, err := reader.Me(fx.ctx()); err != nil || me.Scope != string(endpoint.ScopeQuarantine) || me.Account != "ursula" {
		t.Errorf("logged in as %+v, %v", me, err)
	}
	fx.putMailboxes([]string{"ursula"}, []string{"okapi", "head"})
	if fx.isLoggedIn(reader) {
		t.Error("the session has followed the alias to a colleague")
	}
}

package api

import (
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// quarantineFrom quarantines one message for several logins. results are the server's authentication results; the
// message itself has forged ones.
func (fx *fixture) quarantineFrom(sender mail.Address, author, results string, category policy.Category, logins ...mail.Login) string {
	fx.t.Helper()
	text := "Authentication-Results: mx; dmarc=pass header.from=shop.example\r\nFrom: " + author + "\r\n\r\nHello\r\n"
	headers := policy.Summary{Verdict: policy.Quarantine, Node: "n1", At: fx.Now(), Category: category}.Header(policy.Key{Number: 1}, policy.MessageIdentity{})
	if results != "" {
		headers += "Authentication-Results: mx;\r\n\t" + results + "\r\n"
	}
	c := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: sender}, Size: int64(len(text))}}
	for _, login := range logins {
		c.Enqueue.Targets = append(c.Enqueue.Targets, spool.Target{Queue: spool.QuarantineQueue(login), To: []mail.Recipient{{Address: mail.Address(login + "@jansen.example")}}})
		c.Copies = append(c.Copies, spool.Copy{PrependHeaders: headers, Expires: fx.Now().Add(time.Hour), QuarantineLimit: 1 << 20})
	}
	out, err := applyWithResult(fx, func(txn *spool.Txn) (spool.EnqueueResult, error) { return txn.EnqueueFiltered(c, []byte(text)) })
	fx.must(nil, err)
	return out.ID.String()
}

func TestReleaseAllowsOnlySendersThatWouldGetThrough(t *testing.T) {
	fx := newSchoolFixture(t, "")
	fx.must(fx.admin.PutEntry(fx.ctx(), wire.ListPut{Whom: "blocked@shop.example", Account: "jansen"}))
	const signed = "dkim=pass header.d=shop.example"
	for _, c := range []struct {
		sender          mail.Address
		author, results string
		category        policy.Category
		want            string
	}{
		{"b-1@bulk.example", "Shop <A@shop.example>", signed, "", wire.SenderAllowed},
		{"b-2@b.shop.example", "b@shop.example", "dmarc=pass header.from=shop.example", "", wire.SenderAllowed},
		{"c@shop.example", "c@shop.example", "spf=pass smtp.mailfrom=shop.example", "", wire.SenderAllowed},
		{"b-3@bulk.example", "x@shop.example", "spf=pass smtp.mailfrom=bulk.example; dkim=fail header.d=shop.example", "", wire.SenderUnauthenticated},
		{"x@shop.example", "x@shop.example", "", "", wire.SenderUnauthenticated},
		{"", "x@shop.example", signed, "", wire.SenderNoAddress},
		{"x@shop.example", "*@shop.example", signed, "", wire.SenderNoAddress},
		{"x@shop.example", "x@shop.example, y@shop.example", signed, "", wire.SenderNoAddress},
		{"x@shop.example", "x@shop.example", signed, policy.CategoryFile, wire.SenderUnsafe},
		{"x@shop.example", "blocked@shop.example", signed, "", wire.SenderBlocked},
	} {
		a := wire.Action{Action: "release", AllowSender: true, IDs: []string{fx.quarantineFrom(c.sender, c.author, c.results, c.category, "ursula")}}
		if p, err := fx.admin.ActOnQuarantine(fx.ctx(), a, nil); err != nil || p.Done != 1 || len(p.Senders) != 1 || p.Senders[0].Result != c.want {
			t.Errorf("%+v: %+v, %v", c, p, err)
		}
	}
	a := wire.Action{Action: "release", AllowSender: true, IDs: []string{fx.quarantineFrom("x@shop.example", "x@shop.example", signed, "", "ursula")}}
	wantKind(t, errOf(fx.sessionOf("account/ursula").ActOnQuarantine(fx.ctx(), a, nil)), mail.Denied, "only the account owner")
	a.DryRun = true
	fx.must(fx.admin.ActOnQuarantine(fx.ctx(), a, nil))
	wantKind(t, errOf(fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release", AllowSender: true, All: true}, nil)), mail.Invalid, "individual messages")
	if got := strings.ReplaceAll(fx.listEntries(client.ListFilter{Account: "jansen"}), "@shop.examplejansen", ""); got != "allow a, allow b, block blocked, allow c" {
		t.Errorf("the owner's list has %s", got)
	}
}

func TestHelpdeskReleasesOnlySpamAndOnlyIfEnabled(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addUser("anna", "helpdesk")
	desk, ids := fx.logIn("anna", longPassword), []string{fx.quarantineSpam("jansen", "content: words: 'winner', 'dear (7.5)", "x@jansen.example")}
	for _, category := range []policy.Category{policy.CategoryVirus, policy.CategoryFile, policy.CategoryUnscanned, policy.CategoryRule} {
		fx.quarantine("jansen", policy.Summary{Verdict: policy.Quarantine, Node: "n1", Category: category}, "x@jansen.example")
	}
	fx.quarantine("jansen", policy.Summary{}, "x@jansen.example")
	fx.quarantineSpam("jansen", "DMARC check failed", "x@jansen.example")
	all := wire.Action{Action: "release", All: true}
	wantKind(t, errOf(desk.ActOnQuarantine(fx.ctx(), all, nil)), mail.Denied, "api.helpdesk_release")

	fx.configure(func(c *Config) { c.HelpdeskRelease = true })
	for _, a := range []wire.Action{
		{Action: "remove", IDs: ids}, {Action: "release", IDs: ids, Learn: true}, {Action: "release", IDs: ids, AllowSender: true, DryRun: true},
		{Action: "release", Filter: &wire.Filter{Subject: "won"}, DryRun: true},
	} {
		wantKind(t, errOf(desk.ActOnQuarantine(fx.ctx(), a, nil)), mail.Denied, "")
	}
	wantKind(t, errOf(desk.Act(fx.ctx(), all, nil)), mail.Denied, "scope")
	wantKind(t, errOf(desk.Quarantined(fx.ctx(), ids[0])), mail.Denied, "scope")
	for _, q := range collect(t, desk.QuarantinePreviewsNewestFirst(fx.ctx(), wire.Filter{}, client.Page{})) {
		if q.From+q.Subject+q.Words != "" || strings.Contains(q.Reason, "'") || (q.Barred == "") != (q.QueueID == ids[0]) {
			t.Errorf("the help desk sees %+v", q)
		}
	}
	if p, err := desk.ActOnQuarantine(fx.ctx(), all, nil); err != nil || p.Done != 1 || p.Barred != 6 {
		t.Errorf("%+v, %v", p, err)
	}
	wantKind(t, desk.Body(fx.ctx(), io.Discard, ids[0], false), mail.Denied, "scope")
}

func TestQuarantineListsEachCopyOnceNewestFirst(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	var want, got []string
	for _, logins := range [][]mail.Login{{"piet"}, {"jansen"}, {"jansen", "piet"}, {"piet"}} {
		id := fx.quarantineFrom("a@shop.example", "a@shop.example", "", "", logins...)
		for i, login := range logins {
			want = slices.Insert(want, i, wire.Quarantined{Account: login, QueueID: id}.Ref())
		}
	}
	for limit := 1; limit <= len(want); limit++ {
		page := client.Page{Limit: limit}
		got = nil
		for range len(want) + 1 {
			for _, q := range collect(t, fx.admin.QuarantinePreviewsNewestFirst(fx.ctx(), wire.Filter{}, page)) {
				got, page.After = append(got, q.Ref()), q.Ref()
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("pages of %d: got %q, want %q", limit, got, want)
		}
	}
	if p, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release", IDs: want[1:2]}, nil); err != nil || p.Done != 1 {
		t.Errorf("releasing one of two copies: %+v, %v", p, err)
	}
}

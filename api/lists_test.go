package api

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (fx *fixture) listEntries(f client.ListFilter) string {
	fx.t.Helper()
	var out []string
	for _, e := range collect(fx.t, fx.admin.Entries(fx.ctx(), f)) {
		out = append(out, fmt.Sprintf("%s %s%s%s", e.List, e.Whom, e.Account, e.Domain))
	}
	return strings.Join(out, ", ")
}

// One action holds a spammer's mail in three queues.
func TestASpammerIsBlockedAndQueuedMailHeld(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	for _, m := range [][2]string{{"account/jansen", "Spammer@example.net"}, {"account/piet", "prvs=1234abcd=spammer@example.net"}, {"out/x.example", "SRS0=ab=cd=example.net=spammer@fwd.example"},
		{"account/piet", "anna@example.net"}} {
		fx.enqueue(m[0], m[1], "x@y.example", 100, time.Minute)
	}
	fx.must(fx.admin.PutEntry(fx.ctx(), wire.ListPut{Whom: "<spammer@example.net>", Reason: "flood"}))
	act := wire.Action{Action: "hold", Filter: &wire.Filter{Whom: "spammer@example.net"}, DryRun: true}
	for range 2 {
		if p, err := fx.admin.Act(fx.ctx(), act, nil); err != nil || p.Done != 3 {
			t.Errorf("%+v, %v", p, err)
		}
		act.DryRun = false
	}
	if held := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{State: "hold", Whom: "example.net"}, client.Page{})); len(held) != 3 {
		t.Errorf("%d messages are held", len(held))
	}
}

// A spammer varies the sender but uses one network. The mail is found through the history or this server's Received
// header, never through a forged one.
func TestMailIsFoundByClientAddress(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	from := func(client, text string) string {
		return fx.enqueueBody("account/jansen", "Received: from a.example ("+client+")\r\n\tby mx1 with ESMTP;\r\n\tMon, 21 Dec 2026 12:00:00 +0000\r\n"+text+"\r\n\r\nx")
	}
	ids := []string{from("[192.0.2.1]", "Subject: x"), from("[192.0.2.77]", "Subject: x"), from("[IPv6:2001:db8::1]", "Subject: x")}
	from("[198.51.100.1]", "Received: from evil ([192.0.2.1])\r\n\tby mx1")
	fx.enqueue("account/jansen", "", "x@y.example", 100, time.Minute) // a generated notification has no client
	for pattern, want := range map[string][]string{"192.0.2.1": ids[:1], "192.0.2.0/24": ids[:2], "[IPv6:2001:db8::1]": ids[2:], "203.0.113.1": nil} {
		var got []string
		for _, m := range collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{Whom: pattern}, client.Page{})) {
			got = append(got, m.QueueID)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s has brought %v, want %v", pattern, got, want)
		}
	}
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", IDs: ids[:1]}, nil))
	if got := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{Whom: "192.0.2.1", State: wire.StateTrash}, client.Page{})); len(got) != 1 || got[0].QueueID != ids[0] {
		t.Errorf("removed messages from the client address: %+v", got)
	}
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "requeue", IDs: ids[:1]}, nil))
	page, err := fx.admin.Waiting(fx.ctx(), wire.QueuesView{By: "client", Sort: "name", Limit: 10})
	var names []string
	for _, r := range page.Rows {
		names = append(names, fmt.Sprint(r.Name, " ", r.Messages))
	}
	if want := []string{"- 1", "192.0.2.1 1", "192.0.2.77 1", "198.51.100.1 1", "2001:db8::1 1"}; err != nil || !slices.Equal(names, want) {
		t.Errorf("%v, %v; want %v", names, err, want)
	}
}

func TestRiskyBlocklistEntriesNeedConfirmation(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10", "2001:db8::10")
	for pattern, word := range map[string]string{
		"info@jansen.example": "domain of customer jansen", "jansen.example": "domain of customer jansen", "@provider.example": "the provider's own",
		"192.0.2.10": "192.0.2.10 is a fixed IP address of customer jansen", "192.0.2.0/24": "customer jansen", "2001:db8::/48": "2001:db8::10 is a fixed",
		"10.0.0.0/8": "very large network", "example": "top-level domain",
	} {
		p := wire.ListPut{Whom: pattern}
		_, err := fx.admin.PutEntry(fx.ctx(), p)
		wantKind(t, err, mail.Conflict, word)
		p.Sure = true
		fx.must(fx.admin.PutEntry(fx.ctx(), p))
	}
	for _, pattern := range []string{"192.0.3.0/24", "192.0.2.11", "2001:db8:1::/48", "someone@else.example", "anna@münchen.example"} {
		fx.must(fx.admin.PutEntry(fx.ctx(), wire.ListPut{Whom: pattern}))
	}
	if got := fx.listEntries(client.ListFilter{Whom: "anna@xn--mnchen-3ya.example"}); got != "block anna@xn--mnchen-3ya.example, block example" {
		t.Error(got)
	}
}

func TestEntriesAreFoundAndRemoved(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	put := func(e wire.ListEntry) wire.ListResult {
		t.Helper()
		d, err := fx.admin.PutEntry(fx.ctx(), wire.ListPut{ListEntry: e})
		if err != nil {
			t.Fatal(err)
		}
		return d
	}
	put(wire.ListEntry{Whom: "x.example"})
	put(wire.ListEntry{Whom: "192.0.2.0/24", Until: time.Now().Add(time.Hour)})
	put(wire.ListEntry{Whom: "a@x.example", List: "allow", Domain: "jansen.example"})
	if d := put(wire.ListEntry{Whom: "a@x.example", Domain: "jansen.example", Reason: "not any more"}); d.Was == nil || d.Was.List != "allow" || d.Entry.Account != "jansen" {
		t.Errorf("%+v", d)
	}
	for want, f := range map[string]client.ListFilter{
		"block 192.0.2.0/24, block x.example":                                        {},
		"block 192.0.2.0/24, block x.example, block a@x.examplejansenjansen.example": {All: true},
		"block a@x.examplejansenjansen.example":                                      {Account: "jansen"},
		"block x.example":                                                            {Whom: "a@mail.x.example"},
		"block 192.0.2.0/24":                                                         {Whom: "192.0.2.7"},
		"":                                                                           {List: "allow", All: true},
	} {
		if got := fx.listEntries(f); got != want {
			t.Errorf("%+v: %s; want %s", f, got, want)
		}
	}
	_, err := fx.admin.RemoveEntry(fx.ctx(), client.ListFilter{Whom: "x.example", List: "allow"}, "")
	wantKind(t, err, mail.NotFound, "not on the allowlist; it is on the blocklist")
	fx.must(fx.admin.RemoveEntry(fx.ctx(), client.ListFilter{Whom: "x.example"}, "he is sorry"))
	_, err = fx.admin.RemoveEntry(fx.ctx(), client.ListFilter{Whom: "x.example"}, "")
	wantKind(t, err, mail.NotFound, "no entry for x.example")
	noError(t, fx.admin.RemoveDomain(fx.ctx(), "jansen.example"))
	fx.must(fx.admin.RemoveEntry(fx.ctx(), client.ListFilter{Whom: "a@x.example", Account: "jansen", Domain: "jansen.example"}, ""))
}

func TestAFileOfEntriesIsImportedTwice(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	const file = "# old server\n192.0.3.0/24 REJECT\nfriend.example OK\n192.0.2.10 REJECT\nanna@@example.net\n"
	var errs []string
	onProgress := func(p wire.Progress) { errs = append(errs, p.Errors...) }
	imp := func(dry bool) wire.Progress {
		p, err := fx.admin.ImportEntries(fx.ctx(), strings.NewReader(file), "access", client.ListFilter{}, wire.ListPut{DryRun: dry, Reason: "moved"}, onProgress)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	if p := imp(true); p.Created != 2 || fx.listEntries(client.ListFilter{}) != "" {
		t.Errorf("%+v", p)
	}
	if p := imp(false); p.Seen != 4 || p.Created != 2 || p.Failed != 2 || len(errs) != 4 || !strings.HasPrefix(errs[3], "access:5: ") {
		t.Errorf("%+v %q", p, errs)
	}
	var out strings.Builder
	noError(t, fx.admin.ExportEntries(fx.ctx(), &out, client.ListFilter{}))
	if want := "whom,list,account,domain,final,reason,until\n192.0.3.0/24,block,,,,moved,\nfriend.example,allow,,,,moved,\n"; out.String() != want {
		t.Errorf("%s", out.String())
	}
	if p := imp(false); p.Unchanged != 2 || p.Created != 0 {
		t.Errorf("%+v", p)
	}
}

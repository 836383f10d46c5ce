package api

import (
	"bytes"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/sending"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// quarantineSpam quarantines a spam message for an account and returns its ID.
func (fx *fixture) quarantineSpam(login, reason string, to ...mail.Address) string {
	fx.t.Helper()
	return fx.quarantine(login, policy.Summary{Verdict: policy.Quarantine, Score: 7.5, Node: "n2", Reason: reason}, to...)
}

// quarantine quarantines a message with the given filter summary and returns its ID. With an empty summary, the
// server adds no summary header.
func (fx *fixture) quarantine(login string, sum policy.Summary, to ...mail.Address) string {
	fx.t.Helper()
	text := "From: =?utf-8?q?Fl=C3=B3ra?= <flora@else.example>\r\nSubject: You have won\r\nMessage-ID: <1@else.example>\r\n" +
		"Content-Type: text/html\r\n\r\n<style>x</style><p>Dear <b>winner</b>,</p>\r\n"
	if sum.Node == "" { // the sender has forged the header
		text = policy.SummaryHeader + ": verdict=quarantine; score=1.0; apart=file;\r\n\tkey=1; sig=x\r\n" + text
	}
	if _, err := fx.Policy().Keys(); err != nil {
		fx.t.Fatal(err)
	}
	var out spool.EnqueueResult
	fx.must(nil, fx.apply(func(txn *spool.Txn) (err error) {
		keys, _ := policy.Reader{R: txn.Tx}.Keys()
		if len(keys) == 0 {
			if _, err := (policy.PutKey{Secret: bytes.Repeat([]byte("k"), 32)}).Apply(txn.Tx, txn.Now); err != nil {
				return err
			}
			keys, _ = policy.Reader{R: txn.Tx}.Keys()
		}
		sum.At = txn.Now
		line := sum.Header(keys[0], policy.MessageIdentity{MessageID: "<1@else.example>"})
		if sum.Node == "" {
			line = ""
		}
		a := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "flora@else.example"}, Size: int64(len(text)),
			Targets: []spool.Target{{Queue: spool.QuarantineQueue(mail.Login(login))}}},
			Copies: []spool.Copy{{PrependHeaders: "X-Before: 1\r\n" + line + policy.SpamFlag + "X-Behind: 2\r\n", Expires: txn.Now.Add(14 * 24 * time.Hour), QuarantineLimit: 1 << 20}}}
		for _, a1 := range to {
			a.Enqueue.Targets[0].To = append(a.Enqueue.Targets[0].To, mail.Recipient{Address: a1})
		}
		out, err = txn.EnqueueFiltered(a, []byte(text))
		return err
	}))
	if out.ID == 0 {
		fx.t.Fatalf("it was refused: %+v", out)
	}
	return out.ID.String()
}

func TestQuarantinedMailIsShownOnRequest(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	queued := fx.enqueue("account/jansen", "friend@else.example", "x@jansen.example", 100, 0)
	id := fx.quarantineSpam("jansen", "looks like an advertisement (7.5)", "x@jansen.example", "jansen@provider.example")
	fx.quarantineSpam("piet", "", "x@piet.example")
	for _, f := range []wire.Filter{{}, {Account: "jansen"}, {Domain: "jansen.example"}, {State: "deferred"}} {
		if got := collect(t, fx.admin.Messages(fx.ctx(), f, client.Page{})); len(got) != 1 || got[0].QueueID != queued {
			t.Errorf("%+v finds %+v", f, got)
		}
	}
	for _, f := range []wire.Filter{{State: "quarantine", Account: "jansen"}, {Queue: "quarantine/jansen"}, {State: "quarantine", Domain: "jansen.example"}} {
		if got := collect(t, fx.admin.Messages(fx.ctx(), f, client.Page{})); len(got) != 1 || got[0].QueueID != id || got[0].QueueName != "quarantine" {
			t.Errorf("%+v finds %+v", f, got)
		}
	}
	if got := collect(t, fx.admin.Queues(fx.ctx(), true, true, client.Page{})); len(got) != 1 || got[0].Queue != "account/jansen" {
		t.Errorf("queues: %+v", got)
	}
	if got := collect(t, fx.admin.QueuesIn(fx.ctx(), "quarantine", true, false, client.Page{})); len(got) != 2 || got[0].Queue != "quarantine/jansen" || got[0].QuotaBytes != 0 {
		t.Errorf("quarantines: %+v", got)
	}
	if s, err := fx.admin.Status(fx.ctx()); err != nil || s.Messages != 1 {
		t.Errorf("the status counts %d, %v", s.Messages, err)
	}

	all := collect(t, fx.admin.Quarantine(fx.ctx(), wire.Filter{}, client.Page{}))
	if len(all) != 2 || all[0].QueueID != id || all[0].Reason != "looks like an advertisement [7.5]" || all[0].Score != 7.5 || all[0].Verdict != "quarantine" || all[0].Words != "" {
		t.Errorf("in quarantine: %+v", all)
	}
	if rest := collect(t, fx.admin.Quarantine(fx.ctx(), wire.Filter{}, client.Page{After: "quarantine/jansen:" + id})); len(rest) != 1 || rest[0].Account != "piet" {
		t.Errorf("behind the first: %+v", rest)
	}
	one, err := fx.admin.Quarantined(fx.ctx(), id)
	if err != nil || len(one) != 1 || one[0].Subject != "You have won" || one[0].From != "Flóra <flora@else.example>" || one[0].Words != "Dear winner," || len(one[0].Recipients) != 2 {
		t.Errorf("it is %+v, %v", one, err)
	}
	_, err = fx.admin.Quarantined(fx.ctx(), queued)
	wantKind(t, err, mail.NotFound, "is not in quarantine")
	if e, err := fx.admin.Explain(fx.ctx(), "jansen", false, false); err != nil || !strings.Contains(fx.checkText(e, "quarantine"), "1 message in quarantine") {
		t.Errorf("the explanation does not mention the quarantined message: %+v, %v", e.Checks, err)
	}
}

func (fx *fixture) checkText(e wire.Explain, name string) string {
	for _, c := range e.Checks {
		if c.Name == name {
			return c.Found
		}
	}
	return ""
}

func TestReleasedMailGoesWhereItWouldHaveGone(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.quarantineSpam("jansen", "a prize", "x@jansen.example", "jansen@provider.example")
	other := fx.quarantineSpam("jansen", "a prize", "x@jansen.example")
	release := func(a wire.Action) wire.Progress {
		t.Helper()
		a.Action = "release"
		p, err := fx.admin.ActOnQuarantine(fx.ctx(), a, nil)
		noError(t, err)
		return p
	}
	if p := release(wire.Action{Filter: &wire.Filter{Account: "jansen"}, DryRun: true}); p.Done != 2 {
		t.Errorf("a dry run counts %+v", p)
	}
	_, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release"}, nil)
	wantKind(t, err, mail.Invalid, "every message")
	_, err = fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "bounce", All: true}, nil)
	wantKind(t, err, mail.Invalid, "can only be released or removed")

	fx.limits.Quota = 10
	if p := release(wire.Action{IDs: []string{id}}); p.Done != 0 || p.Failed != 1 || !strings.Contains(strings.Join(p.Errors, ""), "raise its quota with") {
		t.Errorf("a full account: %+v", p)
	}
	fx.limits.Quota = 1 << 20
	if p := release(wire.Action{IDs: []string{id}}); p.Done != 1 || p.Failed != 0 {
		t.Fatalf("released: %+v", p)
	}
	for _, q := range []spool.QueueName{"account/jansen", "mailbox/jansen"} {
		n, err := mail.ParseID(id)
		noError(t, err)
		m, ok, err := fx.Spool().Message(q, n)
		if err != nil || !ok || len(m.To) != 1 {
			t.Fatalf("%s has %+v, %v", q, m, err)
		}
		text, err := fx.Spool().Open(&m)
		noError(t, err)
		all, err := io.ReadAll(text)
		noError(t, err)
		text.Close()
		h := mimeparse.Open(bytes.NewReader(all), mimeparse.Primary).Header
		keys, _ := fx.Policy().Keys()
		sum, checked := policy.VerifySummary(h.Get(policy.SummaryHeader), keys, policy.IdentityOf(h.Get))
		if checked != policy.Genuine || sum.Verdict != policy.Accept || sum.Node != "n1" || h.Get("X-Before") != "1" || h.Get("X-Behind") != "2" ||
			strings.Count(string(all), policy.SummaryHeader) != 1 || !strings.Contains(string(all), "quarantined for: a prize") {
			t.Errorf("%s: %s %+v\n%s", q, checked, sum, all)
		}
	}

	// A queue action by ID reaches a quarantined message only if it is in no other queue.
	if p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "hold", IDs: []string{other}}, nil); err != nil || p.Failed != 1 {
		t.Errorf("held: %+v, %v", p, err)
	}
	if p, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "remove", All: true}, nil); err != nil || p.Done != 1 {
		t.Errorf("removed: %+v, %v", p, err)
	}
	if got := collect(t, fx.admin.Messages(fx.ctx(), wire.Filter{Account: "jansen", State: "trash"}, client.Page{})); len(got) != 1 {
		t.Errorf("the trash has %+v", got)
	}
}

// Customers' servers are advised to file tagged mail as junk, so a released message with the tag would go missing
// again.
func TestReleasedMailIsNoLongerMarkedAsSpam(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	for _, id := range []string{fx.quarantineSpam("jansen", "a prize", "x@jansen.example"), fx.quarantine("jansen", policy.Summary{}, "x@jansen.example")} {
		if p, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release", IDs: []string{id}}, nil); err != nil || p.Done != 1 {
			t.Fatalf("released: %+v, %v", p, err)
		}
		n, err := mail.ParseID(id)
		noError(t, err)
		m, ok, err := fx.Spool().Message("account/jansen", n)
		if err != nil || !ok || strings.Contains(m.PrependHeaders, "X-Spam-Flag") || !strings.HasPrefix(m.PrependHeaders, "X-Before: 1\r\n") || !strings.HasSuffix(m.PrependHeaders, "\r\nX-Behind: 2\r\n") {
			t.Errorf("the prepended headers of %s are %q, %v", id, m.PrependHeaders, err)
		}
	}
}

func TestTheFilterLearnsFromWhatIsReleasedAndRemoved(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("piet")
	prize, order := fx.quarantineSpam("jansen", "a prize", "x@jansen.example"), fx.quarantineSpam("piet", "a prize", "x@piet.example")
	act := func(a wire.Action) wire.Progress {
		t.Helper()
		p, err := fx.admin.ActOnQuarantine(fx.ctx(), a, nil)
		noError(t, err)
		return p
	}
	act(wire.Action{Action: "remove", All: true, Learn: true, DryRun: true})
	if len(fx.filter.samples) > 0 {
		t.Errorf("a dry run added training samples %q", fx.filter.samples)
	}
	if p := act(wire.Action{Action: "release", IDs: []string{order}, Learn: true}); p.Done != 1 {
		t.Errorf("released: %+v", p)
	}
	fx.filter.failTraining = true
	if p := act(wire.Action{Action: "remove", Filter: &wire.Filter{Account: "jansen"}, Learn: true}); p.Done != 1 || p.Failed != 0 || !strings.Contains(strings.Join(p.Errors, ""), "nothing to learn") {
		t.Errorf("removed, though nothing was learned: %+v", p)
	}
	if want := []string{"piet/ham: message " + order + " by admin.sock, 0", "jansen/spam: message " + prize + " by admin.sock, 0"}; !slices.Equal(fx.filter.samples, want) {
		t.Errorf("training samples = %q, want %q", fx.filter.samples, want)
	}
	_, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", IDs: []string{order}, Learn: true}, nil)
	wantKind(t, err, mail.Invalid, "only to quarantined mail")
}

func TestReleasingUnsafeMailNeverTrains(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	const to = "x@jansen.example"
	for _, byID := range []bool{true, false} {
		fx.filter.samples = nil
		spam := fx.quarantineSpam("jansen", "a prize", to)
		ids := []string{spam, fx.quarantine("jansen", policy.Summary{}, to)}
		for _, c := range []policy.Category{policy.CategoryFile, policy.CategoryVirus, policy.CategoryUnscanned, policy.CategoryRule} {
			ids = append(ids, fx.quarantine("jansen", policy.Summary{Verdict: policy.Quarantine, Node: "n2", Category: c}, to))
		}
		a := wire.Action{Action: "release", All: !byID, Learn: true}
		if byID {
			a.IDs = ids
		}
		for _, a.DryRun = range []bool{true, false} {
			var warnings string
			p, err := fx.admin.ActOnQuarantine(fx.ctx(), a, func(p wire.Progress) { warnings += strings.Join(p.Errors, "") })
			if err != nil || p.Done != 6 || p.Unsafe != 5 || p.Failed != 0 || strings.Count(warnings, "not used for training") != 5 {
				t.Errorf("%+v: %+v, %q, %v", a, p, warnings, err)
			}
			if want := map[string]int64{"file": 1, "virus": 1, "unscanned": 1, "rule": 1, "unknown": 1}; !maps.Equal(p.UnsafeByCategory, want) {
				t.Errorf("categories: %v, want %v", p.UnsafeByCategory, want)
			}
		}
		if want := []string{"jansen/ham: message " + spam + " by admin.sock, 0"}; !slices.Equal(fx.filter.samples, want) {
			t.Errorf("trained on %q, want %q", fx.filter.samples, want)
		}
	}
}

// Users want the newest messages first, and recognize them by subject. Callers that may not read mail get neither
// the subject nor the preview.
func TestTheNewestMailInQuarantineComesFirstForOneAccount(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	ids := []string{fx.quarantineSpam("jansen", "a", "x@jansen.example"), fx.quarantineSpam("jansen", "b", "x@jansen.example"), fx.quarantineSpam("jansen", "c", "x@jansen.example")}
	first := collect(t, fx.admin.QuarantinePreviewsNewestFirst(fx.ctx(), wire.Filter{Account: "jansen"}, client.Page{Limit: 2}))
	if len(first) != 2 || first[0].QueueID != ids[2] || first[1].QueueID != ids[1] || first[0].Subject != "You have won" || first[0].Words != "Dear winner," {
		t.Fatalf("%+v", first)
	}
	rest := collect(t, fx.admin.QuarantinePreviewsNewestFirst(fx.ctx(), wire.Filter{Account: "jansen"}, client.Page{After: "quarantine/jansen:" + ids[1]}))
	if len(rest) != 1 || rest[0].QueueID != ids[0] {
		t.Fatalf("%+v", rest)
	}
	noError(t, fx.setTokens("looks read "+digest("looks")+" jansen"))
	if code, text := fx.rawRequest(fx.tcp.URL, "GET", wire.Prefix+"/quarantine?words=true", "", "Authorization", "Bearer looks"); code != 200 || strings.Contains(text, "won") || !strings.Contains(text, ids[0]) {
		t.Errorf("a read-only token must list the quarantine without message content: %d %s", code, text)
	}
}

// fakeForwarding forwards every address except x@jansen.example to another customer.
type fakeForwarding struct{ sending.NopForwarder }

func (fakeForwarding) ReleaseTargets(_ *spool.Message, r *spool.Recipient, _ spool.Copy, _ policy.Message) ([]spool.Target, []spool.Copy, history.Forward, error) {
	if r.Address == "x@jansen.example" {
		return nil, nil, history.Forward{}, nil
	}
	return []spool.Target{{Queue: "account/piet", To: []mail.Recipient{{Address: "piet@piet.example"}}}}, []spool.Copy{{}}, history.Forward{Login: "jansen", From: r.Address}, nil
}

// One of two recipients has a forward. The released message reaches both destinations and counts once. While a node
// is at an older protocol version, it goes to the customer's own server.
func TestReleasedMailFollowsForwards(t *testing.T) {
	fx := newFixture(t)
	fx.setDeps(func(d *Deps) { d.Forwarding = fakeForwarding{} })
	fx.addAccount("jansen")
	fx.addAccount("piet")
	release := func(id string) wire.Progress {
		t.Helper()
		p, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release", IDs: []string{id}}, nil)
		noError(t, err)
		return p
	}
	queued := func(q spool.QueueName) int64 {
		t.Helper()
		at, _, err := fx.Spool().Queue(q)
		noError(t, err)
		return at.Messages
	}
	both := fx.quarantineSpam("jansen", "a prize", "info@jansen.example", "x@jansen.example")
	if p := release(both); p.Done != 1 || p.Failed != 0 || queued("account/jansen") != 1 || queued("account/piet") != 1 || queued("quarantine/jansen") != 0 || len(fx.forwarded) != 1 {
		t.Errorf("%+v; %d, %d and %d wait", p, queued("account/jansen"), queued("account/piet"), queued("quarantine/jansen"))
	}
	if p := release(both); p.Done != 0 || p.Missing != 0 && p.Failed != 0 {
		t.Errorf("once more: %+v", p)
	}
	// Two addresses forward to the same target, which gets one copy.
	if p := release(fx.quarantineSpam("jansen", "a prize", "info@jansen.example", "x@jansen.example", "sales@jansen.example")); p.Done != 1 || queued("account/jansen") != 2 || queued("account/piet") != 2 || queued("quarantine/jansen") != 0 {
		t.Errorf("%+v; %d, %d and %d wait", p, queued("account/jansen"), queued("account/piet"), queued("quarantine/jansen"))
	}
}

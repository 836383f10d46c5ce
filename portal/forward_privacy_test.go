package portal_test

import (
	"encoding/json"
	"fmt"
	"net"
	"net/smtp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
	"bsmtpd/test/harness"
)

// The users of a forwardingFirm who forward to USER@private.example, named after what that server does.
var forwardingUsers = []string{"accepts", "defers", "rejects"}

// startQuotingServer starts an SMTP server whose errors quote the recipient, and returns its address.
func startQuotingServer(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	sink := &harness.SMTPSink{Extensions: []string{"8BITMIME"}, OnMessage: func(harness.ReceivedMessage) {}}
	sink.RejectRcpt = func(to string) string {
		switch {
		case strings.Contains(to, "<defers@"):
			return "452 4.2.2 no room for " + to
		case strings.Contains(to, "<rejects@"):
			return "550 5.1.1 never heard of " + to
		}
		return ""
	}
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				sink.Serve(conn)
			}()
		}
	}()
	return l.Addr().String()
}

// forwardingFirm is a node with the customers firm and other, who have the partner acme. The user anna does not forward.
type forwardingFirm struct {
	*nodeFixture
	passwords  map[string]string // by login name
	submission string            // the address of the relay listener
}

// startForwardingFirm starts the node. settings holds pairs of a key and a value.
func startForwardingFirm(t *testing.T, settings ...string) *forwardingFirm {
	remote := startQuotingServer(t)
	fx := &forwardingFirm{passwords: map[string]string{}, submission: harness.FreeAddr(t, "127.0.0.1")}
	overrides := map[string]string{"delivery.smarthost": remote, "relay.listen": fx.submission,
		"relay.srs_domain": "srs.example", "filter.defaults": "greylist=off,recipients=off,certain-spam=quarantine",
		"api.rate_limit.customer": "0", "api.rate_limit.partner": "0"}
	for pair := range slices.Chunk(settings, 2) {
		overrides[pair[0]] = pair[1]
	}
	fx.nodeFixture = startNode(t, overrides)
	ctx := t.Context()
	fx.passwords["acme"] = fx.addUser("acme", "partner")
	for _, login := range []mail.Login{"firm", "other"} {
		fx.passwords[string(login)] = fx.addCustomer(string(login))
		fx.must(nil, fx.admin.SetPartner(ctx, login, "acme"))
		fx.must(fx.admin.SetFeed(ctx, login, true))
	}
	var members []mail.Address
	for _, name := range append([]string{"anna"}, forwardingUsers...) {
		address := mail.Address(name + "@firm.example")
		added, err := fx.admin.AddUserMailbox(ctx, "firm", wire.AddUserMailbox{Address: address, Password: &wire.SetPassword{Scram: true}})
		fx.must(nil, err)
		fx.passwords[string(address)] = added.Secret
		members = append(members, address)
		if name != "anna" {
			forward := wire.PutForward{To: []mail.Address{mail.Address(name + "@private.example")}, Keep: name == "accepts"}
			fx.must(nil, fx.session(string(address)).PutForward(ctx, string(address), forward))
		}
	}
	fx.must(nil, fx.admin.PutForward(ctx, "staff@firm.example", wire.PutForward{To: members}))
	fx.must(nil, fx.admin.PutForward(ctx, "info@other.example", wire.PutForward{To: members}))
	fx.must(nil, fx.admin.PutForward(ctx, "info@firm.example", wire.PutForward{To: []mail.Address{"defers@public.example"}}))
	return fx
}

// token logs in with the given name, and returns the session's token.
func (fx *forwardingFirm) token(name string) string {
	anonymous, err := client.URL(host.System().Net, "http://"+fx.addr, "")
	fx.must(nil, err)
	defer anonymous.Close()
	in, err := anonymous.LogIn(fx.t.Context(), wire.LogIn{Name: name, Password: fx.passwords[name]})
	fx.must(nil, err)
	return in.Token
}

// session returns an API client that is logged in with the given name.
func (fx *forwardingFirm) session(name string) *client.Client {
	c, err := client.URL(host.System().Net, "http://"+fx.addr, fx.token(name))
	fx.must(nil, err)
	fx.t.Cleanup(func() { c.Close() })
	return c
}

func (fx *forwardingFirm) send(listener, from, text string, to ...string) {
	fx.t.Helper()
	message := "From: " + from + "\r\nSubject: Hello\r\n\r\n" + text + "\r\n"
	fx.must(nil, smtp.SendMail(listener, nil, from, to, []byte(message)))
}

// sendByEveryWay sends mail to each forwarding user in every way, and returns the number of ways.
func (fx *forwardingFirm) sendByEveryWay() int {
	ctx := fx.t.Context()
	mx := fx.node.ListenAddrs()["smtpd.listen"][0]
	users := []string{"accepts@firm.example", "defers@firm.example", "rejects@firm.example"}
	fx.send(mx, "lawyer@world.example", "Hi", users...)
	fx.send(mx, "client@world.example", "Hi", "staff@firm.example", "info@firm.example")
	fx.send(mx, "client@world.example", "Hi", "info@other.example")

	fx.must(fx.admin.SetAccount(ctx, "firm", wire.AccountPatch{Filtered: new(true)}))
	fx.send(mx, "spammer@world.example", harness.GTUBE, "staff@firm.example")
	fx.must(fx.admin.ActOnQuarantine(ctx, wire.Action{Action: "release", All: true}, nil))
	fx.send(mx, "spammer@world.example", harness.GTUBE, "staff@firm.example") // stays in the quarantines

	draft := wire.Draft{From: "anna@firm.example", To: strings.Join(users, ",") + ",friend@world.example", Text: "Hi"}
	fx.must(fx.admin.SendMail(ctx, "anna_firm.example", draft))
	draft = wire.Draft{From: "accepts@firm.example", To: "staff@firm.example,friend@world.example", Text: "Hi"}
	fx.must(fx.admin.SendMail(ctx, "accepts_firm.example", draft))
	fx.must(nil, fx.admin.PutRelayServer(ctx, "firm", "127.0.0.1", ""))
	fx.send(fx.submission, "office@firm.example", "Hi", append(users, "supplier@world.example")...)
	return 7
}

// history returns the entries that a client finds, with their details.
func (fx *forwardingFirm) history(c *client.Client, f wire.HistoryFilter) (out []wire.HistoryRow) {
	rows, err := web.All(c.History(fx.t.Context(), f, client.Page{}))
	fx.must(nil, err)
	for _, row := range rows {
		details, err := c.MessageHistory(fx.t.Context(), row.ID)
		fx.must(nil, err)
		out = append(out, details.Rows[slices.IndexFunc(details.Rows, func(r wire.HistoryRow) bool { return r.Account == row.Account })])
	}
	return out
}

// checkReplies checks that a client finds the reply of a user's private server for want messages.
func (fx *forwardingFirm) checkReplies(c *client.Client, user string, want int) error {
	reply := map[string]string{"accepts": "250 ", "defers": "no room", "rejects": "never heard"}[user]
	got := 0
	rows := fx.history(c, wire.HistoryFilter{To: user + "@private.example"})
	for _, row := range rows {
		if slices.ContainsFunc(append(row.Events, row.Tries...), func(e wire.HistoryEvent) bool { return strings.Contains(e.Words, reply) }) {
			got++
		}
	}
	if got != want {
		return fmt.Errorf("%d entries have the reply %q, want %d: %+v", got, reply, want, rows)
	}
	return nil
}

// views returns the text of each page and API response about an account's mail, as the given name sees it.
func (fx *forwardingFirm) views(name string, account mail.Login, messages []wire.HistoryRow) map[string]string {
	ctx := fx.t.Context()
	c := fx.session(name)
	base := "/my"
	if name == "acme" {
		c = c.For(account)
		base = "/as/" + string(account)
	}
	text := func(response any, err error) string {
		encoded, _ := json.Marshal(response)
		return fmt.Sprint(string(encoded), err)
	}
	views := map[string]string{
		"history":  text(fx.history(c, wire.HistoryFilter{}), nil),
		"events":   text(c.Events(ctx, account, client.EventQuery{Limit: 1000})),
		"queues":   text(web.All(c.Messages(ctx, wire.Filter{}, client.Page{}))),
		"outbound": text(c.ExplainRelay(ctx, string(account))),
		"inbound":  text(c.Explain(ctx, account, false, false)),
		"address":  text(c.ExplainAddress(ctx, account, "rejects@firm.example", "en", false, false)),
	}
	for _, m := range messages {
		views[m.ID] = text(c.MessageHistory(ctx, m.ID)) + text(c.ExplainRelay(ctx, m.ID)) + text(c.Message(ctx, m.ID))
	}
	b := fx.newBrowser().logIn(name, fx.passwords[name])
	for _, page := range []string{"/history", "/history?format=csv", "/sending", "/quarantine", "/usage", "/trail", "/mailboxes"} {
		views[page] = b.get(base + page).body
	}
	return views
}

func TestOnlyThoseWhoMaySeeAForwardSeeItsMail(t *testing.T) {
	fx := startForwardingFirm(t)
	ways := fx.sendByEveryWay()
	for _, user := range forwardingUsers {
		harness.Retry(t, "the operator finds every reply", func() error { return fx.checkReplies(fx.admin, user, ways) })
		own := fx.session(user + "@firm.example")
		fx.must(nil, fx.checkReplies(own, user, ways))
		fx.must(nil, fx.checkReplies(fx.session("firm"), user, ways))
		fx.must(nil, own.RemoveForward(t.Context(), user+"@firm.example")) // privacy outlasts the forward
	}
	messages := fx.history(fx.admin, wire.HistoryFilter{})
	for _, c := range []struct {
		name    string
		account mail.Login
		shows   map[string]string // a text for some of the views
	}{
		{"acme", "firm", map[string]string{"history": "supplier@", "events": "friend@", "/history?format=csv": "defers@public.", "outbound": "public.example"}},
		{"acme", "other", map[string]string{"history": "rejects@firm.example"}},
		{"other", "other", map[string]string{"events": "rejects@firm.example"}},
		{"anna@firm.example", "anna_firm.example", map[string]string{"/history": "friend@"}},
	} {
		for view, text := range fx.views(c.name, c.account, messages) {
			if strings.Contains(text, "private.example") || strings.Contains(text, "lawyer@") {
				t.Errorf("%s in %s: the view %s reveals a user's mail: %s", c.name, c.account, view, text)
			}
			if !strings.Contains(text, c.shows[view]) {
				t.Errorf("%s in %s: the view %s lacks %q: %s", c.name, c.account, view, c.shows[view], text)
			}
		}
	}
	if rows := fx.history(fx.session("acme").For("firm"), wire.HistoryFilter{To: "@private.example"}); len(rows) > 0 {
		t.Errorf("a partner's search confirms a private address: %+v", rows)
	}
	owners := fx.views("firm", "firm", nil)
	for _, view := range []string{"events", "/history?format=csv", "/sending"} {
		if !strings.Contains(owners[view], "private.example") {
			t.Errorf("the owner's view %s lacks the forwarded mail", view)
		}
	}
}

func TestHistoryHidesTheLocalDestinationOfAnotherCustomer(t *testing.T) {
	fx := startForwardingFirm(t)
	fx.addCustomer("third")
	anna := fx.session("anna@firm.example")
	fx.must(nil, anna.PutForward(t.Context(), "anna@firm.example", wire.PutForward{To: []mail.Address{"desk@other.example"}}))
	fx.must(nil, fx.admin.PutForward(t.Context(), "desk@other.example", wire.PutForward{To: []mail.Address{"secret@third.example"}}))
	fx.send(fx.node.ListenAddrs()["smtpd.listen"][0], "lawyer@world.example", "Hi", "anna@firm.example")
	got := fmt.Sprint(fx.history(anna, wire.HistoryFilter{}))
	if strings.Contains(got, "secret@") || !strings.Contains(got, "to desk@other.example") {
		t.Errorf("the user's history must name only her own destination: %s", got)
	}
	got = fmt.Sprint(fx.history(fx.session("other"), wire.HistoryFilter{}))
	if !strings.Contains(got, "to secret@third.example") {
		t.Errorf("the other customer's history lacks their forward: %s", got)
	}
}

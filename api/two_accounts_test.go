package api

import (
	"bytes"
	"errors"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/wire"
	"bsmtpd/internal/limit"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/tempdir"
)

// zebra is a marker that appears in all of the other account's data and nowhere else.
const zebra = "zebra"

// resourceOwner holds the login, domain and message ID that a test request refers to.
type resourceOwner struct{ login, domain, id string }

func (o *resourceOwner) expand(text string) string {
	for _, p := range []struct{ placeholder, value string }{
		{"{login}", o.login}, {"{name}", o.login}, {"{domain}", o.domain}, {"{id}", o.id},
		{"{address}", "info@" + o.domain}, {"{mailbox}", "pupil@" + o.domain}, {"{from}", "class@" + o.domain},
		{"{kind}", "account"}, {"{server}", "office"}, {"{ip}", "198.51.100.7"},
		{"{case}", "1"}, {"{webhook}", "1"}, {"{folder}", "2"}, {"{uid}", "1"}, {"{part}", "1"},
	} {
		text = strings.ReplaceAll(text, p.placeholder, p.value)
	}
	return text
}

// enableAll adds all optional components.
func (fx *fixture) enableAll() {
	fx.setDeps(func(d *Deps) {
		d.Cluster = &fakeCluster{}
		d.DNSWatch = fakeDNSWatch{fx}
		d.PortalURL = func() string { return "https://portal.example" }
	})
	fx.enableWebmail()
	fx.sources = []netip.Addr{netip.MustParseAddr("203.0.113.1")}
	fx.net.addrs["mail.jansen.example"] = []netip.Addr{netip.MustParseAddr("192.0.2.99")}
}

// resetTo makes fx a fixture of t with all optional components and the records of original. Of its former state, only
// the server's routes and metrics remain. This is much faster than building a server and filling it through the API.
func (fx *fixture) resetTo(t *testing.T, original *fixture) {
	fx.resetHandlers() // ends background reads of the store
	fx.store.Close()
	fx.resetNode(t)
	fx.server.deps.DataDir = tempdir.Short(t)
	fx.server.tokenAges = tokenAges{}
	fx.server.rates = limit.Buckets[rateKey]{}
	fx.server.tokens.Store(&tokenSet{})
	fx.enableAll()
	fx.lastID = original.lastID
	noError(t, fx.apply(func(txn *spool.Txn) error {
		for key, value := range original.recordsWith("") {
			noError(t, txn.Tx.Set([]byte(key), []byte(value)))
		}
		return nil
	}))
}

// newTwoAccountFixture returns a fixture with every kind of data for the accounts jansen and zebra. One message is
// addressed to both.
func newTwoAccountFixture(t *testing.T) (fx *fixture, jansen, other resourceOwner) {
	fx = newFixture(t)
	fx.enableAll()
	fx.addAccount("jansen", "192.0.2.10")
	fx.addAccount(zebra, "192.0.2.99")
	fx.addAccount("gone")
	route, contact, reason := "mail.jansen.example", mail.Address("boss@zebra-office.example"), "the zebra is ill"
	fx.must(fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Route: &route}))
	fx.must(fx.admin.SetAccount(fx.ctx(), zebra, wire.AccountPatch{Contact: &contact}))
	// Each test message is in several queues, and is then removed from one of zebra's.
	jansen = resourceOwner{"jansen", "jansen.example", fx.enqueueInQueues("To both", "account/jansen", "quarantine/jansen", "account/zebra", "mailbox/zebra", "quarantine/zebra")}
	other = resourceOwner{zebra, "zebra.example", fx.enqueueInQueues("To zebra", "account/zebra", "mailbox/zebra", "quarantine/zebra")}
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", Filter: &wire.Filter{Queue: "account/zebra"}, Reason: "zebra asked"}, nil))
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", IDs: []string{fx.enqueueInQueues("To jansen", "account/jansen")}}, nil))
	for _, login := range []string{"jansen", zebra} {
		fx.must(fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: mail.Login(login), NAS: "nas-" + login, Session: login + "-1"}))
		fx.enqueueInQueues("To "+login, "account/"+login)
		fx.failAttempt("account/"+login, "the server of "+login+" is closed", 0)
	}
	fx.enqueueInQueues("To the world", "out/zebras.example")
	for _, login := range []mail.Login{"jansen", zebra} {
		for _, p := range []struct {
			server string
			wire.SetPassword
		}{{"", wire.SetPassword{}}, {"", wire.SetPassword{ATRN: true}}, {"office", wire.SetPassword{}}} {
			fx.must(fx.admin.SetPassword(fx.ctx(), login, p.server, p.SetPassword))
		}
		for _, domain := range []mail.Domain{"", mail.Domain(login) + ".example"} {
			fx.must(fx.admin.PutEntry(fx.ctx(), wire.ListPut{Whom: "spam@else.example", Account: login, Domain: domain, Reason: string(login) + " does not like it"}))
		}
	}
	for _, login := range []string{"jansen", zebra} {
		fx.must(fx.admin.SetAccountFilter(fx.ctx(), mail.Login(login), wire.Filters{"subject": "[" + login + "]"}))
		fx.must(fx.admin.SetDomainFilter(fx.ctx(), mail.Domain(login+".example"), wire.Filters{"subject": "[mail to " + login + "]"}))
		fx.must(fx.admin.SetMirror(fx.ctx(), mail.Domain(login+".example"), wire.SetMirror{Password: "a long password"}))
		fx.must(fx.admin.PutLDAP(fx.ctx(), mail.Domain(login+".example"), wire.PutLDAP{URL: "ldaps://dc." + login + ".example", BaseDN: "dc=" + login}))
		fx.addDNSFinding(mail.Login(login), mail.Domain(login+".example"), "mx-elsewhere")
		fx.must(fx.admin.AddRelayServer(fx.ctx(), mail.Login(login), wire.AddRelayServer{Address: "198.51.100.7", Note: "server of " + login}))
		fx.must(fx.admin.Complain(fx.ctx(), mail.Login(login), wire.PutPort25Complaint{Text: "spam of " + login}))
		fx.must(fx.admin.AddWebhook(fx.ctx(), mail.Login(login), wire.AddWebhook{URL: "https://" + login + ".example/events"}))
		fx.must(fx.admin.AddUserMailbox(fx.ctx(), mail.Login(login), wire.AddUserMailbox{Address: mail.Address("pupil@" + login + ".example")}))
		group := wire.PutForward{To: []mail.Address{mail.Address("pupil@" + login + ".example")}, Kind: wire.ForwardGroup}
		fx.must(nil, fx.admin.PutForward(fx.ctx(), "class@"+login+".example", group))
		fx.publishLogin(mail.Login(login), login)
		fx.quarantineSpam(login, "stripes of "+login, mail.Address("x@"+login+".example"))
	}
	noError(t, fx.admin.RequestPort25(fx.ctx(), "jansen", wire.PutPort25Request{Address: "192.0.2.10", Ground: "colocation", Why: "rack 12"}))
	noError(t, fx.admin.DecidePort25(fx.ctx(), "jansen", wire.PutPort25Decision{Address: "192.0.2.10", Decision: "ask", Reason: "what does it run?"}))
	for name, put := range map[string]wire.PutUser{"marloes": {Role: "operator"}, "anna": {Role: "helpdesk"}, "sam": {Role: "support"},
		"acme": {Role: "partner"}, "stripes": {Role: "partner", Mail: "x@zebra.example"}} {
		fx.must(fx.admin.PutUser(fx.ctx(), name, put))
	}
	for _, server := range []string{"192.0.2.10", "office"} {
		noError(t, fx.admin.PutRelayServer(fx.ctx(), "jansen", server, ""))
	}
	noError(t, fx.admin.SetPartner(fx.ctx(), "jansen", "acme"))
	noError(t, fx.admin.SetPartner(fx.ctx(), zebra, "stripes"))
	fx.startSession("session_zebra", users.AccountPrincipal(zebra))
	fx.startSession("session_zebras_reader", users.ReaderPrincipal("info@zebra.example"))
	noError(t, fx.PutTOTP(fx.ctx(), users.PutTOTP{Principal: users.AccountPrincipal(zebra), Secret: "JBSWY3DPEHPK3PXP"}))
	noError(t, fx.admin.HoldQueue(fx.ctx(), "account/zebra", wire.QueueHold{Reason: reason}))
	noError(t, fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "account/zebra", Reason: reason}))
	noError(t, fx.admin.RemoveDomain(fx.ctx(), "gone.example"))
	noError(t, fx.admin.RemoveAccount(fx.ctx(), "gone"))
	return fx, jansen, other
}

// must fails the test if err is not nil, and ignores the result.
func (fx *fixture) must(_ any, err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

// enqueueInQueues stores one message in several queues and returns its ID.
func (fx *fixture) enqueueInQueues(text string, queues ...string) string {
	fx.t.Helper()
	text = "Subject: " + text + "\r\n\r\n"
	c := spool.Enqueue{Envelope: mail.Envelope{From: "friend@else.example"}, Size: int64(len(text))}
	for _, q := range queues {
		_, name, _ := strings.Cut(q, "/")
		c.Targets = append(c.Targets, spool.Target{Queue: spool.QueueName(q), To: []mail.Recipient{{Address: mail.Address("x@" + name + ".example")}}})
	}
	var out spool.EnqueueResult
	fx.must(nil, fx.apply(func(txn *spool.Txn) (err error) {
		if out, err = txn.EnqueueFiltered(asFiltered(c), []byte(text)); err != nil {
			return err
		}
		historyWriter := history.Writer{Tx: txn.Tx, Now: txn.Now, CommandID: out.ID}
		for _, t := range c.Targets {
			a := history.Attempt{Login: t.Queue.Login(), From: c.Envelope.From, To: []mail.Address{t.To[0].Address}, Size: c.Size}
			a.Fingerprint = testFingerprint
			if err := errors.Join(historyWriter.RecordArrival(out.ID, &a), historyWriter.RecordEvent(a.Login, out.ID, history.Event{Kind: history.Delivered, To: a.To, By: string(t.To[0].Address.Domain())})); err != nil {
				return err
			}
		}
		return nil
	}))
	return out.ID.String()
}

// recordsWith returns all records whose key or value contains word.
func (fx *fixture) recordsWith(word string) map[string]string {
	out := map[string]string{}
	var err error
	for k, v := range fx.store.Scan([]byte{0}, []byte{0xff}, &err) {
		if bytes.Contains(k, []byte(word)) || bytes.Contains(v, []byte(word)) {
			out[string(k)] = string(v)
		}
	}
	if err != nil || len(out) == 0 {
		fx.t.Fatal(len(out), err)
	}
	return out
}

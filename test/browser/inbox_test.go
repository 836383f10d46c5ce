package browser

import (
	"fmt"
	"maps"
	netmail "net/mail"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// inboxAddress is the address whose emergency inbox the tests open.
const inboxAddress = "kees@jansen.example"

// newPortalServer returns a server that can create links to its portal and send webmail. It is not started.
func newPortalServer(t *testing.T, extra harness.Settings) *harness.Server {
	address := harness.FreeAddr(t, "127.0.0.1")
	settings := harness.Settings{"api.address": address, "portal.url": "http://" + address, "relay.listen": []string{"127.0.0.1:0"}, "smtpd.greet_wait": "0s"}
	settings["delivery.resolver"] = []string{"127.0.0.1:1"} // the machine's resolver may deny that the recipients' domains exist
	settings["filter.lookups.resolver"] = []string{"127.0.0.1:1"}
	return harness.NewServer(t, harness.Isolated().With(settings).With(extra))
}

// use sends the fixture's browsers, mail and commands to a node, as a load balancer would. Browsers keep their cookies,
// which do not depend on the port.
func (fx *fixture) use(node *harness.Server) {
	fx.URL, fx.SMTP, fx.Data = node.Settings["portal.url"].(string), node.SMTP(), node.Data
}

// startOutage uses node, and adds the customer jansen, whose server is down. It returns the address of that server.
func (fx *fixture) startOutage(t *testing.T, node *harness.Server) (route string) {
	route = harness.FreeAddr(t, "127.0.0.1")
	fx.use(node)
	node.AddAccount(wire.Account{Login: "jansen", Route: route})
	fx.addLogin(t, "customer", "jansen", "account", "password")
	return route
}

// startCluster starts three nodes, and waits until the cluster can survive the loss of its leader.
func startCluster(t *testing.T, settings harness.Settings) (leader, follower *harness.Server) {
	var nodes []*harness.Server
	for i := range 3 {
		peerAddr := harness.FreeAddr(t, fmt.Sprint("127.0.0.", i+2))
		node := newPortalServer(t, settings.With(harness.Settings{"node.name": fmt.Sprint("mx", i), "node.cluster.listen": peerAddr}))
		node.ExpectFaults = true
		if i == 0 {
			node.InitCluster()
		} else {
			node.JoinVia(nodes[0])
		}
		node.Start()
		nodes = append(nodes, node)
	}
	at := -1
	harness.Until(t, "all nodes vote", func() bool {
		c, err := nodes[0].Cluster()
		at = slices.IndexFunc(nodes, func(node *harness.Server) bool { return node.Name() == c.Leader })
		cannotVote := func(m wire.ClusterMember) bool { return m.Role != wire.RoleLeader && m.Role != wire.RoleVoter }
		return err == nil && at >= 0 && len(c.Members) == len(nodes) && !slices.ContainsFunc(c.Members, cannotVote)
	})
	return nodes[at], nodes[(at+1)%len(nodes)]
}

// shownLinkPath returns the path of the first link on the page of new inbox links.
func (b *browserTab) shownLinkPath() string {
	b.t.Helper()
	return mustRun(b, chromedp.Evaluate[string](`new URL(document.querySelector("code.copy").innerText).pathname`))
}

// receivedSubjects counts the messages that have arrived so far, by subject.
func (s *customerServer) receivedSubjects(t *testing.T) map[string]int {
	t.Helper()
	counts := map[string]int{}
	for len(s.messages) > 0 {
		m, err := netmail.ReadMessage(strings.NewReader(<-s.messages))
		if err != nil {
			t.Fatal(err)
		}
		counts[m.Header.Get("Subject")]++
	}
	return counts
}

// An employee works on a phone while the customer's server is down, and the cluster loses its leader meanwhile.
func TestEmergencyInboxThroughAnOutageAndAFailover(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	phone, fx := displayMode{narrow: true}, &fixture{}
	owner, holder := newTab(t, fx, phone), newTab(t, fx, phone)
	internet := startCustomerServer(t, "")
	leader, follower := startCluster(t, harness.Settings{"delivery.smarthost": internet.addr})
	route := fx.startOutage(t, leader)
	fx.sendMail(t, "anna@dakwerk.example", "Drawing", sampleBody, inboxAddress)
	fx.sendMail(t, "bank@bank.example", "Salaries", sampleBody, "boss@jansen.example")

	owner.logIn("jansen").click("Create or revoke links")
	owner.fill("address", inboxAddress)
	owner.click("Create link")
	holder.open(owner.shownLinkPath())
	holder.click("Open inbox")
	holder.click("Drawing")
	holder.expectText("anna@dakwerk.example", "Dan bestel ik het hout")
	fx.sendMail(t, "bert@dakwerk.example", "Invoice", sampleBody, inboxAddress)
	holder.click("Back to Emergency inbox")
	holder.expectText(inboxAddress, "Drawing", "Invoice")

	leader.Kill()
	harness.Until(t, "another node leads", func() bool {
		c, err := follower.Cluster()
		return err == nil && c.Leader != "" && c.Leader != leader.Name()
	})
	fx.use(follower)
	fx.sendMail(t, "carla@dakwerk.example", "Planning", sampleBody, inboxAddress)
	holder.open("/my/mail")
	holder.click("Nederlands")
	holder.click("Drawing")
	holder.click("Beantwoorden")
	holder.fill("text", "De maten kloppen.")
	holder.click("Verzenden")
	holder.expectText("Noodinbox", "Bericht verzonden.", "Re: Drawing", "Invoice", "Planning")
	if text := holder.text(); strings.Contains(text, "Salaries") {
		t.Errorf("the inbox lists a colleague's mail:\n%s", text)
	}

	server := startCustomerServerAt(t, route, "")
	harness.Drain(t, follower.RetryQueues, follower)
	want := map[string]int{"Drawing": 1, "Salaries": 1, "Invoice": 1, "Planning": 1, "Re: Drawing": 1}
	if got := server.receivedSubjects(t); !maps.Equal(got, want) {
		t.Errorf("the customer's server received %v, want %v", got, want)
	}
	if got := internet.receivedSubjects(t); !maps.Equal(got, map[string]int{"Re: Drawing": 1}) {
		t.Errorf("the smarthost received %v, want only the reply", got)
	}
	holder.click("Vernieuwen")
	holder.expectText("Er wacht geen e-mail.")

	owner.open("/my/inbox-links")
	owner.click("Revoke " + inboxAddress)
	holder.click("Vernieuwen")
	holder.expectText("Uw noodinbox is gesloten.")
}

// visitInboxPages starts a server, and calls visit on each page that the owner and the holder of an inbox link see.
func visitInboxPages(t *testing.T, mode displayMode, visit func(b *browserTab, name string)) {
	node, fx := newPortalServer(t, nil), &fixture{}
	node.Start()
	fx.startOutage(t, node)
	fx.sendMail(t, "anna@dakwerk.example", "Tekening van de dakkapel", sampleBody, inboxAddress, "administratie.crediteuren@jansen.example")
	b := newTab(t, fx, mode).logIn("jansen")
	b.request("POST /my/inbox-links days=3&waiting=yes")
	visit(b, "waiting")
	b.request("POST /my/inbox-links days=3&address=" + inboxAddress)
	visit(b, "address")
	link := b.shownLinkPath()
	for _, path := range []string{"/my/inbox-links", "/inbox?ended=1", link} {
		b.open(path)
		visit(b, "jansen")
	}
	b.click("Open inbox", "Inbox openen")
	visit(b, "kees")
	b.click("Tekening van de dakkapel")
	visit(b, "kees")
	b.click("Reply", "Beantwoorden")
	visit(b, "kees")
}

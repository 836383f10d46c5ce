package upgrade

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// spamMessage is a message that the filter classifies as spam.
const spamMessage = "From: Winner <a@sender.example>\r\nSubject: You have WON\r\n\r\n" +
	"Dear winner! Casino bonus, free spins, money, a million dollars: click\r\n" +
	"http://casino.example/win now! Cheap pills, credit, loan guaranteed!!!\r\n"

// The nodes are upgraded from buildPreRelay one at a time under load. Customers' existing data is unchanged
// afterward, and newer features are refused until all nodes support them.
func TestRollingUpgradeFromPreRelayRelease(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binaryFor(t, buildPreRelay)
	tc := newTestCluster(t, 3, buildPreRelay)
	l := newLedger()
	tc.addCustomer(t, l.startCustomer(t))
	filtered := true
	_, err := tc[0].API.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: &filtered})
	if err == nil {
		_, err = tc[0].API.SetDomainFilter(t.Context(), "jansen.example", wire.Filters{"spam": "accept", "certain-spam": "accept", "greylist": "off", "recipients": "off"})
	}
	if err != nil {
		t.Fatal(err)
	}
	tc.addPopulatedCustomer(t)
	before := tc[0].dumpCustomerData(t)
	stop := make(chan struct{})
	wg := l.startSenders(tc, 4, stop)

	tc.upgrade(t, tc[2], buildCurrent)
	for _, leader := range []*server{tc[0], tc[2]} { // the old build, then the new one
		tc.transferLeadership(t, leader)
		err := tc[2].addRelayServer("192.0.2.77")
		if err == nil {
			t.Fatal("it was not refused")
		}
		expectContains(t, err.Error(), "runs an older build that does not support this change (command 71 needs protocol version 6, and the node has 5): upgrade it first, or remove it if it is permanently down")
		for i, s := range tc {
			tc.setAndCheckFilter(t, s, "spam", []string{"reject", "tag", "quarantine"}[i])
		}
	}
	tc.checkExecutableQuarantined(t, tc[2])

	tc.upgrade(t, tc[0], buildCurrent)
	tc.upgrade(t, tc[1], buildCurrent)
	harness.Retry(t, "a customer's server may send", func() error { // the last node may not have announced its protocol version yet
		return tc[1].addRelayServer("192.0.2.77")
	})
	close(stop)
	wg.Wait()

	// A node that is rolled back refuses the data directory.
	tc[1].Stop()
	if err := tc[2].addRelayServer("192.0.2.78"); err != nil {
		t.Fatal(err)
	}
	tc[1].useBuild(buildPreRelay)
	expectContains(t, tc[1].expectStartFailure(), "has format 7 and this build reads format 5")
	tc[1].useBuild(buildCurrent)
	tc[1].Start()
	tc.waitHealthy(t)
	tc.setAndCheckFilter(t, tc[1], "spam", "quarantine")

	l.audit(t)
	for _, s := range tc {
		if after := s.dumpCustomerData(t); after != before {
			t.Errorf("before the upgrade there was\n%s\nand on %s there is\n%s", before, s.Name(), after)
		}
	}
	for _, s := range tc {
		s.Stop()
		s.verifyDataDir(t, buildCurrent)
	}
}

// addPopulatedCustomer adds the customer devries, with every kind of data that buildPreRelay stores.
func (tc testCluster) addPopulatedCustomer(t *testing.T) {
	t.Helper()
	ctx, s := t.Context(), tc[0]
	step := func(name string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	_, err := s.API.AddAccount(ctx, wire.Account{Login: "devries", Route: "127.0.0.1:1", Filtered: true})
	step("add an account", err)
	_, err = s.API.AddDomain(ctx, wire.Domain{Name: "devries.example", Login: "devries"})
	step("add a domain", err)
	_, err = s.API.PutEntry(ctx, wire.ListPut{ListEntry: wire.ListEntry{Whom: "spammer@example.net", Account: "devries"}})
	step("block a sender", err)
	step("suspend", s.API.Suspend(ctx, wire.Suspension{Scope: "account/devries", Reason: "later"}))
	snd := &sender{ledger: newLedger(), nodes: testCluster{s}}
	defer snd.quit()
	for _, spam := range []string{"accept", "quarantine"} {
		_, err = s.API.SetDomainFilter(ctx, "devries.example", wire.Filters{"spam": spam, "certain-spam": spam, "greylist": "off", "recipients": "off"})
		step("set the filter", err)
		for i := range 3 {
			if accepted, reason := snd.sendTo("info@devries.example", spamMessage+strings.Repeat("All work and no play.\r\n", 1+i*3000)); !accepted {
				t.Fatal("a message was not accepted: ", reason)
			}
		}
	}
	before := s.classify(t)
	for i := range 20 {
		_, err = s.API.TeachFilter(ctx, strings.NewReader(strings.Replace(trainingMessage, "Friday", fmt.Sprint("Friday ", i), 1)), "taught.eml", client.Lesson{As: wire.Spam, Account: "devries"}, nil)
		step("teach", err)
	}
	if after := s.classify(t); after == before {
		t.Fatalf("it has learned nothing: %s", after)
	}
}

// trainingMessage is a message that the classifier does not consider spam until it is trained on it.
const trainingMessage = "From: a@sender.example\r\nTo: info@devries.example\r\nSubject: harbour trip\r\n\r\nThe ferry leaves on Friday; bring a thermos and wellingtons.\r\n" +
	"I think the others know, but please ask them.\r\n"

// classify returns the classifier's findings about trainingMessage that result from training. It omits the built-in
// model's details, which differ between releases.
func (s *server) classify(t *testing.T) string {
	t.Helper()
	for result, err := range s.API.TryFilter(t.Context(), strings.NewReader(trainingMessage), client.FilterTry{To: "info@devries.example"}) {
		if err != nil {
			t.Fatal(err)
		}
		for _, stage := range result.Stages {
			if stage.Name == "words" {
				findings, _, _ := strings.Cut(fmt.Sprint(stage.Found), ", words: '")
				// The older build words the same two findings differently.
				return strings.NewReplacer("similar to a message trained", "like a message that was taught", "match mail trained", "of what was taught").Replace(findings)
			}
		}
	}
	t.Fatal("the classifier was not asked")
	return ""
}

// dumpCustomerData describes the data of devries: queued and quarantined messages with their bodies, history, list
// entries and classifier training.
func (s *server) dumpCustomerData(t *testing.T) string {
	t.Helper()
	var out []string
	add := func(err error, format string, args ...any) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, fmt.Sprintf(format, args...))
	}
	bodySummary := func(id string) string {
		var b bytes.Buffer
		if err := s.API.Body(t.Context(), &b, id, false); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("%d bytes, %x", b.Len(), b.Bytes()[b.Len()-8:])
	}
	for m, err := range s.API.Messages(t.Context(), wire.Filter{Queue: "account/devries"}, client.Page{}) {
		add(err, "waits: %s %s %s", m.QueueID, m.Sender, bodySummary(m.QueueID))
	}
	for m, err := range s.API.Quarantine(t.Context(), wire.Filter{Account: "devries"}, client.Page{}) {
		add(err, "kept: %s %s %.1f %s %s %s", m.QueueID, m.Verdict, m.Score, m.Reason, m.Expires, bodySummary(m.QueueID))
	}
	for h, err := range s.API.History(t.Context(), wire.HistoryFilter{Account: "devries"}, client.Page{}) {
		add(err, "history: %s %s %s %s", h.ID, h.Verdict, h.State, h.Reason)
	}
	for e, err := range s.API.Entries(t.Context(), client.ListFilter{Account: "devries"}) {
		add(err, "list: %s %s", e.List, e.Whom)
	}
	if len(out) != 13 {
		t.Errorf("of 3 messages in each queue, 6 rows of history and an entry there are %d", len(out))
	}
	out = append(out, "taught: "+s.classify(t))
	slices.Sort(out)
	return strings.Join(out, "\n")
}

// addRelayServer allows a server of devries to send outbound mail.
func (s *server) addRelayServer(addr string) error {
	s.T.Helper()
	return s.Try("relay", "server", "add", "devries", addr).Err()
}

// setAndCheckFilter changes a filter setting through s and checks that all nodes report the new value.
func (tc testCluster) setAndCheckFilter(t *testing.T, s *server, key, value string) {
	t.Helper()
	harness.Retry(t, key+" is "+value, func() error { // the last node may not have announced its protocol version yet
		return s.Try("domain", "set", "devries.example", "--"+key, value).Err()
	})
	for _, other := range tc {
		current, err := other.API.DomainFilter(t.Context(), "devries.example")
		if err != nil {
			t.Fatal(err)
		}
		if i := slices.IndexFunc(current.Settings, func(s wire.FilterSetting) bool { return s.Key == key }); i < 0 || current.Settings[i].Value != value {
			t.Errorf("%s was set to %s on %s, and %s says %+v", key, value, s.Name(), other.Name(), current.Settings)
		}
	}
}

// checkExecutableQuarantined sends jansen an executable through s, whose build inspects attachments. All nodes must
// list it in the quarantine with the reason.
func (tc testCluster) checkExecutableQuarantined(t *testing.T, s *server) {
	t.Helper()
	snd := &sender{ledger: newLedger(), nodes: testCluster{s}}
	defer snd.quit()
	if accepted, reason := snd.sendTo("info@jansen.example", "From: a@sender.example\r\nContent-Type: application/octet-stream; name=setup.exe\r\n\r\nMZ\r\n"); !accepted {
		t.Fatal("it is not taken: ", reason)
	}
	for _, other := range tc {
		var reasons []string
		for m, err := range other.API.Quarantine(t.Context(), wire.Filter{Account: "jansen"}, client.Page{}) {
			if err != nil {
				t.Fatal(err)
			}
			reasons = append(reasons, m.Reason)
		}
		if len(reasons) != 1 || !strings.Contains(reasons[0], "setup.exe") {
			t.Errorf("%s has in quarantine: %q", other.Name(), reasons)
		}
	}
}

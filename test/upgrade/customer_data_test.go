package upgrade

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

// heldDomain is the remote domain for which the outbound mail of devries stays queued.
const heldDomain = "held.example"

var dkimKey = regexp.MustCompile(`p=[A-Za-z0-9+/=]{44,}`)

// spamMessage is a message that the filter classifies as spam.
const spamMessage = "From: Winner <a@sender.example>\r\nSubject: You have WON\r\n\r\n" +
	"Dear winner! Casino bonus, free spins, money, a million dollars: click\r\n" +
	"http://casino.example/win now! Cheap pills, credit, loan guaranteed!!!\r\n"

// addPopulatedCustomer adds the customer devries, whose data no test changes afterward. The node needs the settings
// of enableFeatures.
func (s *server) addPopulatedCustomer(t *testing.T) {
	t.Helper()
	ctx := t.Context()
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
	_, err = s.API.PutEntry(ctx, wire.ListPut{Whom: "spammer@example.net", Account: "devries"})
	step("block a sender", err)
	step("suspend", s.API.Suspend(ctx, wire.Suspension{Scope: "account/devries", Reason: "later"}))
	for _, spam := range []string{"accept", "quarantine"} {
		_, err = s.API.SetDomainFilter(ctx, "devries.example", wire.Filters{"spam": spam, "certain-spam": spam, "greylist": "off", "recipients": "off"})
		step("set the filter", err)
		for i := range 3 {
			s.mustAccept("info@devries.example", spamMessage+strings.Repeat("All work and no play.\r\n", 1+i*100))
		}
	}
	s.CLI("relay", "server", "add", "devries", "127.0.1.78")
	s.CLI("relay", "server", "add", "devries", "--name", "exchange", "--scram")
	s.CLI("forward", "add", "sales@devries.example", "--to", "jan@elsewhere.example", "--keep")
	s.Try("dkim", "add", "devries.example", "--ed25519") // fails because the record is not in DNS
	step("suspend", s.API.Suspend(ctx, wire.Suspension{Scope: "out/" + heldDomain, Reason: "later"}))
	for range 3 {
		if reply := submit(s.Addr("relay.listen"), "127.0.1.78", "anna@devries.example", "els@"+heldDomain, "From: anna@devries.example\r\n\r\nHello\r\n"); !accepted(reply) {
			t.Fatal("the relay replied: ", reply)
		}
	}
	s.CLI("relay", "server", "set", "devries", "exchange", "suspect", "--reason", "it was new")
	before := s.classify(t)
	for i := range 20 {
		_, err = s.API.TrainFilter(ctx, strings.NewReader(strings.Replace(trainingMessage, "Friday", fmt.Sprint("Friday ", i), 1)), "taught.eml", client.TrainOptions{As: wire.Spam, Account: "devries"}, nil)
		step("teach", err)
	}
	if after := s.classify(t); after == before {
		t.Fatalf("it has learned nothing: %s", after)
	}
	if data := s.dumpCustomerData(t); len(data) != 27 {
		t.Fatalf("want 3 messages in each of 3 queues, 9 history records and 9 other lines, got\n%s", strings.Join(data, "\n"))
	}
}

// trainingMessage is a message that the classifier does not consider spam until it is trained on it.
const trainingMessage = "From: a@sender.example\r\nTo: info@devries.example\r\nSubject: harbour trip\r\n\r\nThe ferry leaves on Friday; bring a thermos and wellingtons.\r\n" +
	"I think the others know, but please ask them.\r\n"

// classify returns the classifier's findings about trainingMessage that result from training. It omits the built-in
// model's details, which differ between releases.
func (s *server) classify(t *testing.T) string {
	t.Helper()
	for result, err := range s.API.TestFilter(t.Context(), strings.NewReader(trainingMessage), client.FilterTestOptions{To: "info@devries.example"}) {
		if err != nil {
			t.Fatal(err)
		}
		for _, stage := range result.Stages {
			if stage.Name == "words" {
				findings, _, _ := strings.Cut(fmt.Sprint(stage.Found), ", words: '")
				// Protocol version 13 words the same two findings differently.
				return strings.NewReplacer("similar to a message trained", "like a message that was taught", "match mail trained", "of what was taught").Replace(findings)
			}
		}
	}
	t.Fatal("the classifier was not asked")
	return ""
}

// dumpAccount describes what every release stores about devries: the account, its domain and its messages.
func (s *server) dumpAccount(t *testing.T) []string {
	t.Helper()
	a, err := s.API.Account(t.Context(), "devries")
	must(t, err)
	out := []string{fmt.Sprintf("account: %s %s %s", a.Login, a.Route, a.Created.UTC())}
	for _, d := range a.Domains {
		out = append(out, fmt.Sprintf("domain: %s %s", d.Name, d.Created.UTC()))
	}
	return slices.Concat(out, s.dumpQueue(t, "account/devries"), s.dumpQueue(t, "mailbox/devries"))
}

func (s *server) dumpQueue(t *testing.T, queue string) (out []string) {
	t.Helper()
	for m, err := range s.API.Messages(t.Context(), wire.Filter{Queue: queue}, client.Page{}) {
		must(t, err)
		out = append(out, fmt.Sprintf("%s: %s %d %s %s %s", queue, m.QueueID, m.ArrivalTime, m.Sender, m.Recipients[0].Address, s.bodySummary(t, m.QueueID)))
	}
	return out
}

func (s *server) bodySummary(t *testing.T, id string) string {
	t.Helper()
	var b bytes.Buffer
	must(t, s.API.Body(t.Context(), &b, id, false))
	return fmt.Sprintf("%d bytes, %x", b.Len(), sha256.Sum256(b.Bytes()))
}

// dumpCustomerData is like dumpAccount, and adds outbound and quarantined messages, history, list entries, classifier
// training, sending servers, forwards and the DKIM key. The fixtures in testdata contain its lines.
func (s *server) dumpCustomerData(t *testing.T) []string {
	t.Helper()
	out := append(s.dumpAccount(t), s.dumpQueue(t, "out/"+heldDomain)...)
	add := func(err error, format string, args ...any) {
		t.Helper()
		must(t, err)
		out = append(out, fmt.Sprintf(format, args...))
	}
	for m, err := range s.API.Quarantine(t.Context(), wire.Filter{Account: "devries"}, client.Page{}) {
		must(t, err)
		add(nil, "quarantined: %s %s %.1f %s %s %s", m.QueueID, m.Verdict, m.Score, m.Reason, m.Expires.UTC(), s.bodySummary(t, m.QueueID))
	}
	for h, err := range s.API.History(t.Context(), wire.HistoryFilter{Account: "devries"}, client.Page{}) {
		add(err, "history: %s %s %s %s", h.ID, h.Verdict, h.State, h.Reason)
	}
	for e, err := range s.API.Entries(t.Context(), client.ListFilter{Account: "devries"}) {
		add(err, "list: %s %s", e.List, e.Whom)
	}
	for r, err := range s.API.RelayServers(t.Context(), "devries", client.Page{}) {
		add(err, "sending server: %s %s %s", r.Server, r.Added.UTC(), r.By)
		if r.Trust != nil && r.Trust.By != "" {
			add(nil, "reputation: %s %s %s %s", r.Server, r.Trust.Status, r.Trust.By, r.Trust.Why)
		}
	}
	for f, err := range s.API.Forwards(t.Context(), "devries", client.Page{}) {
		add(err, "forward: %s %s %t %s %s", f.From, f.To, f.Keep, f.Added.UTC(), f.By)
	}
	key := dkimKey.FindString(s.Try("dkim", "show", "devries.example").Output())
	if key == "" {
		t.Error("devries has no DKIM key")
	}
	out = append(out, "DKIM key: "+key, "taught: "+s.classify(t))
	slices.Sort(out)
	return out
}

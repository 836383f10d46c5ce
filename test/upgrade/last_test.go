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

// casino is mail that nobody wants, and that the filter knows as such.
const casino = "From: Winner <a@sender.example>\r\nSubject: You have WON\r\n\r\n" +
	"Dear winner! Casino bonus, free spins, money, a million dollars: click\r\n" +
	"http://casino.example/win now! Cheap pills, credit, loan guaranteed!!!\r\n"

// One node after the other comes from the last release while mail passes. What customers have by
// then is the same afterwards, and what they can want since is refused until all nodes know it.
func TestARollingUpgradeFromTheLastRelease(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	program(t, last)
	f := newFleet(t, 3, last)
	l := newLedger()
	f.jansen(t, l.customer(t))
	filtered := true
	_, err := f[0].API.SetAccount(t.Context(), "jansen", wire.AccountPatch{Filtered: &filtered})
	if err == nil {
		_, err = f[0].API.SetDomainFilter(t.Context(), "jansen.example", wire.Filters{"spam": "accept", "certain-spam": "accept", "greylist": "off", "recipients": "off"})
	}
	if err != nil {
		t.Fatal(err)
	}
	f.devries(t)
	had := f[0].belongings(t)
	stop := make(chan struct{})
	wg := l.senders(f, 4, stop)

	f.upgrade(t, f[2], this)
	for _, leader := range []*server{f[0], f[2]} { // one of before, and one of now
		f.transfer(t, leader)
		err := f[2].maySend("192.0.2.77")
		if err == nil {
			t.Fatal("it was not refused")
		}
		wantWords(t, err.Error(), "runs an older build that does not support this change (command 71 needs protocol version 6, and the node has 5): upgrade it first, or remove it if it is permanently down")
		for i, s := range f {
			f.wants(t, s, "spam", []string{"reject", "tag", "quarantine"}[i])
		}
	}
	f.program(t, f[2])

	f.upgrade(t, f[0], this)
	f.upgrade(t, f[1], this)
	harness.Retry(t, "a customer's server may send", func() error { // the last to come may not have said yet what it knows
		return f[1].maySend("192.0.2.77")
	})
	close(stop)
	wg.Wait()

	// A node that goes back refuses the data directory.
	f[1].Stop()
	if err := f[2].maySend("192.0.2.78"); err != nil {
		t.Fatal(err)
	}
	f[1].use(last)
	wantWords(t, f[1].refuses(), "has format 7 and this build reads format 5")
	f[1].use(this)
	f[1].Start()
	f.settled(t)
	f.wants(t, f[1], "spam", "quarantine")

	l.audit(t)
	for _, s := range f {
		if has := s.belongings(t); has != had {
			t.Errorf("before the upgrade there was\n%s\nand on %s there is\n%s", had, s.Name(), has)
		}
	}
	for _, s := range f {
		s.Stop()
		s.sound(t, this)
	}
}

// devries is a customer with something of everything that the last release keeps.
func (f fleet) devries(t *testing.T) {
	t.Helper()
	ctx, s := t.Context(), f[0]
	step := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	_, err := s.API.AddAccount(ctx, wire.Account{Login: "devries", Route: "127.0.0.1:1", Filtered: true})
	step("add an account", err)
	_, err = s.API.AddDomain(ctx, wire.Domain{Name: "devries.example", Login: "devries"})
	step("add a domain", err)
	_, err = s.API.PutEntry(ctx, wire.ListPut{ListEntry: wire.ListEntry{Whom: "spammer@example.net", Account: "devries"}})
	step("block somebody", err)
	step("suspend", s.API.Suspend(ctx, wire.Suspension{Scope: "account/devries", Reason: "later"}))
	x := &sender{l: newLedger(), fleet: fleet{s}}
	defer x.hangUp()
	for _, spam := range []string{"accept", "quarantine"} {
		_, err = s.API.SetDomainFilter(ctx, "devries.example", wire.Filters{"spam": spam, "certain-spam": spam, "greylist": "off", "recipients": "off"})
		step("set the filter", err)
		for i := range 3 {
			if done, why := x.to("info@devries.example", casino+strings.Repeat("All work and no play.\r\n", 1+i*3000)); !done {
				t.Fatal("a letter is not taken: ", why)
			}
		}
	}
	before := s.judges(t)
	for i := range 20 {
		_, err = s.API.TeachFilter(ctx, strings.NewReader(strings.Replace(letter, "Friday", fmt.Sprint("Friday ", i), 1)), "taught.eml", client.Lesson{As: wire.Spam, Account: "devries"}, nil)
		step("teach", err)
	}
	if after := s.judges(t); after == before {
		t.Fatalf("it has learned nothing: %s", after)
	}
}

// letter is one that a filter does not mind until it is taught.
const letter = "From: a@sender.example\r\nTo: info@devries.example\r\nSubject: harbour trip\r\n\r\nThe ferry leaves on Friday; bring a thermos and wellingtons.\r\n" +
	"I think the others know, but please ask them.\r\n"

// judges is what the classifier says of the letter because of what it was taught. What it knows by itself is
// another thing in each release.
func (s *server) judges(t *testing.T) string {
	t.Helper()
	for trial, err := range s.API.TryFilter(t.Context(), strings.NewReader(letter), client.FilterTry{To: "info@devries.example"}) {
		if err != nil {
			t.Fatal(err)
		}
		for _, stage := range trial.Stages {
			if stage.Name == "words" {
				taught, _, _ := strings.Cut(fmt.Sprint(stage.Found), ", words: '")
				// The older build words the same two findings differently.
				return strings.NewReplacer("similar to a message trained", "like a message that was taught", "match mail trained", "of what was taught").Replace(taught)
			}
		}
	}
	t.Fatal("the classifier was not asked")
	return ""
}

// belongings are what devries has: mail in his queue and quarantine, with its texts, his history
// and lists, and what the filter was taught.
func (s *server) belongings(t *testing.T) string {
	t.Helper()
	var out []string
	note := func(err error, format string, args ...any) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, fmt.Sprintf(format, args...))
	}
	texts := func(id string) string {
		var b bytes.Buffer
		if err := s.API.Body(t.Context(), &b, id, false); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprintf("%d bytes, %x", b.Len(), b.Bytes()[b.Len()-8:])
	}
	for m, err := range s.API.Messages(t.Context(), wire.Filter{Queue: "account/devries"}, client.Page{}) {
		note(err, "waits: %s %s %s", m.QueueID, m.Sender, texts(m.QueueID))
	}
	for m, err := range s.API.Quarantine(t.Context(), wire.Filter{Account: "devries"}, client.Page{}) {
		note(err, "kept: %s %s %.1f %s %s %s", m.QueueID, m.Verdict, m.Score, m.Reason, m.Expires, texts(m.QueueID))
	}
	for h, err := range s.API.History(t.Context(), wire.HistoryFilter{Account: "devries"}, client.Page{}) {
		note(err, "history: %s %s %s %s", h.ID, h.Verdict, h.State, h.Reason)
	}
	for e, err := range s.API.Entries(t.Context(), client.ListFilter{Account: "devries"}) {
		note(err, "list: %s %s", e.List, e.Whom)
	}
	if len(out) != 13 {
		t.Errorf("of 3 messages in each queue, 6 rows of history and an entry there are %d", len(out))
	}
	out = append(out, "taught: "+s.judges(t))
	slices.Sort(out)
	return strings.Join(out, "\n")
}

// maySend registers a server of a customer for his mail to the world.
func (s *server) maySend(addr string) error {
	s.T.Helper()
	return s.Try("relay", "server", "add", "devries", addr).Err()
}

// wants sets it on one node, and sees it on all that know it.
func (f fleet) wants(t *testing.T, s *server, key, value string) {
	t.Helper()
	harness.Retry(t, key+" is "+value, func() error { // the last to come may not have said yet what it knows
		return s.Try("domain", "set", "devries.example", "--"+key, value).Err()
	})
	for _, other := range f {
		now, err := other.API.DomainFilter(t.Context(), "devries.example")
		if err != nil {
			t.Fatal(err)
		}
		if i := slices.IndexFunc(now.Settings, func(s wire.FilterSetting) bool { return s.Key == key }); i < 0 || now.Settings[i].Value != value {
			t.Errorf("%s was set to %s on %s, and %s says %+v", key, value, s.Name(), other.Name(), now.Settings)
		}
	}
}

// program sends jansen one, which a node that looks for them keeps; the others see why.
func (f fleet) program(t *testing.T, s *server) {
	t.Helper()
	x := &sender{l: newLedger(), fleet: fleet{s}}
	defer x.hangUp()
	if done, why := x.to("info@jansen.example", "From: a@sender.example\r\nContent-Type: application/octet-stream; name=setup.exe\r\n\r\nMZ\r\n"); !done {
		t.Fatal("it is not taken: ", why)
	}
	for _, other := range f {
		var kept []string
		for m, err := range other.API.Quarantine(t.Context(), wire.Filter{Account: "jansen"}, client.Page{}) {
			if err != nil {
				t.Fatal(err)
			}
			kept = append(kept, m.Reason)
		}
		if len(kept) != 1 || !strings.Contains(kept[0], "setup.exe") {
			t.Errorf("%s has in quarantine: %q", other.Name(), kept)
		}
	}
}

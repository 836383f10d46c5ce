package rulebook

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const noon = mail.Time(1_800_000_000_000_000)

func mustCompile(t testing.TB, id ID, spec Spec) *Matcher {
	t.Helper()
	spec, err := Normalize(spec, true)
	if err != nil {
		t.Fatal(err)
	}
	m, err := Compile(Rule{ID: id, Spec: spec})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestConditionsMatch(t *testing.T) {
	in := Mail{ToAccount: "jansen", From: "Anna@shop.example", To: "info@xn--bcker-gra.example", Queue: "account/jansen", NextHop: "mail.jansen.example",
		Client: netip.MustParseAddr("::ffff:192.0.2.7"), Helo: "mx.shop.example", Subject: "Your INVOICE (42) is überfällig"}
	out := Mail{FromAccount: "jansen", To: "bob@gmail.com", Queue: "out/gmail.com", NextHop: "gmail.com"}
	for _, c := range []struct {
		when Conditions
		want string // which of the messages in and out match
	}{
		{Conditions{}, "in out"},
		{Conditions{Account: "Jansen"}, "in out"},
		{Conditions{Account: "jansen", Direction: Sent}, "out"},
		{Conditions{Direction: Received}, "in"},
		{Conditions{Account: "pietersen"}, ""},
		{Conditions{Domain: "Bäcker.example."}, "in"},
		{Conditions{Domain: "*.com"}, "out"},
		{Conditions{Domain: "mail.com"}, ""},
		{Conditions{Sender: "shop.example"}, "in"},
		{Conditions{Sender: "@hop.example"}, ""},
		{Conditions{Sender: `"Anna" <anna@SHOP.example>`}, "in"},
		{Conditions{Sender: "nna@shop.example"}, ""},
		{Conditions{Sender: "<>"}, "out"},
		{Conditions{Sender: `/^\S{4}@/`}, "in"},
		{Conditions{Recipient: "b?b@*"}, "out"},
		{Conditions{Client: "192.0.2.99/24"}, "in"},
		{Conditions{Client: "[192.0.2.8]"}, ""},
		{Conditions{Client: "::ffff:192.0.2.0/120"}, "in"},
		{Conditions{Route: "out/Gmail.com"}, "out"},
		{Conditions{Route: "gmail.com"}, "out"},
		{Conditions{Route: "account/*"}, "in"},
		{Conditions{Route: "mail.jansen.example:2525"}, "in"},
		{Conditions{Helo: "*.shop.example"}, "in"},
		{Conditions{Subject: "invoice (4?) * ÜBER"}, "in"},
		{Conditions{Subject: "/^invoice/"}, ""},
		{Conditions{Account: "jansen", Sender: "shop.example", Client: "198.51.100.0/24"}, ""},
	} {
		m := mustCompile(t, 1, Spec{Action: Hold, When: c.when})
		if m.Matches(&in) != strings.Contains(c.want, "in") || m.Matches(&out) != strings.Contains(c.want, "out") {
			t.Errorf("%s: matches %v and %v, want %q", m.Spec.When, m.Matches(&in), m.Matches(&out), c.want)
		}
	}
}

func TestWhatCannotWorkIsRefusedWithItsCause(t *testing.T) {
	account := Conditions{Account: "jansen"}
	for want, spec := range map[string]Spec{
		"action: unknown value \"drop\"":       {Action: "drop", When: account},
		"all: ":                                {Action: Hold},
		"all: this rule would":                 {Action: Refuse, When: Conditions{Sender: "*@*", Client: "0.0.0.0/0", Subject: "/.*/", Direction: Sent}},
		"permanent: ":                          {Action: Limit, When: account, Permanent: true},
		"reply: hold and":                      {Action: Hold, When: account, Reply: "no"},
		"reply: must be one":                   {Action: Refuse, When: account, Reply: "no\r\n250 yes"},
		"rate: a limit":                        {Action: Limit, When: account, Rate: 5, Period: time.Second},
		"rate: applies only":                   {Action: Refuse, When: account, Rate: 5, Period: time.Hour},
		"action: a suspend":                    {Action: Suspend, When: Conditions{Client: "192.0.2.1"}},
		"route: a mailbox":                     {Action: Suspend, When: Conditions{Route: "mailbox/jansen"}},
		"route: invalid route \"quarantine/":   {Action: Hold, When: Conditions{Route: "quarantine/jansen"}},
		"subject: is checked":                  {Action: Refuse, When: Conditions{Subject: "x", Domain: "jansen.example"}},
		"subject: error":                       {Action: Hold, When: Conditions{Subject: "/(/"}},
		"subject: must not be empty":           {Action: Hold, When: Conditions{Subject: " ", Account: "jansen"}},
		"helo: must be one":                    {Action: Hold, When: Conditions{Helo: "\x1b[2J"}},
		"domain: invalid domain \"a.example,b": {Action: Hold, When: Conditions{Domain: "a.example,b.example"}},
		"sender: invalid address \"anna\"":     {Action: Hold, When: Conditions{Sender: "anna"}},
		"recipient: only":                      {Action: Hold, When: Conditions{Recipient: "<>"}},
		"client: ":                             {Action: Hold, When: Conditions{Client: "mx.example"}},
	} {
		if _, err := Normalize(spec, false); mail.KindOf(err) != mail.Invalid || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%+v: %v, want %s", spec, err, want)
		}
	}
}

func TestTemporaryRejectionPrecedesPermanent(t *testing.T) {
	when := Conditions{Sender: "shop.example"}
	permanent, temporary := mustCompile(t, 1, Spec{Action: Refuse, When: when, Permanent: true}), mustCompile(t, 2, Spec{Action: Refuse, When: when, Reply: "call us"})
	temporary.Until = noon
	rs, msg := RuleSet{Rules: []*Matcher{permanent, temporary}}, Mail{From: "a@shop.example"}
	if got := rs.RejectingRule(&msg, false, noon-1).Reply().String(); got != "451 4.7.1 call us (rule 2)" {
		t.Error(got)
	}
	if got := rs.RejectingRule(&msg, false, noon).Reply().String(); got != "550 5.7.1 message rejected by local policy (rule 1)" {
		t.Error(got)
	}
}

func TestNoHourHasMoreThanItsLimit(t *testing.T) {
	limit := Spec{Action: Limit, Rate: 10, Period: time.Hour}
	var stats Stats
	var passed []mail.Time
	for now := noon; now < noon.Add(10*time.Hour); now = now.Add(7 * time.Second) {
		if !stats.AtLimit(&limit, now) {
			stats.RecordAccepted(&limit, now)
			passed = append(passed, now)
		}
	}
	for i := 10; i < len(passed); i++ {
		if d := passed[i].Sub(passed[i-10]); d < time.Hour || d > 63*time.Minute {
			t.Fatalf("message %d came %s after the tenth before it", i, d)
		}
	}
	if len(passed) != 100 || len(stats.SlotCounts) > windowSlots+1 {
		t.Errorf("%d have passed; %d slots", len(passed), len(stats.SlotCounts))
	}
}

func newTx(t *testing.T) kv.Tx {
	store, err := kv.Open("rows", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	tx := store.Begin()
	t.Cleanup(func() { tx.Discard(); store.Close() })
	return tx
}

func TestThereAreOnlySoManyRulesAndNoNumberComesTwice(t *testing.T) {
	tx := newTx(t)
	add := func(n int) (Rule, error) {
		return Add{Spec: Spec{Action: Hold, When: Conditions{Helo: fmt.Sprint(n)}}, Reason: "why not"}.Apply(tx, noon)
	}
	for n := range MaxRules {
		if _, err := add(n); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := add(-1); mail.KindOf(err) != mail.Limit {
		t.Error(err)
	}
	kv.DeletePrefix(tx, []byte(rulePrefix))
	if r, err := add(0); err != nil || r.ID != MaxRules+1 {
		t.Error(r.ID, err)
	}
	if _, err := (Add{Spec: Spec{Action: Hold}, Reason: " "}).Apply(tx, noon); mail.KindOf(err) != mail.Invalid {
		t.Error("without a reason:", err)
	}
}

// The node that accepted the message may have matched it against a rule that has since ended.
func TestARuleThatHasEndedHoldsNothingMore(t *testing.T) {
	tx := newTx(t)
	Add{Spec: Spec{Action: Suspend}, Reason: "x"}.Apply(tx, noon)
	Add{Spec: Spec{Action: Hold}, Reason: "x", Lifetime: time.Hour}.Apply(tx, noon)
	for now, want := range map[mail.Time][3]ID{noon: {2, 2, 0}, noon.Add(time.Hour): {1, 0, 0}} {
		a := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: []spool.Target{{Queue: "out/a.example"}, {Queue: "mailbox/anna"}, {Queue: "quarantine/anna"}}}}
		if _, err := Evaluate(&spool.Txn{Tx: tx, Now: now}, []Match{{1, []int{0, 1, 2}}, {2, []int{0, 1, 2}}}, &a); err != nil {
			t.Fatal(err)
		}
		if got := [3]ID{HoldingRule(a.Copies[0].Hold), HoldingRule(a.Copies[1].Hold), HoldingRule(a.Copies[2].Hold)}; got != want {
			t.Errorf("held by %v, want %v", got, want)
		}
	}
}

// A reputation hold is released automatically when the sending server recovers, so a hold rule must replace it.
func TestHoldRuleReplacesReputationHold(t *testing.T) {
	hold, suspend, reputationHold := Rule{Spec: Spec{Action: Hold}}, Rule{Spec: Spec{Action: Suspend}}, &spool.Hold{By: relay.Actor}
	if !hold.CanReplaceHold(reputationHold) || suspend.CanReplaceHold(reputationHold) || hold.CanReplaceHold(&spool.Hold{By: "anna"}) {
		t.Error("only a hold rule may replace a hold, and only a reputation hold")
	}
}

func TestADamagedRuleStopsNoOtherAndCanBeRemoved(t *testing.T) {
	tx := newTx(t)
	Add{Spec: Spec{Action: Suspend}, Reason: "x"}.Apply(tx, noon)
	Add{Spec: Spec{Action: Hold}, Reason: "x"}.Apply(tx, noon)
	tx.Set(recordKey(rulePrefix, 1), []byte("junk"))
	if rules, damaged, err := (Reader{R: tx}).Rules(); len(rules) != 1 || damaged == nil || err != nil {
		t.Fatal(rules, damaged, err)
	}
	if r, err := (Remove{ID: 1}).Apply(tx, noon); err != nil || r.Stage != StageEnded || r.Spec.Action != Hold {
		t.Error(r, err)
	}
}

// Any Spec that Normalize accepts must compile and be usable for matching.
func FuzzNormalize(f *testing.F) {
	for _, s := range []string{"a@b.example", "*.bäcker.example", "/a+/", "<>", "out/x.example", "[::1]", "100/1h", "<", "@"} {
		f.Add(s, uint8(0))
		f.Add(s, uint8(2))
		f.Add(s, uint8(3))
	}
	f.Fuzz(func(t *testing.T, s string, which uint8) {
		ParseRate(s)
		ParseLifetime(s)
		var c Conditions
		*[]*string{&c.Sender, &c.Domain, &c.Route, &c.Client, &c.Subject}[which%5] = s
		spec, err := Normalize(Spec{Action: Hold, When: c}, true)
		if err != nil {
			return
		}
		m, err := Compile(Rule{Spec: spec})
		if err != nil {
			t.Fatal(err)
		}
		m.Matches(&Mail{From: mail.Address(s), To: mail.Address(s), Subject: s})
	})
}

package outbound_test

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// named is the answer to a recipient, as a code with its text; empty: he is taken.
func (w *signWorld) named(to mail.Address) string {
	w.t.Helper()
	err := w.desk.Recipient(w.t.Context(), relay.Envelope{Client: relay.Client{Login: "jansen"}}, to)
	var r *policy.Refusal
	if err != nil && !errors.As(err, &r) {
		w.t.Fatal(err)
	}
	if r == nil {
		return ""
	}
	return r.Reply.String()
}

func TestMailToADomainThatIsNotThereIsPutOffAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSignWorld(t)
		w.dns.mx["good.example"] = []string{"mx.good.example."}
		w.dns.a["host.example"] = []string{"192.0.2.1"}
		w.dns.mx["silent.example"] = []string{"."}
		w.dns.txt["words.example"] = []string{"v=spf1 -all"}
		for to, want := range map[mail.Address]string{
			"a@good.example":    "",
			"a@host.example":    "",
			"a@silent.example":  "556 5.1.10 <a@silent.example>: domain silent.example does not accept mail",
			"a@exmaple.example": "450 4.1.2 <a@exmaple.example>: domain exmaple.example does not exist",
			"a@words.example":   "450 4.1.2 <a@words.example>: domain words.example has no mail server",
			"a@[192.0.2.1]":     "554 5.1.2",
		} {
			if got := w.named(to); !strings.HasPrefix(got, want) || want == "" && got != "" {
				t.Errorf("%s: %q, not %q", to, got, want)
			}
		}
		w.dns.set(func() { w.dns.asked = 0; w.dns.mx["exmaple.example"] = []string{"mx.good.example."} })
		if got := w.named("b@exmaple.example"); got == "" || w.dns.asked != 0 {
			t.Errorf("the answer is not remembered: %q after %d questions", got, w.dns.asked)
		}
		time.Sleep(2 * time.Minute)
		if got := w.named("b@exmaple.example"); got != "" {
			t.Errorf("who has mended his domain gets no mail: %s", got)
		}
	})
}

// Web servers and scanners write as somebody whom only their own network knows.
func TestASenderWhomNobodyCanAnswerIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSignWorld(t)
		w.dns.mx["good.example"] = []string{"mx.good.example."}
		w.dns.mx["silent.example"] = []string{"."}
		w.apply(func(tx kv.Tx) error {
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}}.Apply(tx, w.now())
			if err == nil {
				_, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "jansen.example", Login: "jansen"}}}}.Apply(tx, w.now())
			}
			return err
		})
		lost := func(from mail.Address) bool {
			l := relay.Envelope{Client: relay.Client{Login: "jansen"}, From: from, To: []mail.Address{"anna@good.example"}}
			out, err := w.desk.Message(t.Context(), l, policy.Text{Open: func() io.Reader { return strings.NewReader(signText) }, Size: int64(len(signText))})
			if err != nil {
				t.Fatal(err)
			}
			return out.UnroutableSender
		}
		for from, want := range map[mail.Address]bool{
			"www-data@web01.internal":     true,
			"scanner@[192.168.1.20]":      true,
			"news@silent.example":         false, // it only sends, and says so
			"a@good.example":              false,
			"a@jansen.example":            false, // DNS does not have it yet, and we do
			"root@relay.provider.example": false,
			mail.Null:                     false,
		} {
			if got := lost(from); got != want {
				t.Errorf("%q: %t", from, got)
			}
		}
		w.dns.set(func() { w.dns.down = true })
		if lost("a@other.example") {
			t.Error("without DNS a sender is taken for lost")
		}
	})
}

func TestNobodyIsRefusedOrHeldUpWhileDNSIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSignWorld(t)
		w.dns.down = true
		if got := w.named("a@one.example"); got != "" {
			t.Errorf("without DNS: %s", got)
		}
		w.dns.set(func() { w.dns.down, w.dns.silent = false, true })
		began := time.Now()
		for i := range 100 {
			if got := w.named(mail.Address(fmt.Sprintf("a@d%d.example", i))); got != "" {
				t.Fatalf("without an answer: %s", got)
			}
		}
		if took := time.Since(began); took > 30*time.Second {
			t.Errorf("a client with a hundred recipients was held up for %s", took)
		}
	})
}

func TestADomainThatDoesNotLetUsSendIsRefusedOnlyIfTheProviderWants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSignWorld(t)
		w.apply(func(tx kv.Tx) error {
			_, err := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{IfVersion: directory.AnyVersion, Account: directory.Account{Login: "jansen"}}}}.Apply(tx, w.now())
			if err == nil {
				_, err = directory.PutDomains{By: "op", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion, Domain: directory.Domain{Name: "jansen.example", Login: "jansen"}}}}.Apply(tx, w.now())
			}
			return err
		})
		w.deps.Sources = func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("203.0.113.1")} }
		sends := func(policy string, from mail.Address) string {
			t.Helper()
			w.cfg.SPF.Policy = policy
			w.open()
			if err := w.desk.Sender(t.Context(), relay.Envelope{Client: relay.Client{Login: "jansen"}, From: from}, 0); err != nil {
				return err.Error()
			}
			return ""
		}
		const ours, others = mail.Address("info@jansen.example"), mail.Address("jansen@free.example")
		want := `550 5.7.23 the SPF record of jansen.example does not authorize this server; publish this TXT record: v=spf1 ip4:203.0.113.1 mx -all`
		w.dns.txt["jansen.example"] = []string{"v=spf1 mx -all"}
		w.dns.mx["jansen.example"] = []string{"mx.jansen.example"}
		w.dns.a["mx.jansen.example"] = []string{"192.0.2.10"}
		if got := sends("refuse", ours); got != want {
			t.Errorf("%q", got)
		}
		for _, c := range []struct {
			policy string
			from   mail.Address
		}{{"warn", ours}, {"refuse", others}, {"refuse", ""}} {
			if got := sends(c.policy, c.from); got != "" {
				t.Errorf("%s, from <%s>: %s", c.policy, c.from, got)
			}
		}
		w.dns.set(func() { w.dns.down = true })
		if got := sends("refuse", ours); got != "" {
			t.Errorf("without DNS: %s", got)
		}
		w.dns.set(func() { w.dns.down = false; w.dns.txt["jansen.example"] = []string{"v=spf1 ip4:203.0.113.0/24 -all"} })
		if got := sends("refuse", ours); got != "" {
			t.Errorf("with a right record: %s", got)
		}
	})
}

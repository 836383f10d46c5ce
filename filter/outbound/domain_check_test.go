package outbound_test

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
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
	"bsmtpd/mail/domaincheck"
)

// rcptReply returns the rejection reply for a recipient, or "" if it is accepted.
func (fx *fixture) rcptReply(to mail.Address) string {
	fx.t.Helper()
	err := fx.checker.CheckRecipient(fx.t.Context(), relay.Envelope{Client: relay.Client{Login: "jansen"}}, to)
	var r *policy.Rejection
	if err != nil && !errors.As(err, &r) {
		fx.t.Fatal(err)
	}
	if r == nil {
		return ""
	}
	return r.Reply.String()
}

func TestMailToNonexistentDomainIsDeferred(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.dns.mx["good.example"] = []string{"mx.good.example."}
		fx.dns.a["host.example"] = []string{"192.0.2.1"}
		fx.dns.mx["silent.example"] = []string{"."}
		fx.dns.txt["words.example"] = []string{"v=spf1 -all"}
		for to, want := range map[mail.Address]string{
			"a@good.example":    "",
			"a@host.example":    "",
			"a@silent.example":  "556 5.1.10 <a@silent.example>: domain silent.example does not accept mail",
			"a@exmaple.example": "450 4.1.2 <a@exmaple.example>: domain exmaple.example does not exist",
			"a@words.example":   "450 4.1.2 <a@words.example>: domain words.example has no mail server",
			"a@[192.0.2.1]":     "554 5.1.2",
		} {
			if got := fx.rcptReply(to); !strings.HasPrefix(got, want) || want == "" && got != "" {
				t.Errorf("%s: %q, not %q", to, got, want)
			}
		}
		fx.dns.update(func() { fx.dns.queries = 0; fx.dns.mx["exmaple.example"] = []string{"mx.good.example."} })
		if got := fx.rcptReply("b@exmaple.example"); got == "" || fx.dns.queries != 0 {
			t.Errorf("the answer is not remembered: %q after %d questions", got, fx.dns.queries)
		}
		time.Sleep(2 * time.Minute)
		if got := fx.rcptReply("b@exmaple.example"); got != "" {
			t.Errorf("mail is still deferred after the domain was fixed: %s", got)
		}
	})
}

// peerNode is an http.RoundTripper for another node of the cluster, with its own resolver.
type peerNode struct{ dns *fakeDNS }

func (p peerNode) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	domaincheck.Handler(p.dns)(w, r)
	return w.Result(), nil
}

// addPeer restarts the checker in a cluster of two, and returns the other node's resolver.
func (fx *fixture) addPeer() *fakeDNS {
	dns := &fakeDNS{mx: map[string][]string{}}
	fx.deps.Confirmer = domaincheck.NewConfirmer(&http.Client{Transport: peerNode{dns}}, func() []string { return []string{"n2"} })
	fx.start()
	return dns
}

func TestANullMXNeedsConfirmationForAnHour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		peer := fx.addPeer()
		fx.dns.mx["far.example"] = []string{"."}
		for i, step := range []struct {
			after  time.Duration
			peerMX string // or "down", or "" for NXDOMAIN
			want   string
		}{
			{0, ".", "556"},
			{2 * time.Minute, "", "450"},
			{2 * time.Minute, "down", "450"},
			{59 * time.Minute, "down", "450"},
			{2 * time.Minute, "mx.far.example.", ""},
			{2 * time.Minute, "down", "450"},
			{24 * time.Hour, "down", "450"},
			{time.Hour, "down", "556"},
		} {
			time.Sleep(step.after)
			peer.update(func() {
				clear(peer.mx)
				peer.down = step.peerMX == "down"
				if step.peerMX != "" {
					peer.mx["far.example"] = []string{step.peerMX}
				}
			})
			if code, _, _ := strings.Cut(fx.rcptReply("anna@far.example"), " "); code != step.want {
				t.Errorf("step %d: reply %q, want %q", i, code, step.want)
			}
		}
	})
}

// Web servers and document scanners use sender domains that exist only on their own network.
func TestUnroutableSenderIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.dns.mx["good.example"] = []string{"mx.good.example."}
		fx.dns.mx["silent.example"] = []string{"."}
		fx.apply(func(tx kv.Tx) error {
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}}.Apply(tx, fx.now())
			if err == nil {
				_, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "jansen.example", Login: "jansen"}}}}.Apply(tx, fx.now())
			}
			return err
		})
		isUnroutable := func(from mail.Address) bool {
			env := relay.Envelope{Client: relay.Client{Login: "jansen"}, From: from, To: []mail.Address{"anna@good.example"}}
			out, err := fx.checker.CheckMessage(t.Context(), env, policy.Message{Open: func() io.Reader { return strings.NewReader(testMessage) }, Size: int64(len(testMessage))})
			if err != nil {
				t.Fatal(err)
			}
			return out.UnroutableSender
		}
		for from, want := range map[mail.Address]bool{
			"www-data@web01.internal":     true,
			"scanner@[192.168.1.20]":      true,
			"news@silent.example":         false, // a send-only domain with a null MX
			"a@good.example":              false,
			"a@jansen.example":            false, // a customer domain that is not yet in DNS
			"root@relay.provider.example": false,
			mail.Null:                     false,
		} {
			if got := isUnroutable(from); got != want {
				t.Errorf("%q: %t", from, got)
			}
		}
		fx.dns.update(func() { fx.dns.down = true })
		if isUnroutable("a@other.example") {
			t.Error("without DNS a sender is taken for lost")
		}
	})
}

func TestNoRecipientIsRejectedOrDelayedWhileDNSIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.dns.down = true
		if got := fx.rcptReply("a@one.example"); got != "" {
			t.Errorf("without DNS: %s", got)
		}
		fx.dns.update(func() { fx.dns.down, fx.dns.hangs = false, true })
		start := time.Now()
		for i := range 100 {
			if got := fx.rcptReply(mail.Address(fmt.Sprintf("a@d%d.example", i))); got != "" {
				t.Fatalf("without an answer: %s", got)
			}
		}
		if took := time.Since(start); took > 30*time.Second {
			t.Errorf("a client with a hundred recipients was held up for %s", took)
		}
	})
}

func TestSPFFailureIsRejectedOnlyByPolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.apply(func(tx kv.Tx) error {
			_, err := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{IfVersion: directory.AnyVersion, Account: directory.Account{Login: "jansen"}}}}.Apply(tx, fx.now())
			if err == nil {
				_, err = directory.PutDomains{By: "op", Items: []directory.PutDomain{{IfVersion: directory.AnyVersion, Domain: directory.Domain{Name: "jansen.example", Login: "jansen"}}}}.Apply(tx, fx.now())
			}
			return err
		})
		fx.deps.SourceIPs = func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("203.0.113.1")} }
		mailReply := func(policy string, from mail.Address) string {
			t.Helper()
			fx.cfg.SPF.Policy = policy
			fx.start()
			if err := fx.checker.CheckSender(t.Context(), relay.Envelope{Client: relay.Client{Login: "jansen"}, From: from}, 0); err != nil {
				return err.Error()
			}
			return ""
		}
		const owned, unowned = mail.Address("info@jansen.example"), mail.Address("jansen@free.example")
		want := `550 5.7.23 the SPF record of jansen.example does not authorize this server; publish this TXT record: v=spf1 ip4:203.0.113.1 mx -all`
		fx.dns.txt["jansen.example"] = []string{"v=spf1 mx -all"}
		fx.dns.mx["jansen.example"] = []string{"mx.jansen.example"}
		fx.dns.a["mx.jansen.example"] = []string{"192.0.2.10"}
		if got := mailReply("refuse", owned); got != want {
			t.Errorf("%q", got)
		}
		for _, c := range []struct {
			policy string
			from   mail.Address
		}{{"warn", owned}, {"refuse", unowned}, {"refuse", ""}} {
			if got := mailReply(c.policy, c.from); got != "" {
				t.Errorf("%s, from <%s>: %s", c.policy, c.from, got)
			}
		}
		fx.dns.update(func() { fx.dns.down = true })
		if got := mailReply("refuse", owned); got != "" {
			t.Errorf("without DNS: %s", got)
		}
		fx.dns.update(func() { fx.dns.down = false; fx.dns.txt["jansen.example"] = []string{"v=spf1 ip4:203.0.113.0/24 -all"} })
		if got := mailReply("refuse", owned); got != "" {
			t.Errorf("with a right record: %s", got)
		}
		fx.dns.update(func() { clear(fx.dns.txt); clear(fx.dns.mx) })
		peer := fx.addPeer()
		if got := mailReply("refuse", owned); !strings.HasPrefix(got, "550 5.7.23") {
			t.Errorf("if two nodes deny the domain: %q", got)
		}
		peer.update(func() { peer.mx["jansen.example"] = []string{"mx.jansen.example"} })
		if got := mailReply("refuse", owned); got != "" {
			t.Errorf("if only this node denies the domain: %s", got)
		}
	})
}

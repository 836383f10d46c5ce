package filter_test

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// jansensServer is the address from which jansen submits mail.
const jansensServer = "192.0.2.10"

// openRelay accepts everything from jansensServer.
type openRelay struct{}

func (openRelay) Client(a netip.Addr) (relay.Client, bool, error) {
	return relay.Client{Login: "jansen"}, a.String() == jansensServer, nil
}
func (openRelay) Sender(context.Context, relay.Envelope, int64) error           { return nil }
func (openRelay) Recipient(context.Context, relay.Envelope, mail.Address) error { return nil }
func (openRelay) Message(context.Context, relay.Envelope, policy.Text) (relay.OutboundResult, error) {
	return relay.OutboundResult{}, nil
}

// withRelay runs a test with a relay, the provider's domain, and the customers jansen and bakker.
func withRelay(t *testing.T, test func(*world)) {
	tellIn(t, func(w *world) { w.relay, w.provider = openRelay{}, []mail.Domain{"provider.example"} }, nil, func(w *world) {
		w.customer("jansen", false)
		w.customer("bakker", true, "spoofing=strict")
		test(w)
	})
}

func writtenBy(author string) string {
	return strings.Replace(letter, "Anna <anna@world.example>", author, 1)
}

func TestMailBetweenCustomersGetsTheSpoofingCheck(t *testing.T) {
	withRelay(t, func(w *world) {
		w.dns.txt["_dmarc.jansen.example"] = "v=DMARC1; p=reject"
		w.dns.txt["_dmarc.provider.example"] = "v=DMARC1; p=reject"
		domain, mailbox := []string{"books@bakker.example"}, []string{"bakker@provider.example"}
		w.sends(jansensServer, "boss@bakker.example", writtenBy("boss@bakker.example"), domain, "550 5.7.1")
		w.sends(jansensServer, "jansen@provider.example", writtenBy("billing@provider.example"), mailbox, "550 5.7.1")
		w.sends(jansensServer, "jansen@provider.example", writtenBy(`"billing@provider.example" <jansen@provider.example>`), mailbox, "550 5.7.1")
		w.sends(jansensServer, "jansen@provider.example", writtenBy("(jansen@provider.example)\r\nSender: billing@provider.example"), mailbox, "550 5.7.1")
		for _, c := range []struct {
			from mail.Address
			text string
			to   []string
		}{
			{"info@jansen.example", writtenBy("info@jansen.example"), domain},
			{"jansen@provider.example", writtenBy("jansen@provider.example"), mailbox},
			{"info@jansen.example", writtenBy(`"jansen@provider.example" <info@jansen.example>`), mailbox},
			{"boss@bakker.example", w.signed("bakker.example", writtenBy("boss@bakker.example")), domain},
		} {
			w.sends(jansensServer, c.from, c.text, c.to, "250")
			if got := w.one(); got.queue.IsQuarantine() || strings.Contains(got.text, policy.SpamFlag) {
				t.Errorf("mail from <%s> is in %s:\n%s", c.from, got.queue, got.text)
			}
		}
	})
}

func TestMailThatACustomerForwardsBackDoesNotBounce(t *testing.T) {
	withRelay(t, func(w *world) {
		text := "Received: from mx.provider.example by mail.jansen.example; Sat, 1 Jan 2000 10:00:00 +0000\r\n" + writtenBy("boss@bakker.example")
		to := []string{"books@bakker.example"}
		w.sends(jansensServer, "boss@bakker.example", text, to, "250")
		if got := went(w.came()); got != "quarantine/bakker books@bakker.example" {
			t.Errorf("it goes to %s", got)
		}
		w.sends(stranger, anna, text, to, "550 5.7.1")
	})
}

func TestASubmissionWithoutASenderDomainIsDeferred(t *testing.T) {
	withRelay(t, func(w *world) {
		w.forwards()
		w.apply(func(tx kv.Tx) error { // now jansen's only domain is aligned with an unowned author too
			_, err := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "x.jansen.example", Login: "bakker"}}}}.Apply(tx, w.now())
			return err
		})
		for _, from := range []mail.Address{"billing@provider.example", ""} {
			w.sends(jansensServer, from, writtenBy("billing@provider.example, a@x.jansen.example"), []string{anna}, "451 4.7.1 the address in the From header")
		}
	})
}

func TestAForwardDoesNotBypassTheSpoofingCheck(t *testing.T) {
	withRelay(t, func(w *world) {
		w.forwards("info@jansen.example > books@bakker.example")
		for author, want := range map[string]string{"boss@bakker.example": "quarantine/bakker", "boss@jansen.example": "account/bakker"} {
			w.sends(jansensServer, mail.Address(author), writtenBy(author), jansen, "250")
			if got := went(w.came()); got != want+" books@bakker.example" {
				t.Errorf("mail from %s goes to %s", author, got)
			}
		}
	})
}

func TestBouncesReturnThroughTheCustomersDomain(t *testing.T) {
	withRelay(t, func(w *world) {
		w.forwards()
		w.sends(jansensServer, "bakker@provider.example", writtenBy("bakker@provider.example"), []string{anna}, "250")
		sender := w.one().copy.From
		if sender.Domain() != "jansen.example" {
			t.Fatalf("the envelope sender is <%s>", sender)
		}
		w.sends(stranger, "", letter, []string{string(sender)}, "250")
		if got := went(w.came()); got != "mailbox/bakker bakker@provider.example" {
			t.Errorf("the bounce goes to %s", got)
		}
		const other = "SRS0=abcd=ef=world.example=anna@jansen.example" // made by the customer's own server
		w.sends(stranger, "", letter, []string{other}, "250")
		if got := went(w.came()); got != "account/jansen "+other {
			t.Errorf("a bounce for the customer's own SRS address goes to %s", got)
		}
	})
}

func TestForwardsDoNotAuthenticateAForgedAuthor(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	withRelay(t, func(w *world) {
		w.sealer.Store(&policy.Sealer{Domain: "srs.provider.example", Selector: "s", Key: key})
		w.forwards("info@jansen.example > jan@else.example")
		w.dns.txt["world.example"] = "v=spf1 ip4:203.0.113.0/24 -all"
		forged := writtenBy("billing@provider.example")
		var returnAddress string
		for _, c := range []struct {
			client, text string
			domain       mail.Domain
		}{
			{stranger, forged, "jansen.example"},
			{jansensServer, forged, "jansen.example"},
			{stranger, w.signed("provider.example", forged), "srs.provider.example"},
			{jansensServer, writtenBy("jansen@provider.example"), "srs.provider.example"},
		} {
			w.sends(c.client, anna, c.text, jansen, "250")
			got := w.one()
			if sealed := strings.Contains(got.text, "ARC-Seal:"); got.copy.From.Domain() != c.domain || sealed != (c.domain != "jansen.example") {
				t.Errorf("from %s it leaves as <%s>:\n%s", c.client, got.copy.From, got.text)
			}
			returnAddress = string(got.copy.From)
		}
		// With a null sender, SPF would check the HELO name.
		w.sends(stranger, "", forged, []string{returnAddress}, "451 4.7.1")
		w.sends(stranger, "", writtenBy("billing@provider.example, a@jansen.example"), jansen, "250")
		if got := went(w.came()); got != "account/jansen info@jansen.example" {
			t.Errorf("without an unaligned domain it goes to %s", got)
		}
		w.dns.set(func() { w.dns.dead = "uncached.provider.example" })
		w.sends(stranger, "", writtenBy("billing@uncached.provider.example, a@jansen.example"), jansen, "451 4.7.1 the address in the From header")
	})
}

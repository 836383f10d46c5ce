package filter_test

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"io"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// jansensServer is the address from which jansen submits mail.
const jansensServer = "192.0.2.10"

// openRelay accepts everything from jansensServer.
type openRelay struct{}

func (openRelay) LookupClient(a netip.Addr) (relay.Client, bool, error) {
	return relay.Client{Login: "jansen"}, a.String() == jansensServer, nil
}
func (r openRelay) LookupExclusiveClient(a netip.Addr) (relay.Client, bool, error) {
	return r.LookupClient(a)
}
func (openRelay) CheckSender(context.Context, relay.Envelope, int64) error           { return nil }
func (openRelay) CheckRecipient(context.Context, relay.Envelope, mail.Address) error { return nil }
func (openRelay) FollowsMX(context.Context, mail.Login, *recipient.Result) bool      { return false }
func (openRelay) CheckAuthors(relay.Envelope, func() io.Reader) error                { return nil }
func (openRelay) CheckMessage(context.Context, relay.Envelope, policy.Message) (relay.OutboundResult, error) {
	return relay.OutboundResult{}, nil
}

// withRelay runs a test with a relay, the provider's domain, and the customers jansen and bakker.
func withRelay(t *testing.T, test func(*fixture)) {
	runCustomFixture(t, func(fx *fixture) { fx.relay, fx.provider = openRelay{}, []mail.Domain{"provider.example"} }, nil, func(fx *fixture) {
		fx.addCustomer("jansen", false)
		fx.addCustomer("bakker", true, "spoofing=strict")
		test(fx)
	})
}

func messageFrom(author string) string {
	return strings.Replace(sampleMessage, "Anna <anna@world.example>", author, 1)
}

func TestMailBetweenCustomersGetsTheSpoofingCheck(t *testing.T) {
	withRelay(t, func(fx *fixture) {
		fx.dns.txt["_dmarc.jansen.example"] = "v=DMARC1; p=reject"
		fx.dns.txt["_dmarc.provider.example"] = "v=DMARC1; p=reject"
		domain, mailbox := []string{"books@bakker.example"}, []string{"bakker@provider.example"}
		fx.sendExpect(jansensServer, "boss@bakker.example", messageFrom("boss@bakker.example"), domain, "550 5.7.1")
		fx.sendExpect(jansensServer, "jansen@provider.example", messageFrom("billing@provider.example"), mailbox, "550 5.7.1")
		fx.sendExpect(jansensServer, "jansen@provider.example", messageFrom(`"billing@provider.example" <jansen@provider.example>`), mailbox, "550 5.7.1")
		fx.sendExpect(jansensServer, "jansen@provider.example", messageFrom("(jansen@provider.example)\r\nSender: billing@provider.example"), mailbox, "550 5.7.1")
		for _, c := range []struct {
			from mail.Address
			msg  string
			to   []string
		}{
			{"info@jansen.example", messageFrom("info@jansen.example"), domain},
			{"jansen@provider.example", messageFrom("jansen@provider.example"), mailbox},
			{"info@jansen.example", messageFrom(`"jansen@provider.example" <info@jansen.example>`), mailbox},
			{"boss@bakker.example", fx.signDKIM("bakker.example", messageFrom("boss@bakker.example")), domain},
		} {
			fx.sendExpect(jansensServer, c.from, c.msg, c.to, "250")
			if got := fx.takeOne(); got.queue.IsQuarantine() || strings.Contains(got.data, policy.SpamFlag) {
				t.Errorf("mail from <%s> is in %s:\n%s", c.from, got.queue, got.data)
			}
		}
	})
}

func TestMailThatACustomerForwardsBackDoesNotBounce(t *testing.T) {
	withRelay(t, func(fx *fixture) {
		msg := "Received: from mx.provider.example by mail.jansen.example; Sat, 1 Jan 2000 10:00:00 +0000\r\n" + messageFrom("boss@bakker.example")
		to := []string{"books@bakker.example"}
		fx.sendExpect(jansensServer, "boss@bakker.example", msg, to, "250")
		if got := destinations(fx.takeCopies()); got != "quarantine/bakker books@bakker.example" {
			t.Errorf("it goes to %s", got)
		}
		fx.sendExpect(externalIP, anna, msg, to, "550 5.7.1")
	})
}

func TestASubmissionWithoutASenderDomainIsDeferred(t *testing.T) {
	withRelay(t, func(fx *fixture) {
		fx.addForwards()
		fx.apply(func(tx kv.Tx) error { // now jansen's only domain is aligned with an unowned author too
			_, err := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "x.jansen.example", Login: "bakker"}}}}.Apply(tx, fx.now())
			return err
		})
		for _, from := range []mail.Address{"billing@provider.example", ""} {
			fx.sendExpect(jansensServer, from, messageFrom("billing@provider.example, a@x.jansen.example"), []string{anna}, "451 4.7.1 the address in the From header")
		}
	})
}

func TestAForwardDoesNotBypassTheSpoofingCheck(t *testing.T) {
	withRelay(t, func(fx *fixture) {
		fx.addForwards("info@jansen.example > books@bakker.example")
		for author, want := range map[string]string{"boss@bakker.example": "quarantine/bakker", "boss@jansen.example": "account/bakker"} {
			fx.sendExpect(jansensServer, mail.Address(author), messageFrom(author), jansen, "250")
			if got := destinations(fx.takeCopies()); got != want+" books@bakker.example" {
				t.Errorf("mail from %s goes to %s", author, got)
			}
		}
	})
}

func TestBouncesReturnThroughTheCustomersDomain(t *testing.T) {
	withRelay(t, func(fx *fixture) {
		fx.addForwards()
		fx.sendExpect(jansensServer, "bakker@provider.example", messageFrom("bakker@provider.example"), []string{anna}, "250")
		sender := fx.takeOne().copy.From
		if sender.Domain() != "jansen.example" {
			t.Fatalf("the envelope sender is <%s>", sender)
		}
		fx.sendExpect(externalIP, "", sampleMessage, []string{string(sender)}, "250")
		if got := destinations(fx.takeCopies()); got != "mailbox/bakker bakker@provider.example" {
			t.Errorf("the bounce goes to %s", got)
		}
		const other = "SRS0=abcd=ef=world.example=anna@jansen.example" // made by the customer's own server
		fx.sendExpect(externalIP, "", sampleMessage, []string{other}, "250")
		if got := destinations(fx.takeCopies()); got != "account/jansen "+other {
			t.Errorf("a bounce for the customer's own SRS address goes to %s", got)
		}
	})
}

func TestForwardsDoNotAuthenticateAForgedAuthor(t *testing.T) {
	key, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Fatal(err)
	}
	withRelay(t, func(fx *fixture) {
		fx.sealer.Store(&policy.Sealer{Domain: "srs.provider.example", Selector: "s", Key: key})
		fx.addForwards("info@jansen.example > jan@else.example", "kept@jansen.example > jan@else.example keep")
		fx.dns.txt["world.example"] = "v=spf1 ip4:203.0.113.0/24 -all"
		forged := messageFrom("billing@provider.example")
		var returnAddress string
		for _, c := range []struct {
			client, msg string
			domain      mail.Domain
		}{
			{externalIP, forged, "jansen.example"},
			{jansensServer, forged, "jansen.example"},
			{externalIP, fx.signDKIM("provider.example", forged), "srs.provider.example"},
			{jansensServer, messageFrom("jansen@provider.example"), "srs.provider.example"},
		} {
			fx.sendExpect(c.client, anna, c.msg, jansen, "250")
			got := fx.takeOne()
			if sealed := strings.Contains(got.data, "ARC-Seal:"); got.copy.From.Domain() != c.domain || sealed != (c.domain != "jansen.example") {
				t.Errorf("from %s it leaves as <%s>:\n%s", c.client, got.copy.From, got.data)
			}
			returnAddress = string(got.copy.From)
		}
		// With a null sender, SPF would check the HELO name.
		fx.sendExpect(externalIP, "", forged, []string{returnAddress}, "451 4.7.1")
		// Without an unaligned domain, only a forward that keeps a copy accepts the message.
		fx.sendExpect(externalIP, "", messageFrom("billing@provider.example, a@jansen.example"), jansen, "451 4.7.1")
		fx.sendExpect(externalIP, "", messageFrom("billing@provider.example, a@jansen.example"), []string{"kept@jansen.example"}, "250")
		if got := destinations(fx.takeCopies()); got != "account/jansen kept@jansen.example" {
			t.Errorf("without an unaligned domain it goes to %s", got)
		}
		fx.dns.update(func() { fx.dns.hangOn = "uncached.provider.example" })
		fx.sendExpect(externalIP, "", messageFrom("billing@uncached.provider.example, a@jansen.example"), jansen, "451 4.7.1 the address in the From header")
	})
}

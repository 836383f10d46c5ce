package filter_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/delivery/forward"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/srs"
)

// newForwarder returns a Forwarder with the SRS domain srs.provider.example.
func (fx *fixture) newForwarder(dir directory.Reader) *forward.Forwarder {
	return forward.New(forward.Config{SRSDomain: "srs.provider.example", MaxForwards: 10},
		forward.Deps{Hostname: "mx.provider.example", Relay: relay.Reader{R: fx.db}, Directory: dir, Now: fx.now,
			SealerFor: func(context.Context, mail.Domain) (*policy.Sealer, error) { return fx.sealer.Load(), nil }})
}

// addForwards creates an SRS key and the given forwards, each written as "from > to to keep".
func (fx *fixture) addForwards(all ...string) {
	fx.t.Helper()
	fx.apply(func(tx kv.Tx) error {
		_, err := relay.PutSRSKey{Secret: []byte("sixteen characters")}.Apply(tx, fx.now())
		for _, text := range all {
			from, rest, _ := strings.Cut(text, " > ")
			c := relay.PutForward{From: mail.Address(from), MaxForwards: 10, By: "op"}
			login, _, _ := strings.Cut(string(c.From.Domain()), ".")
			c.Login = mail.Login(login)
			for to := range strings.FieldsSeq(rest) {
				if c.KeepCopy = to == "keep"; !c.KeepCopy {
					c.To = append(c.To, mail.Address(to))
				}
			}
			_, _, perr := c.Apply(tx, fx.now())
			err = errors.Join(err, perr)
		}
		return err
	})
}

// destinations formats the queue and recipients of each copy, as in "out/else.example jan@else.example".
func destinations(copies []storedCopy) string {
	var out []string
	for _, c := range copies {
		var to []string
		for _, r := range c.to {
			to = append(to, string(r.Address))
		}
		out = append(out, string(c.queue)+" "+strings.Join(to, ","))
	}
	slices.Sort(out)
	return strings.Join(out, "; ")
}

func TestForwardedMailUsesSRS(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.addCustomer("piet", false)
		fx.addForwards("info@jansen.example > jan@else.example", "sales@jansen.example > jan@else.example info@piet.example keep")
		fx.dns.txt["world.example"] = "v=spf1 ip4:203.0.113.0/24 -all"
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		c := fx.takeOne()
		if destinations([]storedCopy{c}) != "out/else.example jan@else.example" || c.to[0].Original != "rfc822;info@jansen.example" || c.copy.Sender == nil || c.copy.Sender.Login != "jansen" || !c.copy.Sender.Forwarded {
			t.Errorf("the copy is %+v", c)
		}
		if !strings.HasSuffix(c.data, sampleMessage) || !strings.HasPrefix(c.data, "Delivered-To: info@jansen.example\r\n") {
			t.Errorf("the message has become\n%s", c.data)
		}
		if !strings.HasSuffix(string(c.copy.From), "=world.example=anna@srs.provider.example") {
			t.Errorf("it leaves in the name of %s", c.copy.From)
		}

		// The SRS address accepts DSNs and routes them to the original sender. It rejects everything else.
		srsAddr := []string{string(c.copy.From)}
		fx.sendExpect("192.0.2.99", "", sampleMessage, []string{strings.ToLower(srsAddr[0])}, "250")
		if got := destinations(fx.takeCopies()); got != "out/world.example anna@world.example" {
			t.Errorf("a notification goes to %s", got)
		}
		fx.sendExpect("192.0.2.99", "x@spam.example", sampleMessage, srsAddr, "550 5.7.1")
		fx.sendExpect("192.0.2.99", "", sampleMessage, []string{strings.Replace(srsAddr[0], "anna", "boss", 1)}, "550 5.1.1")
		fx.sendExpect("192.0.2.99", "", sampleMessage, []string{"SRS0=AAAAAA=KI=world.example=anna@nowhere.example"}, "554 5.7.1")
		time.Sleep(srs.MaxAge + 48*time.Hour)
		fx.sendExpect("192.0.2.99", "", sampleMessage, srsAddr, "550 5.1.1")

		fx.sendExpect(externalIP, anna, sampleMessage, []string{"info@jansen.example", "sales@jansen.example"}, "250")
		if got := destinations(fx.takeCopies()); got != "account/jansen sales@jansen.example; account/piet info@piet.example; out/else.example jan@else.example" {
			t.Errorf("a message for two forwards goes to %s", got)
		}
	})
}

func TestForgedSenderGetsNoBackscatter(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.addForwards("info@jansen.example > jan@else.example")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250") // no SPF record authorizes this client
		if c := fx.takeOne(); c.copy.From != "postmaster@srs.provider.example" || c.to[0].Notify != mail.NotifyNever {
			t.Errorf("it leaves in the name of %s, notify %d", c.copy.From, c.to[0].Notify)
		}
		fx.apply(func(tx kv.Tx) error {
			a := directory.Account{Login: "jansen", Filtered: true, Contact: "boss@office.example"}
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, fx.now())
			return err
		})
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		if c := fx.takeOne(); !strings.Contains(string(c.copy.From), "=office.example=boss@") || !c.to[0].Notify.OnFailure() {
			t.Errorf("it leaves in the name of %s, notify %d", c.copy.From, c.to[0].Notify)
		}
		fx.sendExpect(externalIP, anna, fx.signDKIM("world.example", sampleMessage), jansen, "250")
		if c := fx.takeOne(); !strings.Contains(string(c.copy.From), "=world.example=anna@") {
			t.Errorf("with the sender's DKIM signature, the forward has envelope sender %s", c.copy.From)
		}
		fx.sendExpect(externalIP, "", sampleMessage, jansen, "250")
		if c := fx.takeOne(); c.copy.From != "" {
			t.Errorf("a notification leaves in the name of %s", c.copy.From)
		}
		fx.addCustomer("piet", false)
		fx.sendExpect(externalIP, "piet@piet.example", sampleMessage, jansen, "250")
		if c := fx.takeOne(); !strings.Contains(string(c.copy.From), "=office.example=boss@") {
			t.Errorf("mail with a forged customer sender is forwarded with sender %s", c.copy.From)
		}
	})
}

func TestTheFilterDecidesBeforeMailIsForwarded(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "greylist=on")
		fx.addForwards("info@jansen.example > jan@else.example", "sales@jansen.example > jan@else.example keep")
		both := []string{"info@jansen.example", "sales@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "452 4.7.1")
		fx.setPolicy("jansen", "greylist=off", "recipients=required") // a forwarded address is not verified with the customer's server
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		fx.setPolicy("jansen", "recipients=off")
		fx.takeCopies()
		fx.dns.txt["_dmarc.bank.example"] = "v=DMARC1; p=reject"
		forged := strings.Replace(sampleMessage, "<anna@world.example>", "<service@bank.example>", 1)
		fx.sendExpect(externalIP, anna, forged, both, "250")
		if got := destinations(fx.takeCopies()); got != "quarantine/jansen info@jansen.example,sales@jansen.example" {
			t.Errorf("what is kept from the customer goes to %s", got)
		}
		fx.sendExpect(externalIP, anna, "List-Id: <orders.world.example>\r\n"+forged, both, "250")
		if got := destinations(fx.takeCopies()); got != "account/jansen sales@jansen.example; quarantine/jansen info@jansen.example" {
			t.Errorf("what would be marked goes to %s", got)
		}
	})
}

func TestMailThatComesBackStaysWithItsCustomer(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", false)
		fx.addCustomer("piet", false)
		fx.addForwards("@jansen.example > jan@else.example", "info@piet.example > piet@else.example")
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		looped := fx.takeOne().data
		fx.sendExpect(externalIP, anna, looped, jansen, "250")
		if got := destinations(fx.takeCopies()); got != "account/jansen info@jansen.example" {
			t.Errorf("the second time it goes to %s", got)
		}
		fx.sendExpect(externalIP, anna, looped, []string{"info@piet.example"}, "250")
		if got := destinations(fx.takeCopies()); got != "out/else.example piet@else.example" {
			t.Errorf("mail for another address is routed to %s", got)
		}
	})
}

func TestLongSenderGetsSRSToken(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", false)
		fx.addForwards("info@jansen.example > jan@else.example")
		fx.dns.txt["mail.newsletter.example"] = "v=spf1 ip4:203.0.113.0/24 -all"
		long := mail.Address(fmt.Sprintf("bounce-%s@mail.newsletter.example", strings.Repeat("0123456789", 5)))
		fx.sendExpect(externalIP, long, sampleMessage, jansen, "250")
		if c := fx.takeOne(); c.copy.OriginalFrom != long || len(c.copy.From.Local()) > srs.MaxLocal {
			t.Errorf("it leaves in the name of %s, for %s", c.copy.From, c.copy.OriginalFrom)
		}
	})
}

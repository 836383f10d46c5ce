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

// forwarding is that of a node without domains of the provider.
func (w *world) forwarding(dir directory.Reader) *forward.Desk {
	return forward.New(forward.Config{SRSDomain: "srs.provider.example", MaxForwards: 10},
		forward.Deps{Hostname: "mx.provider.example", Relay: relay.Reader{R: w.db}, Directory: dir, Now: w.now,
			Sealer: func(context.Context, mail.Domain) (*policy.Sealer, error) { return w.sealer.Load(), nil }})
}

// forwards makes forwards, each as "from > to to keep", and the key that they need.
func (w *world) forwards(all ...string) {
	w.t.Helper()
	w.apply(func(tx kv.Tx) error {
		_, err := relay.PutKey{Secret: []byte("sixteen characters")}.Apply(tx, w.now())
		for _, text := range all {
			from, rest, _ := strings.Cut(text, " > ")
			c := relay.PutForward{From: mail.Address(from), MaxForwards: 10, By: "op"}
			login, _, _ := strings.Cut(string(c.From.Domain()), ".")
			c.Login = mail.Login(login)
			for _, to := range strings.Fields(rest) {
				if c.KeepCopy = to == "keep"; !c.KeepCopy {
					c.To = append(c.To, mail.Address(to))
				}
			}
			_, _, perr := c.Apply(tx, w.now())
			err = errors.Join(err, perr)
		}
		return err
	})
}

// went tells where copies have gone: "out/else.example jan@else.example".
func went(copies []stored) string {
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

func TestForwardedMailLeavesInAnotherName(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("jansen", true)
		w.customer("piet", false)
		w.forwards("info@jansen.example > jan@else.example", "sales@jansen.example > jan@else.example info@piet.example keep")
		w.dns.txt["world.example"] = "v=spf1 ip4:203.0.113.0/24 -all"
		w.sends(stranger, anna, letter, jansen, "250")
		c := w.one()
		if went([]stored{c}) != "out/else.example jan@else.example" || c.to[0].Original != "rfc822;info@jansen.example" || c.copy.Sender == nil || c.copy.Sender.Login != "jansen" || !c.copy.Sender.Forwarded {
			t.Errorf("the copy is %+v", c)
		}
		if !strings.HasSuffix(c.text, letter) || !strings.HasPrefix(c.text, "Delivered-To: info@jansen.example\r\n") {
			t.Errorf("the message has become\n%s", c.text)
		}
		if !strings.HasSuffix(string(c.copy.From), "=world.example=anna@srs.provider.example") {
			t.Errorf("it leaves in the name of %s", c.copy.From)
		}

		// What the next server has to say goes back, and nothing else does.
		back := []string{string(c.copy.From)}
		w.sends("192.0.2.99", "", letter, []string{strings.ToLower(back[0])}, "250")
		if got := went(w.came()); got != "out/world.example anna@world.example" {
			t.Errorf("a notification goes to %s", got)
		}
		w.sends("192.0.2.99", "x@spam.example", letter, back, "550 5.7.1")
		w.sends("192.0.2.99", "", letter, []string{strings.Replace(back[0], "anna", "boss", 1)}, "550 5.1.1")
		w.sends("192.0.2.99", "", letter, []string{"SRS0=AAAAAA=KI=world.example=anna@nowhere.example"}, "554 5.7.1")
		time.Sleep(srs.Life + 48*time.Hour)
		w.sends("192.0.2.99", "", letter, back, "550 5.1.1")

		w.sends(stranger, anna, letter, []string{"info@jansen.example", "sales@jansen.example"}, "250")
		if got := went(w.came()); got != "account/jansen sales@jansen.example; account/piet info@piet.example; out/else.example jan@else.example" {
			t.Errorf("a message for two forwards goes to %s", got)
		}
	})
}

func TestNobodyHearsOfMailThatIsForgedInHisName(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("jansen", true)
		w.forwards("info@jansen.example > jan@else.example")
		w.sends(stranger, anna, letter, jansen, "250") // no record says that she sends from there
		if c := w.one(); c.copy.From != "postmaster@srs.provider.example" || c.to[0].Notify != mail.NotifyNever {
			t.Errorf("it leaves in the name of %s, notify %d", c.copy.From, c.to[0].Notify)
		}
		w.apply(func(tx kv.Tx) error {
			a := directory.Account{Login: "jansen", Filtered: true, Contact: "boss@office.example"}
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, w.now())
			return err
		})
		w.sends(stranger, anna, letter, jansen, "250")
		if c := w.one(); !strings.Contains(string(c.copy.From), "=office.example=boss@") || !c.to[0].Notify.OnFailure() {
			t.Errorf("it leaves in the name of %s, notify %d", c.copy.From, c.to[0].Notify)
		}
		w.sends(stranger, anna, w.signed("world.example", letter), jansen, "250")
		if c := w.one(); !strings.Contains(string(c.copy.From), "=world.example=anna@") {
			t.Errorf("signed by her, it leaves in the name of %s", c.copy.From)
		}
		w.sends(stranger, "", letter, jansen, "250")
		if c := w.one(); c.copy.From != "" {
			t.Errorf("a notification leaves in the name of %s", c.copy.From)
		}
		w.customer("piet", false)
		w.sends(stranger, "piet@piet.example", letter, jansen, "250")
		if c := w.one(); !strings.Contains(string(c.copy.From), "=office.example=boss@") {
			t.Errorf("what a stranger sends as a customer leaves in the name of %s", c.copy.From)
		}
	})
}

func TestTheFilterDecidesBeforeMailIsForwarded(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("jansen", true, "greylist=on")
		w.forwards("info@jansen.example > jan@else.example", "sales@jansen.example > jan@else.example keep")
		both := []string{"info@jansen.example", "sales@jansen.example"}
		w.sends(stranger, anna, letter, jansen, "452 4.7.1")
		w.wants("jansen", "greylist=off", "recipients=required") // his server need not know the address, nor be there
		w.sends(stranger, anna, letter, jansen, "250")
		w.wants("jansen", "recipients=off")
		w.came()
		w.dns.txt["_dmarc.bank.example"] = "v=DMARC1; p=reject"
		forged := strings.Replace(letter, "<anna@world.example>", "<service@bank.example>", 1)
		w.sends(stranger, anna, forged, both, "250")
		if got := went(w.came()); got != "quarantine/jansen info@jansen.example,sales@jansen.example" {
			t.Errorf("what is kept from the customer goes to %s", got)
		}
		w.sends(stranger, anna, "List-Id: <orders.world.example>\r\n"+forged, both, "250")
		if got := went(w.came()); got != "account/jansen sales@jansen.example; quarantine/jansen info@jansen.example" {
			t.Errorf("what would be marked goes to %s", got)
		}
	})
}

func TestMailThatComesBackStaysWithItsCustomer(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("jansen", false)
		w.customer("piet", false)
		w.forwards("@jansen.example > jan@else.example", "info@piet.example > piet@else.example")
		w.sends(stranger, anna, letter, jansen, "250")
		again := w.one().text
		w.sends(stranger, anna, again, jansen, "250")
		if got := went(w.came()); got != "account/jansen info@jansen.example" {
			t.Errorf("the second time it goes to %s", got)
		}
		w.sends(stranger, anna, again, []string{"info@piet.example"}, "250")
		if got := went(w.came()); got != "out/else.example piet@else.example" {
			t.Errorf("for somebody else it goes to %s", got)
		}
		// Each copy leaves on behalf of one customer.
		w.sends(stranger, anna, letter, []string{"info@jansen.example", "info@piet.example", "x@piet.example"}, "452 4.5.3", "250")
		if got := went(w.came()); got != "account/piet x@piet.example; out/else.example jan@else.example" {
			t.Errorf("for two customers who forward to one domain it goes to %s", got)
		}
	})
}

func TestALongSenderLeavesWithAName(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("jansen", false)
		w.forwards("info@jansen.example > jan@else.example")
		w.dns.txt["mail.newsletter.example"] = "v=spf1 ip4:203.0.113.0/24 -all"
		long := mail.Address(fmt.Sprintf("bounce-%s@mail.newsletter.example", strings.Repeat("0123456789", 5)))
		w.sends(stranger, long, letter, jansen, "250")
		if c := w.one(); c.copy.OriginalFrom != long || len(c.copy.From.Local()) > srs.MaxLocal {
			t.Errorf("it leaves in the name of %s, for %s", c.copy.From, c.copy.OriginalFrom)
		}
	})
}

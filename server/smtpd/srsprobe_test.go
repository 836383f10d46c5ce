package smtpd

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// srsForwarder treats every address that starts with "SRS0=" as valid.
type srsForwarder struct{ noopForwarder }

func (srsForwarder) ReverseSRS(to mail.Address) (mail.Address, error) {
	if strings.HasPrefix(string(to), "SRS0=") {
		return "anna@world.example", nil
	}
	return "", nil
}

// upstreamEverywhere makes every client an upstream MX host.
type upstreamEverywhere struct{ noopFilter }

func (upstreamEverywhere) IsUpstreamMX(netip.Addr) bool { return true }

func withSRS(t *testing.T, filter Filter) *fixture {
	f := newFixture(t)
	f.filter = filter
	f.beforeListen = func(s *Server) {
		mx := s.listeners[0].handler.(mxHandler)
		mx.forwarder = srsForwarder{}
		s.listeners[0].handler, s.deps.OnRejected = mx, func(history.Attempt) {}
	}
	return f.serve()
}

func TestSRSAddressCanBeVerifiedButTakesNoMail(t *testing.T) {
	f := withSRS(t, nil)
	for _, srs := range []string{"SRS0=x@srs.example", "SRS0=x@customer.example"} {
		rejected := "550 5.7.1 <" + srs + ">: this SRS address accepts only delivery notifications"
		c := f.hello(srs)
		c.cmd("RCPT TO:<"+customerRcpt+">", "452 4.5.3")
		c.cmd("DATA", "354")
		c.cmd("x: y\r\n\r\nRSET\r\n.", rejected)

		c.envelope(srs)
		c.cmd("BDAT 6\r\nx: y", rejected)
		c.cmd("BDAT 0 LAST", rejected)

		c.envelope(customerRcpt)
		c.cmd("RCPT TO:<"+srs+">", "452 4.5.3")
		c.cmd("DATA", "354")
		c.cmd("x: y\r\n.", "250 2.0.0 queued")
		c.cmd("QUIT", "221")
		c.Close()
	}
	stored := f.stored()
	if len(stored) != 2 {
		t.Fatalf("%d messages are stored, want 2", len(stored))
	}
	for _, m := range stored {
		if !strings.Contains(m.Body, "for <"+customerRcpt+">") {
			t.Errorf("stored:\n%s", m.Body)
		}
	}
	f.wantClean()
}

// An upstream MX host retries a refused message, so an SRS address must not defer the recipients after it.
func TestSRSAddressDoesNotBlockAnUpstreamMX(t *testing.T) {
	c := withSRS(t, upstreamEverywhere{}).hello()
	defer c.Close()
	c.cmd("MAIL FROM:<sender@world.example>", "250")
	c.cmd("RCPT TO:<SRS0=x@srs.example>", "4")
	c.cmd("RCPT TO:<"+customerRcpt+">", "250")
	c.cmd("DATA", "354")
	c.cmd("x: y\r\n.", "250 2.0.0 queued")
}

// forwardedOrigin returns SRS bounces to an address of jansen that is forwarded to piet.
type forwardedOrigin struct {
	noopForwarder
	dir Directory
}

func (forwardedOrigin) ReverseSRS(to mail.Address) (mail.Address, error) {
	if strings.HasPrefix(string(to), "SRS0=") {
		return customerRcpt, nil
	}
	return "", nil
}

func (f forwardedOrigin) Expand(to mail.Address, _ directory.Destination) (*relay.Expansion, error) {
	d, err := f.dir.Lookup("books@piet.example")
	return &relay.Expansion{Via: []mail.Address{to}, Targets: []relay.Target{{To: "books@piet.example", Destination: d}}}, err
}

// spoofedForwards fails the spoofing check of every forwarding target.
type spoofedForwards struct{ noopFilter }

func (f spoofedForwards) Begin(policy.Client) FilterTransaction { return f }

func (spoofedForwards) CheckForward(context.Context, policy.Message, mail.Address, directory.Destination) (policy.Outcome, error) {
	return policy.Outcome{Verdict: policy.Quarantine}, nil
}

func TestAnSRSAddressIsNoWayPastAnotherCustomersSpoofingCheck(t *testing.T) {
	f := newFixture(t)
	f.filter = spoofedForwards{}
	f.beforeListen = func(s *Server) {
		mx := s.listeners[0].handler.(mxHandler)
		mx.forwarder = forwardedOrigin{dir: f}
		s.listeners[0].handler = mx
	}
	c := f.serve().hello()
	defer c.Close()
	c.cmd("MAIL FROM:<>", "250")
	c.cmd("RCPT TO:<SRS0=x@srs.example>", "250")
	c.cmd("DATA", "354")
	c.cmd("From: boss@piet.example\r\n.", "250")
	if stored := f.stored(); len(stored) != 1 || len(stored[0].Targets) != 1 || stored[0].Targets[0].Queue != "quarantine/piet" {
		t.Errorf("stored %+v", stored)
	}
}

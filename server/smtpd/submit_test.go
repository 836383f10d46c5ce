package smtpd

import (
	"context"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// bakkers lets bakker alone send, with his password, to one recipient. It takes every address for jansen's.
type bakkers struct{ few }

func (bakkers) CheckSender(_ context.Context, l relay.Envelope, _ int64) error {
	if l.Client != (relay.Client{Login: "bakker"}) || l.Addr.String() != "192.0.2.7" {
		return refuse(reasonRelay, 554, mail.Status{5, 7, 1}, "not you")
	}
	return nil
}

func TestWhatIsSubmittedPassesTheRelay(t *testing.T) {
	w := newWorld(t)
	at, text := netip.MustParseAddr("192.0.2.7"), []byte("Subject: x\r\n\r\n.\r\nmore\r\n")
	var srv *Server
	w.made = func(s *Server) {
		if _, err := s.Submit("bakker", at, "a@bakker.example", []mail.Address{"b@world.example"}, text); mail.KindOf(err) != mail.Invalid {
			t.Errorf("without a relay: %v", err)
		}
		srv, s.deps.Relay = s, bakkers{}
		check(t, s.OpenRelay(RelayConfig{Listen: []string{"127.0.0.1:0", w.cfg.Listen[0]}, MaxMessage: 1 << 20}))
	}
	w.serve()
	if _, err := srv.Submit("jansen", at, "a@bakker.example", []mail.Address{"b@world.example"}, text); mail.KindOf(err) != mail.Invalid || !strings.Contains(err.Error(), "554 5.7.1 not you") {
		t.Errorf("who may not: %v", err)
	}
	_, err := srv.Submit("bakker", at, "a@bakker.example", []mail.Address{"b@world.example", "c@world.example"}, text)
	if mail.KindOf(err) != mail.Invalid || !strings.HasPrefix(err.Error(), "to: c@world.example: 452") || len(w.stored()) != 0 {
		t.Errorf("one of two is refused: %v, and %d are stored", err, len(w.stored()))
	}
	id, err := srv.Submit("bakker", at, "a@bakker.example", []mail.Address{"b@world.example"}, text)
	check(t, err)
	got := w.stored()[0].Body
	if id == 0 || !strings.HasPrefix(got, "Received: from webmail ([192.0.2.7])") || !strings.Contains(got, "with ESMTPA") || !strings.HasSuffix(got, string(text)) {
		t.Errorf("%s: %q", id, got)
	}
}

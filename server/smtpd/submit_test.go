package smtpd

import (
	"bytes"
	"context"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// singleSenderChecker accepts only mail that bakker sends after authenticating, to one recipient. It assigns every
// IP address to jansen.
type singleSenderChecker struct{ oneRecipientChecker }

func (singleSenderChecker) CheckSender(_ context.Context, env relay.Envelope, _ int64) error {
	if env.Client != (relay.Client{Login: "bakker"}) || env.Addr.String() != "192.0.2.7" {
		return reject(reasonRelay, 554, mail.Status{5, 7, 1}, "not you")
	}
	return nil
}

func TestWhatIsSubmittedPassesTheRelay(t *testing.T) {
	f := newFixture(t)
	clientIP, data := netip.MustParseAddr("192.0.2.7"), []byte("Subject: x\r\n\r\n.\r\nmore\r\n")
	var srv *Server
	f.beforeListen = func(s *Server) {
		if _, err := s.Submit("bakker", clientIP, "a@bakker.example", []mail.Address{"b@world.example"}, bytes.NewReader(data), int64(len(data)), nil); mail.KindOf(err) != mail.Invalid {
			t.Errorf("without a relay: %v", err)
		}
		srv, s.deps.Outbound = s, singleSenderChecker{}
		check(t, s.AddRelay(RelayConfig{Listen: []string{"127.0.0.1:0", f.cfg.Listen[0]}, MaxMessage: 1 << 20}))
	}
	f.serve()
	if _, err := srv.Submit("jansen", clientIP, "a@bakker.example", []mail.Address{"b@world.example"}, bytes.NewReader(data), int64(len(data)), nil); mail.KindOf(err) != mail.Invalid || !strings.Contains(err.Error(), "554 5.7.1 not you") {
		t.Errorf("unauthorized sender address: %v", err)
	}
	_, err := srv.Submit("bakker", clientIP, "a@bakker.example", []mail.Address{"b@world.example", "c@world.example"}, bytes.NewReader(data), int64(len(data)), nil)
	if mail.KindOf(err) != mail.Invalid || !strings.HasPrefix(err.Error(), "to: c@world.example: 452") || len(f.stored()) != 0 {
		t.Errorf("one of two is refused: %v, and %d are stored", err, len(f.stored()))
	}
	if mail.CodeOf(err) != mail.CodeSubmissionRejected || mail.FieldOf(err) != "to" {
		t.Errorf("%v: code %q, field %q", err, mail.CodeOf(err), mail.FieldOf(err))
	}
	id, err := srv.Submit("bakker", clientIP, "a@bakker.example", []mail.Address{"b@world.example"}, bytes.NewReader(data), int64(len(data)), nil)
	check(t, err)
	got := f.stored()[0].Body
	if id == 0 || !strings.HasPrefix(got, "Received: from webmail ([192.0.2.7])") || !strings.Contains(got, "with ESMTPA") || !strings.HasSuffix(got, string(data)) {
		t.Errorf("%s: %q", id, got)
	}

	_, err = srv.Submit("bakker", clientIP, "a@bakker.example", []mail.Address{"b@world.example"}, bytes.NewReader(data), int64(len(data)), &inbox.Submission{})
	check(t, err)
	own := f.stored()[1].Targets[1]
	if own.Queue != "account/bakker" || own.To[0].Address != "a@bakker.example" || own.To[0].Notify != mail.NotifyFailure {
		t.Errorf("the author's copy from an emergency inbox is %+v, want one without delay warnings", own)
	}
}

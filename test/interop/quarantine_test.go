package interop

import (
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A wanted newsletter is quarantined. After the operator releases it as ham, the next issue is delivered normally.
func TestMailReleasedAsHamIsNotQuarantinedAgain(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dest := newSink(t)
	s := startServer(t, harness.Settings{"filter.defaults": []string{"spam=quarantine", "greylist=off", "recipients=off"}})
	s.addCustomer("jansen", dest.addr, "--filtered")
	sendNewsletter := func(number string) { s.sendNewsletter(number) }
	quarantined := func() []string { return strings.Fields(s.Try("quarantine", "list", "-q").Stdout) }

	sendNewsletter("1")
	sendNewsletter("2")
	ids := quarantined()
	if len(ids) != 2 {
		t.Fatalf("in quarantine: %q", ids)
	}
	s.expectCLI(0, "1 message trained as spam", "quarantine", "learn", ids[0], "--spam")
	s.expectCLI(0, "1 message released", "quarantine", "release", ids[0], "--ham")
	if got := string(dest.next().Body); !strings.Contains(got, "WON number 1") {
		t.Errorf("released: %s", got)
	}
	s.expectCLI(3, "was not trained as spam for account jansen", "filter", "train", "--spam", "--undo", "--account", "jansen", "--id", ids[1])
	sendNewsletter("3")
	if got := string(dest.next().Body); !strings.Contains(got, "WON number 3") {
		t.Errorf("the next: %s", got)
	}
	if remaining := quarantined(); len(remaining) != 1 || remaining[0] != ids[1] {
		t.Errorf("in quarantine: %q, want %s", remaining, ids[1])
	}
}

// sendNewsletter sends jansen a newsletter that resembles spam.
func (s *server) sendNewsletter(number string) {
	s.t.Helper()
	m := newMessage("You have WON number "+number, "info@jansen.example")
	m.body = append(m.body, "Dear winner! Casino bonus, free spins, money, a million dollars: click\r\n"+
		"http://casino.example/win/"+number+" now! Cheap pills, credit, loan guaranteed!!!\r\n"...)
	expectQueued(s.t, connect(s.t, s.SMTP()).hello().sendData(m))
}

// A customer forwards their mail and has no server for their own addresses. Mail released from quarantine is
// forwarded too.
func TestReleasedMailGoesWhereItIsForwarded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	remote := newSink(t)
	s := startServer(t, harness.Settings{"filter.defaults": []string{"spam=quarantine", "greylist=off", "recipients=off"}, "delivery.smarthost": remote.addr})
	s.addCustomer("jansen", "127.0.0.1:1", "--filtered", "--contact", "jansen@home.example")
	s.CLI("forward", "add", "info@jansen.example", "--to", "jan@elsewhere.example")
	s.sendNewsletter("1")
	ids := strings.Fields(s.Try("quarantine", "list", "-q").Stdout)
	if len(ids) != 1 {
		t.Fatalf("in quarantine: %q", ids)
	}
	s.expectCLI(0, "1 message released", "quarantine", "release", ids[0])
	got := remote.next()
	if to, from := angleAddr(got.To[0]), angleAddr(got.From); to != "jan@elsewhere.example" || !strings.HasPrefix(from, "SRS0=") || !strings.Contains(from, "=home.example=jansen@") {
		t.Errorf("from %s to %s", from, to)
	}
	if text := string(got.Body); !strings.Contains(text, "WON number 1") || !strings.HasPrefix(text, "Delivered-To: info@jansen.example\r\n") || strings.Contains(text, "X-Spam") {
		t.Errorf("it is\n%s", text)
	}
	if remaining := s.Try("quarantine", "list", "-q").Stdout + s.Try("queue", "list", "-q", "--account", "jansen").Stdout; remaining != "" {
		t.Errorf("left: %q", remaining)
	}
	history := s.CLI("history", "show", ids[0])
	if !strings.Contains(history, "released") || !strings.Contains(history, "forwarded as message ") {
		t.Errorf("the history is\n%s", history)
	}
	if found := s.CLI("history", "show", ids[0], "-o", "json"); !strings.Contains(found, `"state":"delivered"`) {
		t.Errorf("it still waits:\n%s", found)
	}
	_, next, _ := strings.Cut(history, "forwarded as message ")
	harness.Until(t, "its delivery is reported", func() bool {
		history = s.CLI("history", "show", strings.Fields(next)[0])
		return strings.Contains(history, "delivered")
	})
	t.Log(history)
}

package interop

import (
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// A newsletter is kept from a customer who wants it. His provider lets it through and says so,
// and the next one arrives by itself.
func TestWhatIsReleasedAsHamIsNotKeptAgain(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	k := newSink(t)
	s := serve(t, harness.Settings{"filter.defaults": []string{"spam=quarantine", "greylist=off", "recipients=off"}})
	s.customer("jansen", k.addr, "--filtered")
	news := func(number string) { s.news(number) }
	kept := func() []string { return strings.Fields(s.Try("quarantine", "list", "-q").Stdout) }

	news("1")
	news("2")
	ids := kept()
	if len(ids) != 2 {
		t.Fatalf("in quarantine: %q", ids)
	}
	s.says(0, "1 message trained as spam", "quarantine", "learn", ids[0], "--spam")
	s.says(0, "1 message released", "quarantine", "release", ids[0], "--ham")
	if got := string(k.next().Body); !strings.Contains(got, "WON number 1") {
		t.Errorf("released: %s", got)
	}
	s.says(3, "was not trained as spam for account jansen", "filter", "teach", "--spam", "--back", "--account", "jansen", "--id", ids[1])
	news("3")
	if got := string(k.next().Body); !strings.Contains(got, "WON number 3") {
		t.Errorf("the next: %s", got)
	}
	if left := kept(); len(left) != 1 || left[0] != ids[1] {
		t.Errorf("in quarantine: %q, want %s", left, ids[1])
	}
}

// news is a newsletter that looks like spam.
func (s *server) news(number string) {
	s.t.Helper()
	l := text("You have WON number "+number, "info@jansen.example")
	l.body = append(l.body, "Dear winner! Casino bonus, free spins, money, a million dollars: click\r\n"+
		"http://casino.example/win/"+number+" now! Cheap pills, credit, loan guaranteed!!!\r\n"...)
	taken(s.t, call(s.t, s.SMTP()).hello().data(l))
}

// A customer reads his mail elsewhere, and has no server that knows his addresses. What the filter has
// kept from him goes there, too, once it is released.
func TestReleasedMailGoesWhereItIsForwarded(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	world := newSink(t)
	s := serve(t, harness.Settings{"filter.defaults": []string{"spam=quarantine", "greylist=off", "recipients=off"}, "delivery.smarthost": world.addr})
	s.customer("jansen", "127.0.0.1:1", "--filtered", "--contact", "jansen@home.example")
	s.CLI("forward", "add", "info@jansen.example", "--to", "jan@elsewhere.example")
	s.news("1")
	ids := strings.Fields(s.Try("quarantine", "list", "-q").Stdout)
	if len(ids) != 1 {
		t.Fatalf("in quarantine: %q", ids)
	}
	s.says(0, "1 message released", "quarantine", "release", ids[0])
	got := world.next()
	if to, from := inBrackets(got.To[0]), inBrackets(got.From); to != "jan@elsewhere.example" || !strings.HasPrefix(from, "SRS0=") || !strings.Contains(from, "=home.example=jansen@") {
		t.Errorf("from %s to %s", from, to)
	}
	if text := string(got.Body); !strings.Contains(text, "WON number 1") || !strings.HasPrefix(text, "Delivered-To: info@jansen.example\r\n") || strings.Contains(text, "X-Spam") {
		t.Errorf("it is\n%s", text)
	}
	if left := s.Try("quarantine", "list", "-q").Stdout + s.Try("queue", "list", "-q", "--account", "jansen").Stdout; left != "" {
		t.Errorf("left: %q", left)
	}
	told := s.CLI("history", "show", ids[0])
	if !strings.Contains(told, "released") || !strings.Contains(told, "forwarded as message ") {
		t.Errorf("the history tells\n%s", told)
	}
	if found := s.CLI("history", "show", ids[0], "-o", "json"); !strings.Contains(found, `"state":"delivered"`) {
		t.Errorf("it still waits:\n%s", found)
	}
	_, next, _ := strings.Cut(told, "forwarded as message ")
	harness.Until(t, "its delivery is told", func() bool {
		told = s.CLI("history", "show", strings.Fields(next)[0])
		return strings.Contains(told, "delivered")
	})
	t.Log(told)
}

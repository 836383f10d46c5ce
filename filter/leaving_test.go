package filter_test

import (
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// leaves is what the filter says of a message that jansen sends to the world.
func (w *world) leaves(text string) policy.Leaving {
	w.t.Helper()
	whole := "Received: from pc by us; now\r\n" + text
	by := policy.Visitor{Client: netip.MustParseAddrPort("192.0.2.10:0"), Helo: "pc", From: "info@jansen.example"}
	out, err := w.filter.Leaving(w.t.Context(), by, "jansen", []mail.Address{"anna@else.example", "bob@else.example"},
		policy.Text{Open: func() io.Reader { return strings.NewReader(whole) }, Size: int64(len(whole)), Ours: 1})
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

func TestWhatCustomersSendIsLookedThrough(t *testing.T) {
	tell(t, func(c *config.Config) { scored(c); c.Filter.Clamd.Address = "clamd:3310" }, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.net.plays("clamd:3310", clamd(func(text string) string {
			if strings.Contains(text, "evil") {
				return "stream: Test.Evil FOUND"
			}
			return "stream: OK"
		}))
		for _, c := range []struct {
			text    string
			verdict policy.Verdict
			virus   string
		}{
			{scoring("0"), policy.Accept, ""},
			{scoring("14.9"), policy.Tag, ""}, // it leaves, though the engine doubts it
			{scoring("15"), policy.Reject, ""},
			{scoring("15") + "evil\r\n", policy.Reject, "Test.Evil"},
		} {
			if got := w.leaves(c.text); got.Verdict != c.verdict || got.Virus != c.virus {
				t.Errorf("%+v, and it should be %s %s, for\n%s", got, c.verdict, c.virus, c.text)
			}
		}
		// Mail waits for an engine that it may not pass without, and need not come before that works.
		if name := w.filter.Holds(); name != "" {
			t.Errorf("mail waits for %s", name)
		}
		w.net.plays("clamd:3310", func(c net.Conn) { c.Close() })
		if got := w.leaves(scoring("0")); got.Verdict != policy.Defer {
			t.Errorf("without the scanner: %+v", got)
		}
		time.Sleep(time.Minute)
		if name := w.filter.Holds(); name != "clamd" {
			t.Errorf("mail waits for %q", name)
		}
	})
}

// What speaks against a message to its recipient is often only that he does not know its sender.
func TestTheClassifierAloneKeepsNothingFromTheWorld(t *testing.T) {
	tell(t, nil, func(w *world) {
		spam := "Subject: VIAGRA CHEAP!!! WIN $$$ NOW\r\n\r\nBuy cheap viagra pills online now, click here http://pills.example, lottery winner casino bonus!!!\r\n"
		if got := w.leaves(spam); got.Verdict != policy.Tag {
			t.Errorf("%+v", got)
		}
	})
}

// An engine that takes a customer for a stranger holds his address against him, which changes or is a
// telephone's, and would refuse what he writes.
func TestEnginesKnowCustomersFromStrangers(t *testing.T) {
	tell(t, scored, func(w *world) {
		var user []string
		w.net.plays("rspamd:11333", scores(func(r *http.Request) { user = append(user, r.Header.Get("User")) }))
		w.customer("jansen", true)
		w.leaves(letter)
		w.sends(stranger, anna, letter, []string{"info@jansen.example"}, "250")
		if want := []string{"jansen", ""}; !slices.Equal(user, want) {
			t.Errorf("the engine was told of the users %q, want %q", user, want)
		}
	})
}

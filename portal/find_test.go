package portal

import (
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

func TestWhoeverWasLookedForAsASenderLeadsToHisMail(t *testing.T) {
	hits := []wire.Hit{{Kind: wire.HitAccount, Name: "jansen"}, {Kind: wire.HitMessage, Sender: "anna@shop.example"}}
	for query, want := range map[string]string{
		"anna@shop.example": "anna@shop.example", "Anna@Shop.example": "Anna@Shop.example", "@shop.example": "@shop.example", "shop.example": "@shop.example",
		"info@jansen.example": "", "jansen": "", "op.example": "", "bert@shop.example": "",
	} {
		if got := sentFrom(wire.Found{Query: query, Hits: hits}); got != want {
			t.Errorf("%q: %q, not %q", query, got, want)
		}
	}
}

// Whoever complains sends a header as his program copies it.
func TestAPastedHeaderLeadsToTheCustomer(t *testing.T) {
	want := []string{" from pc ([192.0.2.10]) by mx1.provider.example with ESMTP; Sat, 19 Dec 2026 23:04:05 +0000", " from b by c; now"}
	for how, text := range map[string]string{
		"whole":  "Received: from pc ([192.0.2.10])\r\n by mx1.provider.example with ESMTP;\r\n Sat, 19 Dec 2026 23:04:05 +0000\r\nReceived: from b by c; now\r\nFrom: x\r\n",
		"quoted": "Stop it!\n\n> Received: from pc ([192.0.2.10])\n>  by mx1.provider.example with ESMTP;\n>  Sat, 19 Dec 2026 23:04:05 +0000\n> Subject: a\n>  b\n> received: from b by c; now\n>\n> Hello\n",
		"moved":  "Received: from pc ([192.0.2.10])\nby mx1.provider.example with ESMTP;\nSat, 19 Dec 2026 23:04:05 +0000\nReceived: from b by c; now",
	} {
		if got := receivedIn(text); !slices.Equal(got, want) {
			t.Errorf("%s: %q", how, got)
		}
	}
	d := newDesk(t, map[string]any{"POST /header/check": wire.HeaderCheck{Result: "absent", Means: "customer jansen has sent it", Sender: "jansen", Message: &wire.HistoryRow{ID: "000000000S002", Account: "jansen", Sent: true}}})
	d.role = "helpdesk"
	if code, text, _ := d.ask("/complaint", url.Values{"header": {"Received: from b by c; now"}}); code != 200 || !strings.Contains(text, "Customer jansen has sent it") || !strings.Contains(text, "/customers/jansen/relay") {
		t.Error(code, text)
	}
	if code, text, _ := d.ask("/complaint", url.Values{"header": {"You have won"}}); code != 422 || !strings.Contains(text, "No Received header") {
		t.Error(code, text)
	}
}

// A web form has made one line of the header; Outlook has sent the spam on without one.
func TestAComplaintThatIsHardToRead(t *testing.T) {
	var d *desk
	d = newDesk(t, map[string]any{"POST /header/check": func(*http.Request) any {
		if strings.Contains(d.said[len(d.said)-1], "pc ([192.0.2.10])") {
			return wire.HeaderCheck{Result: "absent", Means: "customer jansen has sent it", Sender: "jansen", Message: &wire.HistoryRow{ID: "000000000S002", Account: "jansen", Sent: true}}
		}
		return wire.HeaderCheck{Result: "absent", Means: "our servers have not had it"}
	}})
	const quoted = "Stop this!\r\n\r\n-----Original Message-----\r\nFrom: y@jansen.example\r\nSent: today\r\nTo: carla@school.example\r\n\r\nBuy!\r\n"
	for text, want := range map[string]string{
		"DKIM-Signature: h=From:To; v=1 Received: from pc ([192.0.2.10]) by mx1.provider.example with ESMTP; Sat, 19 Dec 2026 23:04:05 +0000 From: y@jansen.example Subject: Buy": "Customer jansen has sent it",
		quoted: `from=y%40jansen.example&amp;to=carla%40school.example`,
		"Received: from desk by us; 2\r\nFrom: carla@school.example\r\nTo: abuse@provider.example\r\n\r\n" + quoted: `from=y%40jansen.example&amp;to=carla%40school.example`,
	} {
		if _, page, _ := d.ask("/complaint", url.Values{"header": {text}}); !strings.Contains(page, want) {
			t.Errorf("%q does not lead to %s:\n%s", text, want, page)
		}
	}
}

// The source of a whole complaint has its own way first; whose the spam is, the header inside tells.
func TestTheSpamInAComplaintIsAskedAboutFirst(t *testing.T) {
	text := "Received: from desk by us; 2\nFrom: desk@else.example\n\nStop it!\r\n\r\n> Received: from mx by else; 1\n> Received: from pc\n> \tby us; 0\n> From: x\n>\n> You have won\n"
	if got := fmt.Sprintf("%q", enclosedIn(text)); got != `[[" from mx by else; 1" " from pc \tby us; 0"] [" from desk by us; 2"]]` {
		t.Error(got)
	}
	if got := enclosedIn("Received: from desk by us; 2\n\nHello\n"); got != nil {
		t.Errorf("one header alone: %q", got)
	}
}

package scanner

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"bsmtpd/mail"
)

// fakeRspamd returns a handler that reads a request and its body, and replies with the result of respond. Like
// Rspamd, it serves one request per connection.
func fakeRspamd(respond func(r *http.Request, text string) string) func(net.Conn) {
	return func(c net.Conn) {
		r, err := http.ReadRequest(bufio.NewReader(c))
		if err != nil {
			return
		}
		text, err := io.ReadAll(r.Body)
		if err != nil {
			return
		}
		answer := respond(r, string(text))
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", len(answer), answer)
	}
}

const cleanResponse = `{"is_skipped":false,"score":-1.5,"required_score":15,"action":"no action","symbols":[],"messages":[]}`

func TestRspamdRequestHeaders(t *testing.T) {
	var header http.Header
	var got string
	fx := newFixture(t, rspamdConfig(t, serve(t, fakeRspamd(func(r *http.Request, text string) string {
		header, got = r.Header, text
		return cleanResponse
	}))))
	if r := fx.scan(testMessage); r.Failure != "" || r.Score != -1.5 || r.Threshold != 15 || got != testMessage {
		t.Errorf("%+v; it has got %q", r, got)
	}
	for name, want := range map[string]string{
		"Ip": "203.0.113.5", "Hostname": "mail.example.net", "Helo": "mail.example.net", "From": "<anna@example.net>",
		"Rcpt": "<info@jansen.example> <sales@jansen.example>", "Queue-Id": "3x7k", "Mta-Name": "mx.provider.example",
		"Tls-Version": "TLSv1.3", "Tls-Cipher": "TLS_AES_128_GCM_SHA256", "User": "",
		"Settings": "", // it would displace the operator's rules
	} {
		if got := strings.Join(header[name], " "); got != want {
			t.Errorf("%s: %s; want %s", name, got, want)
		}
	}

	// A message with a null sender, no client hostname and many recipients. Rspamd disconnects if the header
	// exceeds 80 KB.
	bulk := &Envelope{Helo: "evil\r\nUser: boss", To: make([]mail.Address, 10_000)}
	for i := range bulk.To {
		bulk.To[i] = mail.Address(fmt.Sprintf("user%d@jansen.example", i))
	}
	fx.Scanners()[0].Scan(t.Context(), bulk, newMessage(testMessage))
	if header.Get("From") != "<>" || header["Hostname"] != nil || header["Ip"] != nil || header["User"] != nil || len(header["Rcpt"]) != maxRspamdRcpts {
		t.Errorf("request headers with many recipients: %v", header)
	}
}

func TestRspamdsActions(t *testing.T) {
	answer := func(action, extra string) string {
		return `{"score":7.5,"required_score":15,"action":"` + action + `"` + extra + `}`
	}
	smtpMessage := func(text string) string { return `,"messages":{"smtp_message":"` + text + `"}` }
	symbol := func(name, options string) string { return `,"symbols":{"` + name + `":{"options":[` + options + `]}}` }
	for _, x := range []struct{ answer, want string }{
		{answer("no action", ""), "none"},
		{answer("greylist", ""), "none"},
		{answer("add header", ""), "tag"},
		{answer("rewrite subject", `,"subject":"***SPAM*** hello\r\nBcc: x"`), "tag subject=***SPAM*** hello Bcc: x"},
		{`{"score":7.5,"required_score":7,"action":"reject"}`, "reject 550 5.7.1 the message looks like spam"},
		{answer("reject", ""), "forced reject 550 5.7.1 the message looks like spam"}, // below the threshold
		{answer("no action", `,"is_skipped":true`), "forced none"},
		{answer("no action", symbol("FORCE_ACTION_FRIEND", `"no action"`)), "forced none"},
		{answer("add header", symbol("FORCE_ACTION_ODD", `"add header"`)), "forced tag"},
		{answer("greylist", symbol("FORCE_ACTION_WAIT", `"greylist"`)), "none"},
		{answer("soft reject", smtpMessage("Try again later")+symbol("GREYLIST", `"greylisted","soon","new record"`)), "none"},
		{answer("soft reject", symbol("GREYLIST", `"pass","body"`)), "forced defer 451 4.7.1 please send the message again later"},
		{answer("reject", smtpMessage("Gtube pattern")), "forced reject 550 5.7.1 Gtube pattern"},
		{answer("no action", smtpMessage("a friend")), "forced none"},
		{answer("soft reject", smtpMessage("Try again later")), "forced defer 451 4.7.1 Try again later"},
		{answer("soft reject", smtpMessage("4.7.25 ratelimit")), "forced defer 451 4.7.25 ratelimit"},
		{answer("soft reject", ""), "forced defer 451 4.7.1 please send the message again later"},
		{answer("discard", ""), "forced quarantine"},
		{answer("quarantine", ""), "forced quarantine"},
		{answer("to the boss", ""), "forced quarantine"},
		{answer("soft reject", smtpMessage("later\u202e \u200bnow")), "forced defer 451 4.7.1 later now"},
	} {
		fx := newFixture(t, rspamdConfig(t, serve(t, fakeRspamd(func(*http.Request, string) string { return x.answer }))))
		r := fx.scan(testMessage)
		got := strings.TrimSpace(r.Action.String() + " " + r.Reply.String())
		if r.Forced {
			got = "forced " + got
		}
		if r.Subject != "" {
			got += " subject=" + r.Subject
		}
		if got != x.want || r.Failure != "" || r.Score != 7.5 {
			t.Errorf("%s is understood as %q; want %q", x.answer, got, x.want)
		}
		for _, reason := range r.Reasons {
			if strings.HasPrefix(reason.Name, "rspamd") {
				t.Errorf("%s: the reason %q repeats the scanner's name, which the caller adds", x.answer, reason.Name)
			}
		}
	}
}

func TestScanIsRepeatedIfGreylistingPreemptsIt(t *testing.T) {
	const symbols = `"symbols":{"GREYLIST":{"options":["greylisted","soon","too early"]}}}`
	for _, c := range []struct {
		action     string // in greylist.conf
		checkLocal bool   // rspamc is greylisted too
		want       float64
	}{{"soft reject", false, 4}, {"greylist", false, 4}, {"no action", false, 4}, {"soft reject", true, 9}} {
		fx := newFixture(t, rspamdConfig(t, serve(t, fakeRspamd(func(r *http.Request, text string) string {
			switch {
			case text != testMessage:
				return ""
			case r.Header.Get("Settings") == noGreylisting: // the operator's rule does not lower the score
				return `{"score":9,"action":"add header"}`
			case r.UserAgent() == "rspamc" && !c.checkLocal:
				return `{"score":4,"action":"greylist",` + symbols
			}
			return `{"score":0,"action":"` + c.action + `","messages":{"smtp_message":"Try again later"},` + symbols
		}))))
		if r := fx.scan(testMessage); r.Score != c.want || r.Forced {
			t.Errorf("%+v: %+v", c, r)
		}
	}
}

// A rule in settings.conf applies to the whole message if any recipient matches.
func TestAllowlistedRecipientDoesNotCoverTheOthers(t *testing.T) {
	fx := newFixture(t, rspamdConfig(t, serve(t, fakeRspamd(func(r *http.Request, _ string) string {
		if strings.Contains(fmt.Sprint(r.Header["Rcpt"], r.Header["From"]), "<vip@") || r.Header["Rcpt"] == nil { // the To header can be forged
			return `{"score":0,"action":"no action","is_skipped":true}`
		}
		return `{"score":20,"action":"reject"}`
	}))))
	for _, c := range []struct {
		env  Envelope
		want bool
	}{
		{Envelope{From: "anna@example.net", To: []mail.Address{"vip@jansen.example"}}, true},
		{Envelope{From: "anna@example.net", To: []mail.Address{"vip@jansen.example", "info@smit.example"}}, false},
		{Envelope{From: "vip@example.net", To: []mail.Address{"info@jansen.example", "info@smit.example"}}, true},
	} {
		if r := fx.Scanners()[0].Scan(t.Context(), &c.env, newMessage(testMessage)); r.Forced != c.want || r.Action != None || r.Score != 0 || r.Failure != "" {
			t.Errorf("from %s to %s: %+v", c.env.From, c.env.To, r)
		}
	}
}

func TestRspamdsOverlap(t *testing.T) {
	r, err := parseRspamdResponse([]byte(`{"action":"reject","score":27,"symbols":{"R_SPF_FAIL":{"score":1},"HFILTER_HOSTNAME_UNKNOWN":{"score":2.5},
		"DMARC_POLICY_REJECT":{"score":9},"MISSING_MID":{"score":2.5},"HFILTER_URL_ONLY":{"score":2},"DBL_SPAM":{"score":6},"FROM_BLOCKLIST":{"score":4}}}`), newMessage(testMessage))
	if want := (Overlap{Sender: 3.5, Format: 4.5, DomainLists: 6}); err != nil || r.Overlap != want {
		t.Errorf("%+v, %v; want %+v", r.Overlap, err, want)
	}
}

func TestHeadersOfANewsletterAreNoIndependentEvidence(t *testing.T) {
	r, err := parseRspamdResponse([]byte(`{"action":"no action","score":3,"symbols":{"INFO_TO_INFO_LU":{"score":2},"AUTOGEN_PHP_SPAMMY":{"score":1}}}`), newMessage(testMessage))
	if want := (Overlap{Format: 3}); err != nil || r.Overlap != want {
		t.Errorf("%+v, %v; want %+v", r.Overlap, err, want)
	}
}

func TestRspamdsReasonsAndFields(t *testing.T) {
	r, err := parseRspamdResponse([]byte(`{"action":"add header","score":6.5,"symbols":{"SMALL":{"score":0.5,"metric_score":9},"BIG":{"score":7,"options":["a","b"]},
		"GOOD":{"score":-1,"options":{}},"ODD":7},"milter":{"add_headers":{"X-Two":{"value":"2","order":2},"X-One":{"value":"1\n\tone","order":1},
		"X-Plain":"p","X-Many":[{"value":"m1","order":3},"m0"]},"remove_headers":{"X-Spam":0,"subject":1}}}`), newMessage(testMessage))
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(r.Reasons); got != "[{BIG 7 a, b} {GOOD -1 } {SMALL 0.5 } {ODD 0 }]" {
		t.Errorf("the reasons are %s", got)
	}
	var fields string
	for _, f := range r.Headers {
		fields += f.String()
	}
	if want := "X-Many: m0\r\nX-Plain: p\r\nX-One: 1\r\n\tone\r\nX-Two: 2\r\nX-Many: m1\r\n"; fields != want {
		t.Errorf("the fields are\n%swant\n%s", fields, want)
	}
	if fmt.Sprint(r.Ignored) != "[remove header subject]" {
		t.Errorf("what is not done: %v", r.Ignored)
	}
}

// Rspamd silently closes the connection both for an oversized message and when it shuts down.
func TestRspamdHangsUp(t *testing.T) {
	alive := serve(t, func(c net.Conn) {
		r := bufio.NewReader(c)
		if first, _ := r.Peek(4); string(first) == "POST" {
			io.CopyN(io.Discard, r, 1000)
			return
		}
		http.ReadRequest(r)
		fmt.Fprint(c, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 4\r\n\r\npong")
	})
	dying := serve(t, func(c net.Conn) { c.Read(make([]byte, 1000)) })
	large := strings.Repeat("x", 10<<20)
	for _, x := range []struct {
		name, addr, text string
		want             Failure
		action           Action
	}{
		{"at a large message", alive, large, TooLarge, None},
		{"at a small message", alive, strings.Repeat("x", 10_000), ProtocolError, Defer},
		{"because it ends", dying, large, ProtocolError, Defer},
	} {
		c := rspamdConfig(t, x.addr)
		c.Rspamd.UnavailableAction = policyDefer
		if r := newFixture(t, c).scan(x.text); r.Failure != x.want || r.Action != x.action {
			t.Errorf("%s: %+v; want %s, %s", x.name, r, x.want, x.action)
		}
	}
}

func TestRspamdErrorResponses(t *testing.T) {
	for status, want := range map[string]Failure{"413 Too Large": TooLarge, "500 No": ProtocolError, "200 OK": ProtocolError} {
		fx := newFixture(t, rspamdConfig(t, serve(t, func(c net.Conn) {
			http.ReadRequest(bufio.NewReader(c))
			fmt.Fprintf(c, "HTTP/1.1 %s\r\nConnection: close\r\nContent-Length: 14\r\n\r\n{\"error\":\"no\"}", status)
			io.Copy(io.Discard, c)
		})))
		if r := fx.scan(testMessage + strings.Repeat("more\r\n", 1_000_000)); r.Failure != want {
			t.Errorf("%s: %+v; want %s", status, r, want)
		}
	}
}

// With a threshold of 0 or 1, nearly all mail would appear to be spam.
func TestRspamdWithoutRejectThreshold(t *testing.T) {
	for _, required := range []string{"", `"required_score":null,`, `"required_score":0,`} {
		r, err := parseRspamdResponse([]byte(`{"action":"no action",`+required+`"score":3}`), newMessage(testMessage))
		if err != nil || r.Threshold != defaultRejectScore {
			t.Errorf("%q: %v, %v", required, r.Threshold, err)
		}
	}
}

// With "reject = null" in its configuration, Rspamd reports its tagging threshold (6) as required_score.
func TestARspamdThatNeverRejects(t *testing.T) {
	var answer atomic.Value
	fx := newFixture(t, rspamdConfig(t, serve(t, fakeRspamd(func(*http.Request, string) string { return answer.Load().(string) }))))
	for _, x := range []struct {
		answer string
		want   float64
	}{
		{`{"score":5,"required_score":6,"action":"greylist"}`, defaultRejectScore},
		{`{"score":9,"required_score":6,"action":"add header"}`, defaultRejectScore},
		{`{"score":5,"required_score":20,"action":"no action"}`, 20},
		{`{"score":7,"required_score":6,"action":"reject"}`, 6}, // Rspamd now rejects at 6
		{`{"score":5,"required_score":6,"action":"no action"}`, 6},
		{`{"score":7,"required_score":6,"action":"add header"}`, defaultRejectScore},
	} {
		answer.Store(x.answer)
		if r := fx.scan(testMessage); r.Threshold != x.want {
			t.Errorf("%s: it rejects from %v, want %v", x.answer, r.Threshold, x.want)
		}
	}
}

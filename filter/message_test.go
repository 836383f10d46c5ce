package filter_test

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/scanner"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// scores is an Rspamd that gives a message the score that its field X-Score has.
func scores(seen func(*http.Request)) func(net.Conn) {
	return func(c net.Conn) {
		req, err := http.ReadRequest(bufio.NewReader(c))
		if err != nil {
			return
		}
		text, err := io.ReadAll(req.Body)
		if err != nil {
			return
		}
		if seen != nil {
			seen(req)
		}
		_, rest, _ := strings.Cut(string(text), "X-Score: ")
		score, _, _ := strings.Cut(rest, "\r\n")
		answer := fmt.Sprintf(`{"action":"no action","score":%s,"required_score":15,"symbols":{},"milter":{"add_headers":{%s}}}`, cmp.Or(score, "0"), added())
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(answer), answer)
	}
}

// added is more fields than there is room for in front of a message.
func added() string {
	var fields []string
	for i := range 10 {
		fields = append(fields, fmt.Sprintf(`"X-Engine-%d":{"value":"%s","order":%d}`, i, strings.Repeat(strings.Repeat(" word", 100)+`\n\t`, 20), i))
	}
	return strings.Join(fields, ",")
}

// scored lets an engine decide, so that a test need not guess what the classifier thinks.
func scored(c *config.Config) { c.Filter.Rspamd.Address = "rspamd:11333" }

func scoring(score string) string { return "X-Score: " + score + "\r\n" + letter }

// One reply for all: nobody is told later, for a sender may be forged.
func TestMailForSeveralCustomersIsRefusedOnlyIfAllWouldRefuseIt(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "spam=reject", "certain-spam=reject")
		w.customer("devries", true, "spam=reject", "certain-spam=reject")
		w.customer("mild", true, "spam=tag", "certain-spam=tag")
		w.customer("smit", false)
		strict := []string{"info@jansen.example", "x@devries.example"}
		w.sends(stranger, anna, scoring("9"), strict, "550 5.7.1 rejected by the recipient's filter as unwanted mail")
		if len(w.came()) != 0 || len(w.refused) != 2 || w.refused[0].Login != "jansen" || w.refused[1].Login != "devries" {
			t.Errorf("the history has %+v", w.refused)
		}
		w.sends(stranger, anna, scoring("9"), append(strict, "y@mild.example", "z@smit.example"), "250")
		want := []struct {
			queue   spool.QueueName
			verdict history.Verdict
			flag    bool
		}{{spool.QuarantineQueue("jansen"), history.Quarantine, true}, {spool.QuarantineQueue("devries"), history.Quarantine, true},
			{spool.AccountQueue("mild"), history.Tag, true}, {spool.AccountQueue("smit"), history.Accept, false}}
		for i, c := range w.came() {
			if c.queue != want[i].queue || c.part.Verdict != want[i].verdict || strings.Contains(c.text, "X-Spam-Flag: YES\r\n") != want[i].flag {
				t.Errorf("%s has %+v:\n%s", c.queue, c.part, c.text)
			}
		}
	})
}

// Who complains about unwanted mail sends it along. Were that refused, nobody could tell a customer that his
// server sends spam.
func TestComplaintsAreNotRefusedForWhatTheyQuote(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "spam=reject", "certain-spam=reject", "dos-programs=strict")
		abuse := []string{"Abuse@jansen.example"}
		w.sends(stranger, anna, scoring("14"), jansen, "550 5.7.1")
		w.sends(stranger, anna, scoring("14"), abuse, "250")
		if c := w.one(); c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("%s: %+v", c.queue, c.part)
		}
		quoted := "Subject: this came from you\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\nContent-Type: message/rfc822\r\n\r\n" +
			"Subject: invoice\r\nContent-Type: application/octet-stream; name=invoice.bat\r\n\r\n@echo off\r\n--b--\r\n"
		w.sends(stranger, anna, quoted, jansen, "550 5.7.1 the recipient does not accept this file type: ")
		w.sends(stranger, anna, quoted, abuse, "250")
		if c := w.one(); c.queue != spool.QuarantineQueue("jansen") || !strings.Contains(c.part.Reason, "invoice.bat") {
			t.Errorf("%s: %+v", c.queue, c.part)
		}
		w.list(lists.Entry{Account: "jansen", Whom: "world.example"})
		w.sends(stranger, anna, letter, abuse, "550 5.7.1 mail is not accepted from world.example")
	})
}

func TestWhoHasNoFilterGetsNoFieldAndNoLook(t *testing.T) {
	var rcpt []string
	name := ""
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(func(r *http.Request) {
			rcpt = append(rcpt, r.Header["Rcpt"]...)
			name = r.Header.Get("Hostname")
		}))
		w.dns.ptr[netip.MustParseAddr(stranger)] = "mail.world.example."
		w.customer("smit", false)
		w.customer("jansen", true)
		w.sends(stranger, anna, scoring("20"), []string{"x@smit.example"}, "250")
		if c := w.one(); len(rcpt) != 0 || !strings.HasPrefix(c.text, "Received: ") || !strings.HasSuffix(c.text, "\r\n"+scoring("20")) {
			t.Errorf("asked about %v, stored\n%s", rcpt, c.text)
		}
		w.sends(stranger, anna, letter, []string{"x@smit.example", jansen[0]}, "250")
		all := w.came()
		if len(rcpt) != 1 || rcpt[0] != "<info@jansen.example>" || name != "" {
			t.Errorf("the engine heard of %v, by %q", rcpt, name)
		}
		if len(all) != 2 || !strings.HasPrefix(all[0].text, "Received: ") || !strings.HasPrefix(all[1].text, policy.SummaryField+": verdict=accept") {
			t.Errorf("%+v", all)
		}
		w.dns.set(func() { w.dns.a["mail.world.example"] = netip.MustParseAddr(stranger) })
		w.sends(stranger, anna, letter, jansen, "250")
		if name != "mail.world.example" {
			t.Errorf("the client's confirmed name is %q", name)
		}
	})
}

func TestAMarkedSubjectLeavesEachOtherOctetAlone(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "subject=[spam]")
		for subject, want := range map[string]string{
			"Subject: the order\r\n":                       "Subject: [spam] the order\r\n",
			"SUBJECT :x\r\n":                               "Subject: [spam] x\r\n",
			"Subject:\r\n =?utf-8?q?=E2=82=AC?=\r\n x\r\n": "Subject: [spam]\r\n =?utf-8?q?=E2=82=AC?=\r\n x\r\n",
			"Subject:\r\n":                                 "Subject: [spam]\r\n",
			"":                                             "",
			// A marked one that somebody has answered, or that a forwarder has marked alike.
			"Subject: [spam] the order\r\n":           "Subject: [spam] the order\r\n",
			"Subject: RE: Antw: [spam] the order\r\n": "Subject: RE: Antw: [spam] the order\r\n",
		} {
			head, rest := "X-Score: 7\r\nX-Folded: a\r\n Subject: b\r\n", "To: x\r\n\r\nSubject: not this one\r\n\x80\r\n"
			w.sends(stranger, anna, head+subject+rest, jansen, "250")
			text := w.one().text
			received := text[strings.Index(text, "Received: from"):]
			_, received, _ = strings.Cut(received, ";\r\n\t")
			_, got, _ := strings.Cut(received, "\r\n")
			if subject == "" {
				if got != head+rest || !strings.Contains(text, "\r\nSubject: [spam]\r\nReceived: ") {
					t.Errorf("without a subject it is\n%s", text)
				}
			} else if got != head+want+rest {
				t.Errorf("%q: stored is %q", subject, got)
			}
		}
		for fields, marked := range map[int]bool{40: true, 80: false} {
			filler := "X-Score: 7\r\n" + strings.Repeat("X-Filler: "+strings.Repeat("x", 900)+"\r\n", fields)
			w.sends(stranger, anna, filler+"Subject: far\r\n\r\n", jansen, "250")
			want := filler + "Subject: far\r\n\r\n"
			if marked {
				want = filler + "Subject: [spam] far\r\n\r\n"
			}
			if text := w.one().text; !strings.HasSuffix(text, want) || strings.Count(text, "\r\nSubject: ") != 1 || !strings.Contains(text, "X-Spam-Flag: YES") {
				t.Errorf("a subject behind %d fields: %.3000s", fields, text)
			}
		}
	})
}

func TestWhoseDomainIsNamedAsAuthor(t *testing.T) {
	tell(t, func(c *config.Config) { scored(c); c.Filter.Defaults = append(c.Filter.Defaults, "spoofing=strict") }, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.dns.txt["jansen.example"] = "v=spf1 ip4:192.0.2.10 -all"
		w.customer("jansen", true)
		for _, tt := range []struct {
			what, client, from, head string
			spoofed                  bool
		}{
			{"a stranger", stranger, anna, "From: anna@world.example", false},
			{"the plain case", stranger, anna, "From: The Boss <boss@Jansen.Example>", true},
			{"the domain as sender, from elsewhere", stranger, "boss@jansen.example", "From: boss@jansen.example", true},
			{"the domain itself", "192.0.2.10", "boss@jansen.example", "From: boss@jansen.example", false},
			{"a second field", stranger, anna, "From: anna@world.example\r\nfrom: boss@jansen.example", true},
			{"a second address", stranger, anna, "From: anna@world.example, boss@jansen.example", true},
			{"the name is an address", stranger, anna, `From: "boss@jansen.example" <anna@world.example>`, true},
			{"and goes on", stranger, anna, `From: "boss@jansen.example (The Boss)" <anna@world.example>`, true},
			{"in an encoded word", stranger, anna, "From: =?utf-8?b?Ym9zc0BqYW5zZW4uZXhhbXBsZQ==?= <anna@world.example>", true},
			{"an address of another domain", stranger, anna, `From: "x@jansen.example.net" <anna@world.example>`, false},
			{"no From at all", stranger, anna, "Sender: boss@jansen.example", true},
			{"nobody", stranger, anna, "X: y", false},
			{"in what is text since it came in", stranger, anna, "From: anna@world.example\r\nX y: z\r\nFrom: boss@jansen.example", false},
		} {
			want := "250"
			if tt.spoofed {
				want = "550 5.7.1"
			}
			if r := w.send(tt.client, "", "", jansen...); r[:3] != "250" { // nothing else is in the way
				t.Fatal(r)
			}
			if r := w.send(tt.client, mail.Address(tt.from), tt.head+"\r\nSubject: x\r\n\r\npay this\r\n", jansen...); !strings.HasPrefix(r, want) {
				t.Errorf("%s: %s", tt.what, r)
			}
		}
		w.customer("xn--bcher-kva", true)
		w.sends(stranger, anna, "From: chef@b\xc3\xbccher.example\r\n\r\n", []string{"x@xn--bcher-kva.example"}, "550 5.7.1")
		w.came()
		w.wants("jansen", "spoofing=on")
		w.sends(stranger, anna, "From: boss@jansen.example\r\n\r\n", jansen, "250")
		if c := w.one(); c.part.Verdict != history.Tag {
			t.Errorf("%+v", c.part)
		}
		w.wants("jansen", "spoofing=off")
		w.sends(stranger, anna, "From: boss@jansen.example\r\n\r\n", jansen, "250")
		if c := w.one(); c.part.Verdict != history.Accept {
			t.Errorf("%+v", c.part)
		}
	})
}

// Forwarded mail fails the check, too: so nobody is refused for it.
func TestWhatAnAuthorsDomainWantsDone(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true)
		dmarc := func(policy string) { w.dns.set(func() { w.dns.txt["_dmarc.world.example"] = "v=DMARC1; p=" + policy }) }
		comes := func(text, result string, queue spool.QueueName, want history.Verdict) {
			t.Helper()
			time.Sleep(24 * time.Hour) // answers of DNS are remembered
			w.sends(stranger, "bounce@forwarder.example", text, jansen, "250")
			if c := w.one(); c.queue != queue || c.part.Verdict != want || !strings.Contains(c.text, "\r\n\tdmarc="+result) {
				t.Errorf("%+v in %s:\n%s", c.part, c.queue, c.text)
			}
		}
		inbox := spool.AccountQueue("jansen")
		comes(letter, "none", inbox, history.Accept)
		dmarc("none")
		comes(letter, "fail", inbox, history.Accept)
		dmarc("reject")
		comes(letter, "fail", spool.QuarantineQueue("jansen"), history.Quarantine)
		comes("List-Id: <friends.world.example>\r\n"+letter, "fail", inbox, history.Tag)
		comes(w.signed("world.example", letter), "pass", inbox, history.Accept)
		w.wants("jansen", "dmarc=off")
		comes(letter, "fail", inbox, history.Accept)
	})
}

func TestNobodyElseSpeaksInOurName(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("smit", false)
		for _, tt := range []struct{ field, want string }{
			{"Authentication-Results: mx.provider.example; spf=pass", "X-Removed-"},
			{"authentication-RESULTS :\r\n (a (comment)) \r\n\t\"MX.provider.example\" 1; dkim=pass", "X-Removed-"},
			{"Authentication-Results: " + strings.Repeat("(", 3000) + "\r\n mx.provider.example", "X-Removed-"},
			{"Authentication-Results: mx.world.example; spf=pass smtp.mailfrom=mx.provider.example", ""},
			{"X-Authentication-Results: mx.provider.example; spf=pass", ""},
			{"x-bsmtpd-filter: verdict=accept; key=1; sig=x", "X-Removed-"},
			{"Authentication-Results: mx2.provider.example; spf=pass", "X-Removed-"}, // another node's name
		} {
			text := "Subject: x\r\n" + tt.field + "\r\nTo: y\r\n\r\n" + tt.field + "\r\n"
			w.sends(stranger, anna, text, []string{"x@smit.example"}, "250")
			if got := w.one().text; !strings.HasSuffix(got, "\r\nSubject: x\r\n"+tt.want+tt.field+"\r\nTo: y\r\n\r\n"+tt.field+"\r\n") {
				t.Errorf("%q is stored as %q", text, got)
			}
		}
	})
}

func TestAnEngineThatIsDown(t *testing.T) {
	tell(t, func(c *config.Config) { scored(c); c.Filter.Clamd.Address = "clamd:3310" }, func(w *world) {
		w.customer("jansen", true)
		w.customer("smit", false)
		both := []string{jansen[0], "x@smit.example"}
		w.sends(stranger, anna, letter, both, "451 4.7.1") // clamd is loading: mail waits for it
		time.Sleep(time.Minute)
		w.sends(stranger, anna, letter, both, "451 4.7.1 mail for <info@jansen.example> cannot be checked now", "250") // who has no filter does not
		if c := w.one(); c.queue != spool.AccountQueue("smit") {
			t.Errorf("in %s", c.queue)
		}
		w.net.plays("clamd:3310", clamd(func(string) string { return "stream: OK" }))
		time.Sleep(11 * time.Second)
		w.sends(stranger, anna, letter, jansen, "250")
		if c := w.one(); c.part.Verdict != history.Tag || !strings.Contains(c.part.Reason, "not scanned by rspamd") {
			t.Errorf("%+v", c.part)
		}
		w.net.plays("clamd:3310", func(c net.Conn) { // hangs
			c.Read(make([]byte, 1))
			time.Sleep(time.Hour)
		})
		began := time.Now()
		w.sends(stranger, anna, letter, jansen, "451 4.7.1")
		if d := time.Since(began); d > time.Minute {
			t.Errorf("the sender waited for %s", d)
		}
		if n := w.counted("engine_messages_total", "late"); n != 1 {
			t.Errorf("%v are counted as late", n)
		}
		time.Sleep(time.Hour)
	})
}

// Whatever the one that is down would say, it would not be taken: so its sender hears why at once.
func TestAVirusIsRefusedWhileAnotherEngineIsDown(t *testing.T) {
	tell(t, func(c *config.Config) {
		c.Filter.Clamd.Address = "clamd:3310"
		c.Filter.Milters = []scanner.MilterConfig{{Name: "sieve", Address: "sieve:8890", Timeout: 30 * time.Second, MaxMessage: 50 << 20,
			WhenDown: "defer", WhenTooLarge: "pass", Connections: 20, Waiting: 200}}
	}, func(w *world) {
		w.net.plays("clamd:3310", clamd(func(string) string { return "stream: Test.Evil FOUND" }))
		w.customer("jansen", true)
		w.sends(stranger, anna, letter, jansen, "550 5.7.1 the message contains a virus: Test.Evil")
	})
}

func TestAllTimeIsGoneAndTheMessageIsNotLost(t *testing.T) {
	tell(t, func(c *config.Config) { scored(c); c.Filter.Rspamd.Timeout = 10 * time.Minute }, func(w *world) {
		w.customer("jansen", true)
		w.net.plays("rspamd:11333", func(c net.Conn) { time.Sleep(time.Hour) })
		w.dns.set(func() { w.dns.hangs = true })
		began := time.Now()
		w.sends(stranger, anna, letter, jansen, "250")
		if d := time.Since(began); d > 80*time.Second {
			t.Errorf("the sender waited for %s", d)
		}
		if c := w.one(); c.part.Verdict != history.Tag {
			t.Errorf("%+v", c.part)
		}
		w.dns.set(func() { w.dns.hangs = false })
		time.Sleep(time.Hour)
	})
}

// A notification goes to one customer at a time; the other was asked about before he is told so.
func TestANotificationForTwoCustomers(t *testing.T) {
	tell(t, nil, func(w *world) {
		w.customer("jansen", true)
		w.customer("devries", true)
		w.sends(stranger, "", letter, []string{jansen[0], "x@devries.example"}, "452 4.5.3", "250")
		if c := w.one(); len(c.to) != 1 {
			t.Errorf("%+v", c)
		}
	})
}

func TestDomainsOfOneCustomerMayWantDifferentThings(t *testing.T) {
	tell(t, scored, func(w *world) {
		w.net.plays("rspamd:11333", scores(nil))
		w.customer("jansen", true, "spam=tag")
		w.apply(func(tx kv.Tx) error {
			_, err := policy.Put{Whose: policy.Whose{Login: "jansen", Domain: "jansen.example"}, Set: policy.Settings{"spam": "quarantine"}}.Apply(tx)
			return err
		})
		w.sends(stranger, anna, scoring("7"), jansen, "250")
		if c := w.one(); c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("in %s", c.queue)
		}
	})
}

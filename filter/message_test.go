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

// fakeRspamd returns an Rspamd handler that scores each message with the value of its X-Score header.
func fakeRspamd(onRequest func(*http.Request)) func(net.Conn) {
	return func(c net.Conn) {
		req, err := http.ReadRequest(bufio.NewReader(c))
		if err != nil {
			return
		}
		msg, err := io.ReadAll(req.Body)
		if err != nil {
			return
		}
		if onRequest != nil {
			onRequest(req)
		}
		_, rest, _ := strings.Cut(string(msg), "X-Score: ")
		score, _, _ := strings.Cut(rest, "\r\n")
		resp := fmt.Sprintf(`{"action":"no action","score":%s,"required_score":15,"symbols":{},"milter":{"add_headers":{%s}}}`, cmp.Or(score, "0"), oversizedHeaders())
		fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s", len(resp), resp)
	}
}

// oversizedHeaders returns Rspamd add_headers entries that exceed the limit on prepended headers.
func oversizedHeaders() string {
	var fields []string
	for i := range 10 {
		fields = append(fields, fmt.Sprintf(`"X-Engine-%d":{"value":"%s","order":%d}`, i, strings.Repeat(strings.Repeat(" word", 100)+`\n\t`, 20), i))
	}
	return strings.Join(fields, ",")
}

// enableRspamd configures Rspamd, so that a test does not depend on the built-in classifier's score.
func enableRspamd(c *config.Config) { c.Filter.Rspamd.Address = "rspamd:11333" }

func messageWithScore(score string) string { return "X-Score: " + score + "\r\n" + sampleMessage }

// All recipients share one reply, and no bounce is sent later, because the sender may be forged.
func TestMailForSeveralCustomersIsRefusedOnlyIfAllWouldRefuseIt(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "spam=reject", "certain-spam=reject")
		fx.addCustomer("devries", true, "spam=reject", "certain-spam=reject")
		fx.addCustomer("mild", true, "spam=tag", "certain-spam=tag")
		fx.addCustomer("smit", false)
		strict := []string{"info@jansen.example", "x@devries.example"}
		fx.sendExpect(externalIP, anna, messageWithScore("9"), strict, "550 5.7.1 rejected by the recipient's filter as unwanted mail")
		if len(fx.takeCopies()) != 0 || len(fx.rejected) != 2 || fx.rejected[0].Login != "jansen" || fx.rejected[1].Login != "devries" {
			t.Errorf("the history has %+v", fx.rejected)
		}
		fx.sendExpect(externalIP, anna, messageWithScore("9"), append(strict, "y@mild.example", "z@smit.example"), "250")
		want := []struct {
			queue   spool.QueueName
			verdict history.Verdict
			flag    bool
		}{{spool.QuarantineQueue("jansen"), history.Quarantine, true}, {spool.QuarantineQueue("devries"), history.Quarantine, true},
			{spool.AccountQueue("mild"), history.Tag, true}, {spool.AccountQueue("smit"), history.Accept, false}}
		for i, c := range fx.takeCopies() {
			if c.queue != want[i].queue || c.decision.Verdict != want[i].verdict || strings.Contains(c.data, "X-Spam-Flag: YES\r\n") != want[i].flag {
				t.Errorf("%s has %+v:\n%s", c.queue, c.decision, c.data)
			}
		}
	})
}

// Abuse reports include the offending message. If they were rejected, a customer could not be notified that their
// server sends spam.
func TestComplaintsAreNotRefusedForWhatTheyQuote(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "spam=reject", "certain-spam=reject", "dos-programs=strict")
		abuse := []string{"Abuse@jansen.example"}
		fx.sendExpect(externalIP, anna, messageWithScore("14"), jansen, "550 5.7.1")
		fx.sendExpect(externalIP, anna, messageWithScore("14"), abuse, "250")
		if c := fx.takeOne(); c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("%s: %+v", c.queue, c.decision)
		}
		quoted := "Subject: this came from you\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\nContent-Type: message/rfc822\r\n\r\n" +
			"Subject: invoice\r\nContent-Type: application/octet-stream; name=invoice.bat\r\n\r\n@echo off\r\n--b--\r\n"
		fx.sendExpect(externalIP, anna, quoted, jansen, "550 5.7.1 the recipient does not accept this file type: ")
		fx.sendExpect(externalIP, anna, quoted, abuse, "250")
		if c := fx.takeOne(); c.queue != spool.QuarantineQueue("jansen") || !strings.Contains(c.decision.Reason, "invoice.bat") {
			t.Errorf("%s: %+v", c.queue, c.decision)
		}
		fx.addListEntry(lists.Entry{Account: "jansen", Pattern: "world.example"})
		fx.sendExpect(externalIP, anna, sampleMessage, abuse, "550 5.7.1 mail is not accepted from world.example")
	})
}

func TestUnfilteredAccountGetsNoHeadersOrScan(t *testing.T) {
	var rcpt []string
	name := ""
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(func(r *http.Request) {
			rcpt = append(rcpt, r.Header["Rcpt"]...)
			name = r.Header.Get("Hostname")
		}))
		fx.dns.ptr[netip.MustParseAddr(externalIP)] = "mail.world.example."
		fx.addCustomer("smit", false)
		fx.addCustomer("jansen", true)
		fx.sendExpect(externalIP, anna, messageWithScore("20"), []string{"x@smit.example"}, "250")
		if c := fx.takeOne(); len(rcpt) != 0 || !strings.HasPrefix(c.data, "Received: ") || !strings.HasSuffix(c.data, "\r\n"+messageWithScore("20")) {
			t.Errorf("asked about %v, stored\n%s", rcpt, c.data)
		}
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"x@smit.example", jansen[0]}, "250")
		all := fx.takeCopies()
		if len(rcpt) != 1 || rcpt[0] != "<info@jansen.example>" || name != "" {
			t.Errorf("the scanner received recipients %v and name %q", rcpt, name)
		}
		if len(all) != 2 || !strings.HasPrefix(all[0].data, "Received: ") || !strings.HasPrefix(all[1].data, policy.SummaryHeader+": verdict=accept") {
			t.Errorf("%+v", all)
		}
		fx.dns.update(func() { fx.dns.a["mail.world.example"] = netip.MustParseAddr(externalIP) })
		time.Sleep(time.Hour) // the earlier lookup is cached
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		if name != "mail.world.example" {
			t.Errorf("the client's confirmed name is %q", name)
		}
	})
}

func TestAMarkedSubjectLeavesEachOtherOctetAlone(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "subject=[spam]")
		for subject, want := range map[string]string{
			"Subject: the order\r\n":                       "Subject: [spam] the order\r\n",
			"SUBJECT :x\r\n":                               "Subject: [spam] x\r\n",
			"Subject:\r\n =?utf-8?q?=E2=82=AC?=\r\n x\r\n": "Subject: [spam]\r\n =?utf-8?q?=E2=82=AC?=\r\n x\r\n",
			"Subject:\r\n":                                 "Subject: [spam]\r\n",
			"":                                             "",
			// A subject that a forwarder has already tagged, and a reply to tagged mail.
			"Subject: [spam] the order\r\n":           "Subject: [spam] the order\r\n",
			"Subject: RE: Antw: [spam] the order\r\n": "Subject: RE: Antw: [spam] the order\r\n",
		} {
			head, rest := "X-Score: 7\r\nX-Folded: a\r\n Subject: b\r\n", "To: x\r\n\r\nSubject: not this one\r\n\x80\r\n"
			fx.sendExpect(externalIP, anna, head+subject+rest, jansen, "250")
			msg := fx.takeOne().data
			received := msg[strings.Index(msg, "Received: from"):]
			_, received, _ = strings.Cut(received, ";\r\n\t")
			_, got, _ := strings.Cut(received, "\r\n")
			if subject == "" {
				if got != head+rest || !strings.Contains(msg, "\r\nSubject: [spam]\r\nReceived: ") {
					t.Errorf("without a subject it is\n%s", msg)
				}
			} else if got != head+want+rest {
				t.Errorf("%q: stored is %q", subject, got)
			}
		}
		for fields, marked := range map[int]bool{40: true, 80: false} {
			filler := "X-Score: 7\r\n" + strings.Repeat("X-Filler: "+strings.Repeat("x", 900)+"\r\n", fields)
			fx.sendExpect(externalIP, anna, filler+"Subject: far\r\n\r\n", jansen, "250")
			want := filler + "Subject: far\r\n\r\n"
			if marked {
				want = filler + "Subject: [spam] far\r\n\r\n"
			}
			if msg := fx.takeOne().data; !strings.HasSuffix(msg, want) || strings.Count(msg, "\r\nSubject: ") != 1 || !strings.Contains(msg, "X-Spam-Flag: YES") {
				t.Errorf("a subject behind %d fields: %.3000s", fields, msg)
			}
		}
	})
}

func TestSpoofedAuthor(t *testing.T) {
	runFixture(t, func(c *config.Config) {
		enableRspamd(c)
		c.Filter.Defaults = append(c.Filter.Defaults, "spoofing=strict")
	}, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.dns.txt["jansen.example"] = "v=spf1 ip4:192.0.2.10 -all"
		fx.addCustomer("jansen", true)
		for _, tt := range []struct {
			name, client, from, head string
			spoofed                  bool
		}{
			{"an external sender", externalIP, anna, "From: anna@world.example", false},
			{"the plain case", externalIP, anna, "From: The Boss <boss@Jansen.Example>", true},
			{"the domain as sender, from elsewhere", externalIP, "boss@jansen.example", "From: boss@jansen.example", true},
			{"the domain itself", "192.0.2.10", "boss@jansen.example", "From: boss@jansen.example", false},
			{"a second field", externalIP, anna, "From: anna@world.example\r\nfrom: boss@jansen.example", true},
			{"a second address", externalIP, anna, "From: anna@world.example, boss@jansen.example", true},
			{"the name is an address", externalIP, anna, `From: "boss@jansen.example" <anna@world.example>`, true},
			{"and goes on", externalIP, anna, `From: "boss@jansen.example (The Boss)" <anna@world.example>`, true},
			{"in an encoded word", externalIP, anna, "From: =?utf-8?b?Ym9zc0BqYW5zZW4uZXhhbXBsZQ==?= <anna@world.example>", true},
			{"an address of another domain", externalIP, anna, `From: "x@jansen.example.net" <anna@world.example>`, false},
			{"no From at all", externalIP, anna, "Sender: boss@jansen.example", true},
			{"nobody", externalIP, anna, "X: y", false},
			{"in what is text since it came in", externalIP, anna, "From: anna@world.example\r\nX y: z\r\nFrom: boss@jansen.example", false},
		} {
			want := "250"
			if tt.spoofed {
				want = "550 5.7.1"
			}
			if r := fx.send(tt.client, "", "", jansen...); r[:3] != "250" { // no other check rejects this client
				t.Fatal(r)
			}
			if r := fx.send(tt.client, mail.Address(tt.from), tt.head+"\r\nSubject: x\r\n\r\npay this\r\n", jansen...); !strings.HasPrefix(r, want) {
				t.Errorf("%s: %s", tt.name, r)
			}
		}
		fx.addCustomer("xn--bcher-kva", true)
		fx.sendExpect(externalIP, anna, "From: chef@b\xc3\xbccher.example\r\n\r\n", []string{"x@xn--bcher-kva.example"}, "550 5.7.1")
		fx.takeCopies()
		fx.setPolicy("jansen", "spoofing=on")
		fx.sendExpect(externalIP, anna, "From: boss@jansen.example\r\n\r\n", jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Tag {
			t.Errorf("%+v", c.decision)
		}
		fx.setPolicy("jansen", "spoofing=off")
		fx.sendExpect(externalIP, anna, strings.Replace(sampleMessage, anna, "boss@jansen.example", 1), jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Accept {
			t.Errorf("%+v", c.decision)
		}
	})
}

// Forwarded mail also fails DMARC, so a failure never causes a rejection.
func TestDMARCPolicy(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true)
		dmarc := func(policy string) {
			fx.dns.update(func() { fx.dns.txt["_dmarc.world.example"] = "v=DMARC1; p=" + policy })
		}
		expect := func(msg, result string, queue spool.QueueName, want history.Verdict) {
			t.Helper()
			time.Sleep(24 * time.Hour) // let cached DNS answers expire
			fx.sendExpect(externalIP, "bounce@forwarder.example", msg, jansen, "250")
			if c := fx.takeOne(); c.queue != queue || c.decision.Verdict != want || !strings.Contains(c.data, "\r\n\tdmarc="+result) {
				t.Errorf("%+v in %s:\n%s", c.decision, c.queue, c.data)
			}
		}
		inbox := spool.AccountQueue("jansen")
		expect(sampleMessage, "none", inbox, history.Accept)
		dmarc("none")
		expect(sampleMessage, "fail", inbox, history.Accept)
		dmarc("reject")
		expect(sampleMessage, "fail", spool.QuarantineQueue("jansen"), history.Quarantine)
		expect("List-Id: <friends.world.example>\r\n"+sampleMessage, "fail", inbox, history.Tag)
		expect(fx.signDKIM("world.example", sampleMessage), "pass", inbox, history.Accept)
		fx.setPolicy("jansen", "dmarc=off")
		expect(sampleMessage, "fail", inbox, history.Accept)
	})
}

func TestForgedResultHeadersAreRenamed(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("smit", false)
		for _, tt := range []struct{ field, want string }{
			{"Authentication-Results: mx.provider.example; spf=pass", "X-Removed-"},
			{"authentication-RESULTS :\r\n (a (comment)) \r\n\t\"MX.provider.example\" 1; dkim=pass", "X-Removed-"},
			{"Authentication-Results: " + strings.Repeat("(", 3000) + "\r\n mx.provider.example", "X-Removed-"},
			{"Authentication-Results: mx.world.example; spf=pass smtp.mailfrom=mx.provider.example", ""},
			{"X-Authentication-Results: mx.provider.example; spf=pass", ""},
			{"x-bsmtpd-filter: verdict=accept; key=1; sig=x", "X-Removed-"},
			{"Authentication-Results: mx2.provider.example; spf=pass", "X-Removed-"}, // another node's name
		} {
			msg := "Subject: x\r\n" + tt.field + "\r\nTo: y\r\n\r\n" + tt.field + "\r\n"
			fx.sendExpect(externalIP, anna, msg, []string{"x@smit.example"}, "250")
			if got := fx.takeOne().data; !strings.HasSuffix(got, "\r\nSubject: x\r\n"+tt.want+tt.field+"\r\nTo: y\r\n\r\n"+tt.field+"\r\n") {
				t.Errorf("%q is stored as %q", msg, got)
			}
		}
	})
}

func TestScannerOutage(t *testing.T) {
	runFixture(t, func(c *config.Config) { enableRspamd(c); c.Filter.Clamd.Address = "clamd:3310" }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.addCustomer("smit", false)
		both := []string{jansen[0], "x@smit.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, both, "451 4.7.1") // clamd is still starting, so the message is deferred
		time.Sleep(time.Minute)
		fx.sendExpect(externalIP, anna, sampleMessage, both, "451 4.7.1 mail for <info@jansen.example> cannot be checked now", "250") // the unfiltered recipient is not delayed
		if c := fx.takeOne(); c.queue != spool.AccountQueue("smit") {
			t.Errorf("in %s", c.queue)
		}
		fx.net.handle("clamd:3310", fakeClamd(func(string) string { return "stream: OK" }))
		time.Sleep(11 * time.Second)
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		if c := fx.takeOne(); c.decision.Verdict != history.Accept || !strings.Contains(c.decision.Reason, "not scanned by rspamd") {
			t.Errorf("%+v", c.decision)
		}
		fx.net.handle("clamd:3310", func(c net.Conn) { // hangs
			c.Read(make([]byte, 1))
			time.Sleep(time.Hour)
		})
		start := time.Now()
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "451 4.7.1")
		if d := time.Since(start); d > time.Minute {
			t.Errorf("the sender waited for %s", d)
		}
		if n := fx.counterValue("scanner_messages_total", "late"); n != 1 {
			t.Errorf("%v are counted as late", n)
		}
		time.Sleep(time.Hour)
	})
}

// The unavailable scanner could not change the verdict, so the message is rejected immediately.
func TestVirusIsRejectedWhileAnotherScannerIsDown(t *testing.T) {
	runFixture(t, func(c *config.Config) {
		c.Filter.Clamd.Address = "clamd:3310"
		c.Filter.Milters = []scanner.MilterConfig{{Name: "sieve", Address: "sieve:8890", Timeout: 30 * time.Second, MaxMessage: 50 << 20,
			UnavailableAction: "defer", OversizeAction: "pass", Connections: 20, MaxWaiting: 200}}
	}, func(fx *fixture) {
		fx.net.handle("clamd:3310", fakeClamd(func(string) string { return "stream: Test.Evil FOUND" }))
		fx.addCustomer("jansen", true)
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "550 5.7.1 the message contains a virus: Test.Evil")
	})
}

func TestAllTimeIsGoneAndTheMessageIsNotLost(t *testing.T) {
	runFixture(t, func(c *config.Config) { enableRspamd(c); c.Filter.Rspamd.Timeout = 10 * time.Minute }, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.net.handle("rspamd:11333", func(c net.Conn) { time.Sleep(time.Hour) })
		fx.dns.update(func() { fx.dns.hangs = true })
		start := time.Now()
		fx.sendExpect(externalIP, anna, sampleMessage, jansen, "250")
		if d := time.Since(start); d > 80*time.Second {
			t.Errorf("the sender waited for %s", d)
		}
		if c := fx.takeOne(); c.decision.Verdict != history.Accept || !strings.Contains(c.decision.Reason, "not scanned by rspamd") {
			t.Errorf("%+v", c.decision)
		}
		fx.dns.update(func() { fx.dns.hangs = false })
		time.Sleep(time.Hour)
	})
}

// A DSN is accepted for one customer at a time. The second recipient passes CheckRecipient before it is deferred.
func TestANotificationForTwoCustomers(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.addCustomer("devries", true)
		fx.sendExpect(externalIP, "", sampleMessage, []string{jansen[0], "x@devries.example"}, "452 4.5.3", "250")
		if c := fx.takeOne(); len(c.to) != 1 {
			t.Errorf("%+v", c)
		}
	})
}

func TestDomainsOfOneCustomerMayWantDifferentThings(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true, "spam=tag")
		fx.apply(func(tx kv.Tx) error {
			_, err := policy.Put{Scope: policy.Scope{Login: "jansen", Domain: "jansen.example"}, Set: policy.Settings{"spam": "quarantine"}}.Apply(tx)
			return err
		})
		fx.sendExpect(externalIP, anna, messageWithScore("7"), jansen, "250")
		if c := fx.takeOne(); c.queue != spool.QuarantineQueue("jansen") {
			t.Errorf("in %s", c.queue)
		}
	})
}

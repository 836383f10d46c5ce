package filter_test

import (
	"io"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// withSenders runs a test with the customer jansen, a scanner that takes its score from the message, and a client
// that world.example authorizes.
func withSenders(t *testing.T, test func(*fixture)) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true)
		client := netip.MustParseAddr(externalIP)
		fx.dns.update(func() {
			fx.dns.txt["world.example"], fx.dns.mx["world.example"] = "v=spf1 ip4:"+externalIP+" -all", "mail.world.example."
			fx.dns.ptr[client], fx.dns.a["mail.world.example"] = "mail.world.example.", client
		})
		test(fx)
	})
}

// wantSignal sends a message to jansen, and checks that the history does or does not list a signal.
func (fx *fixture) wantSignal(want bool, signal, client string, from mail.Address, msg string) storedCopy {
	fx.t.Helper()
	fx.sendExpect(client, from, msg, jansen, "250")
	got := fx.takeOne()
	if strings.Contains(got.decision.Reason, signal) != want {
		fx.t.Errorf("the reason is %q; want %q listed: %v", got.decision.Reason, signal, want)
	}
	return got
}

func asMessage(text string) policy.Message {
	return policy.Message{Open: func() io.Reader { return strings.NewReader(text) }, Size: int64(len(text))}
}

// Guarantee F20.
func TestTheSenderCountsInTheScore(t *testing.T) {
	withSenders(t, func(fx *fixture) {
		const other = "198.51.100.9"
		msg := messageWithScore("1")
		by := func(author string) string { return strings.Replace(msg, anna, author, 1) }
		fx.dns.update(func() { fx.dns.mx["parked.example"], fx.dns.txt["lists.example"] = ".", "v=spf1 -all" })
		fx.wantSignal(true, "SPF pass", externalIP, anna, msg)
		fx.wantSignal(false, "reverse DNS", externalIP, anna, msg)
		fx.wantSignal(true, "SPF fail", other, anna, msg)
		fx.wantSignal(true, "no reverse DNS", other, anna, msg)
		fx.wantSignal(true, "SPF fail", other, anna, "List-Id: <talk.lists.example>\r\n"+msg)
		fx.wantSignal(false, "SPF fail", externalIP, "talk@lists.example", "List-Id: <talk.lists.example>\r\n"+msg)
		fx.wantSignal(false, "SPF fail", "10.0.0.1", anna, msg)
		fx.wantSignal(true, "nonexistent domain", externalIP, anna, by("a@missing.example"))
		fx.wantSignal(true, "null MX", externalIP, "a@parked.example", msg)
		fx.wantSignal(true, "similar domain", externalIP, anna, by("a@janssen.example"))
		fx.wantSignal(false, "domain", externalIP, mail.Null, msg)
	})
}

// Guarantee F20.
func TestADNSFailureAddsNoPoints(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		fx.dns.mx["world.example"] = "mail.world.example."
		for _, hangOn := range []string{".", "198.51"} { // all lookups, or only the client's name
			fx.dns.update(func() { fx.dns.hangOn = hangOn })
			time.Sleep(time.Hour)
			got, err := fx.filter.DryRun(fx.t.Context(), policy.DryRunRequest{Client: netip.MustParseAddr("198.51.100.9"), Helo: "mx.example"}, asMessage("List-Id: <a>\r\n"+sampleMessage))
			fx.must(err)
			for _, step := range got.Steps {
				if step.Name == "sender" && (len(step.Findings) > 0 || hangOn == "." && step.Duration > 0) {
					t.Errorf("lookups of %q hang: %+v", hangOn, step)
				}
			}
		}
	})
}

// Guarantee F20.
func TestMailFromACorrespondentIsNotSpam(t *testing.T) {
	withSenders(t, func(fx *fixture) {
		write := func(header string) {
			client := policy.Client{From: "info@jansen.example"}
			_, err := fx.filter.ScanOutbound(fx.t.Context(), client, "jansen", []mail.Address{anna}, asMessage(header+"Subject: the order\r\n\r\nDear Anna, thank you for the boxes.\r\n"))
			fx.must(err)
		}
		const signal = "known correspondent"
		spam := messageWithScore("9")
		write("From: info@jansen.example\r\nAuto-Submitted: auto-replied\r\n")
		write("From: bob@else.example\r\n")
		fx.wantSignal(false, signal, externalIP, anna, spam)
		write("From: info@jansen.example\r\n")
		const own = "info@jansen.example" // the recipient of the copy of an emergency inbox
		_, err := fx.filter.ScanOutbound(fx.t.Context(), policy.Client{From: own}, "jansen", []mail.Address{own}, asMessage(messageFrom(own)))
		fx.must(err)
		fx.wantSignal(false, signal, externalIP, anna, fx.signDKIM("jansen.example", strings.Replace(messageWithScore("1"), anna, own, 1)))
		fx.wantSignal(true, signal, externalIP, anna, spam)
		time.Sleep(time.Minute) // now from the replicated state
		got := fx.wantSignal(true, signal, externalIP, anna, spam)
		if got.decision.Verdict != history.Accept {
			t.Errorf("the decision is %+v", got.decision)
		}
		fx.wantSignal(false, signal, "198.51.100.9", anna, messageWithScore("1"))
		fx.wantSignal(false, signal, externalIP, anna, strings.Replace(spam, anna, "bob@world.example", 1))
		fx.must(fx.filter.Train(fx.t.Context(), policy.TrainRequest{Login: "jansen", Spam: true}, asMessage(got.data)))
		fx.wantSignal(false, signal, externalIP, anna, messageWithScore("1"))
	})
}

// Guarantee F20.
func TestReputationComesFromContentAndTraining(t *testing.T) {
	withSenders(t, func(fx *fixture) {
		const other, bad = "198.51.100.9", "bad reputation"
		spam, doubtful := messageWithScore("10"), messageWithScore("5.5")
		for range 3 {
			fx.send(other, anna, spam, jansen...) // forged
			replayed := strings.Replace(spam, "To: info@jansen.example", "To: a@else.example", 1)
			fx.send(other, anna, fx.signDKIM("world.example", replayed), jansen...)
			_, err := fx.filter.DryRun(fx.t.Context(), policy.DryRunRequest{Client: netip.MustParseAddr(externalIP)}, asMessage(spam))
			fx.must(err)
		}
		fx.takeCopies()
		fx.wantSignal(false, bad, externalIP, anna, spam)
		time.Sleep(time.Minute)
		got := fx.wantSignal(true, bad, externalIP, anna, doubtful)
		train := policy.TrainRequest{Login: "jansen"}
		fx.must(fx.filter.Train(fx.t.Context(), train, asMessage("Authentication-Results: mx.provider.example; spf=pass smtp.mailfrom=world.example\r\n"+doubtful)))
		fx.wantSignal(true, bad, externalIP, anna, doubtful)
		train.FilterHeaders = got.copy.PrependHeaders
		fx.must(fx.filter.Train(fx.t.Context(), train, asMessage(doubtful)))
		fx.wantSignal(true, "good reputation", externalIP, anna, doubtful)
	})
}

func TestARejectionRevealsNothingAboutAnotherAccount(t *testing.T) {
	withSenders(t, func(fx *fixture) {
		fx.addCustomer("bakker", true, "spam=reject")
		fx.setPolicy("jansen", "spam=reject")
		const author = "a@janssen.example"
		msg := fx.signDKIM("janssen.example", strings.Replace(messageWithScore("60"), anna, author, 1))
		_, err := fx.filter.ScanOutbound(fx.t.Context(), policy.Client{From: "info@jansen.example"}, "jansen", []mail.Address{author}, asMessage(messageFrom("info@jansen.example")))
		fx.must(err)
		reply := fx.send(externalIP, anna, msg, "info@jansen.example", "info@bakker.example")
		reveals := func(text string) (n int) {
			return strings.Count(text, "jansen.example") + strings.Count(text, "correspondent")
		}
		if !strings.Contains(reply, "550 5.7.1") || reveals(reply) > 0 {
			t.Errorf("the reply is %q", reply)
		}
		fx.mu.Lock()
		defer fx.mu.Unlock()
		if len(fx.rejected) != 2 || reveals(fx.rejected[0].Reason) != 2 || reveals(fx.rejected[1].Reason+fx.rejected[1].Reply) > 0 {
			t.Errorf("the history has %+v", fx.rejected)
		}
	})
}

// earnsReputation sends a message by author a few times, and reports whether that gives the domain a reputation.
func (fx *fixture) earnsReputation(author mail.Address, msg string) bool {
	msg = fx.signDKIM(string(author.Domain()), strings.Replace(msg, anna, string(author), 1))
	for range 5 {
		fx.send(externalIP, anna, msg, jansen...)
	}
	return slices.ContainsFunc(fx.takeCopies(), func(c storedCopy) bool { return strings.Contains(c.decision.Reason, "reputation") })
}

func TestAnUnknownLanguageEarnsNoReputation(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		header, _, _ := strings.Cut(sampleMessage, "\r\n\r\n")
		header = regexp.MustCompile(`Subject: .*[^\r\n]`).ReplaceAllString(header, "Subject: Voitit palkinnon")
		if fx.earnsReputation("a@arpa.example", header+"\r\n\r\nOnneksi olkoon, olet voittanut suuren rahapalkinnon. Ilmoita pankkitunnuksesi meille heti.\r\n") {
			t.Error("text that the classifier cannot judge counts as wanted mail")
		}
		if !fx.earnsReputation("a@shop.example", sampleMessage) {
			t.Error("wanted mail earns no reputation")
		}
	})
}

func TestSubdomainsOfTheProviderShareNoReputation(t *testing.T) {
	runCustomFixture(t, func(fx *fixture) { fx.provider = []mail.Domain{"provider.example"} }, enableRspamd, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.addCustomer("jansen", true)
		if spam := messageWithScore("10"); fx.earnsReputation("a@bakker.provider.example", spam) || !fx.earnsReputation("a@shop.example", spam) {
			t.Error("want a reputation for shop.example only")
		}
	})
}

// Guarantee F11.
func TestAnOwnPostFromAListIsNotSpoofed(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spoofing=strict", "spam-score=8")
		fx.dns.update(func() {
			fx.dns.mx["world.example"] = "mail.world.example."
			fx.dns.txt["_dmarc.jansen.example"] = "v=DMARC1; p=reject"
			fx.dns.mx["jansen.example"], fx.dns.mx["lists.example"] = "mx.provider.example.", "mail.world.example."
		})
		const list, piet = "talk-bounces@lists.example", "piet@jansen.example"
		records := uint64(0)
		record := func(login mail.Login, id string, outbound bool, v history.Verdict) {
			time.Sleep(10 * time.Minute)
			records++
			fx.apply(func(tx kv.Tx) error {
				w := history.Writer{Tx: tx, Now: fx.now()}
				return w.RecordArrival(mail.NewID(records, 0), &history.Attempt{Login: login, From: piet, To: []mail.Address{"talk@lists.example"},
					Outbound: outbound, Verdict: v, Headers: history.Headers{MessageID: "<" + id + "@world.example>"}})
			})
		}
		want := func(exempt bool, from mail.Address, author, id string) {
			t.Helper()
			reply := fx.send(externalIP, from, "List-Id: <talk.lists.example>\r\n"+strings.Replace(messageFrom(author), "<1@", "<"+id+"@", 1), jansen...)
			copies := fx.takeCopies()
			if exempt && (len(copies) != 1 || copies[0].decision.Verdict != history.Accept) || !exempt && !strings.Contains(reply, "spoofed") {
				t.Errorf("message %s by %s from %s: %s, %+v", id, author, from, reply, copies)
			}
		}
		record("bakker", "other", true, history.Accept)
		record("jansen", "forged", false, history.Tag)
		record("jansen", "forged", true, history.Accept)
		record("jansen", "post", true, history.Accept)
		for _, id := range []string{"unknown", "other", "forged"} {
			want(false, list, piet, id)
		}
		want(true, list, piet, "post")
		want(true, list, `"piet@jansen.example via Talk" <talk@lists.example>`, "post")
		want(true, anna, piet, "post")
		want(false, list, "boss@jansen.example", "post")
		want(false, list, `"boss@jansen.example" <piet@jansen.example>`, "post")
		fx.dns.update(func() { fx.dns.txt["_dmarc.bank.example"] = "v=DMARC1; p=reject" })
		for _, author := range []string{`"piet@jansen.example" <ceo@bank.example>`, "ceo@bank.example, " + piet} {
			fx.sendExpect(externalIP, list, strings.Replace(messageFrom(author), "<1@", "<post@", 1), jansen, "250")
			if got := fx.takeOne().decision; !strings.HasPrefix(got.Reason, "DMARC check failed") {
				t.Errorf("a post's Message-ID exempts %s from DMARC: %+v", author, got)
			}
		}
		time.Sleep(2 * time.Hour)
		want(true, list, piet, "post")
		want(false, anna, piet, "post")
		time.Sleep(7 * 24 * time.Hour)
		want(false, list, piet, "post")
	})
}

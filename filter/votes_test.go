package filter_test

import (
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// freemailAuthor is at a domain that has no reputation, because unrelated people share it.
const freemailAuthor = "anna@gmail.com"

const benchOffer = "From: " + freemailAuthor + "\r\nDate: Mon, 5 Jan 2026 08:00:00 +0000\r\nMessage-ID: <1@world.example>\r\n" +
	"Subject: Garden benches\r\n\r\nHello Jan,\r\n\r\nour spring catalog of garden benches is ready. The oak model now comes in three\r\n" +
	"widths, and we deliver on Tuesdays and Fridays. Let me know which of them suits your terrace.\r\n\r\nKind regards,\r\nAnna\r\n"

const sharedVotes = "shared-votes=on"

// withAgreement runs test after the customers a, b and c have reported benchOffer, whose author is authenticated.
func withAgreement(t *testing.T, test func(*fixture)) {
	runFixture(t, nil, func(fx *fixture) {
		fx.dns.update(func() { fx.dns.txt["gmail.com"] = "v=spf1 ip4:" + externalIP + " -all" })
		fx.addCustomer("jansen", true, sharedVotes)
		for _, login := range []mail.Login{"a", "b", "c"} {
			fx.wantOffer("jansen", history.Accept)
			fx.addCustomer(login, true, sharedVotes)
			fx.report(login, fx.wantOffer(login, history.Accept), true)
			fx.wantOffer(login, history.Tag)
		}
		test(fx)
	})
}

// wantOffer sends benchOffer to a customer, and checks the verdict.
func (fx *fixture) wantOffer(login mail.Login, want history.Verdict) storedCopy {
	fx.t.Helper()
	fx.sendExpect(externalIP, freemailAuthor, benchOffer, []string{"info@" + string(login) + ".example"}, "250")
	got := fx.takeOne()
	if got.decision.Verdict != want {
		fx.t.Errorf("%s: the decision is %+v, want %v", login, got.decision, want)
	}
	return got
}

func (fx *fixture) report(login mail.Login, c storedCopy, spam bool) {
	fx.t.Helper()
	fx.must(fx.filter.Vote(fx.t.Context(), policy.Vote{Login: login, Fingerprint: string(c.fingerprint), Spam: spam}))
}

// Guarantee F23.
func TestSharedVotesOnlyTag(t *testing.T) {
	withAgreement(t, func(fx *fixture) {
		fx.setPolicy("jansen", "spam=reject", "certain-spam=reject", "certain-score=5")
		if got := fx.wantOffer("jansen", history.Tag); !strings.Contains(got.decision.Reason, "shared votes") {
			t.Errorf("the reason is %q", got.decision.Reason)
		}
		fx.setPolicy("jansen", "spam=accept", "certain-score=")
		fx.wantOffer("jansen", history.Accept)

		fx.setPolicy("jansen", "spam=tag")
		fx.addForwards("info@jansen.example > jan@else.example") // a tag would quarantine it
		fx.sendExpect(externalIP, freemailAuthor, benchOffer, jansen, "250")
		if got := fx.takeOne(); got.queue != "out/else.example" {
			t.Errorf("the forwarded copy is in %s", got.queue)
		}
	})
}

// Guarantee F23.
func TestTheRecipientsOwnEvidenceWinsOverSharedVotes(t *testing.T) {
	trainHam := func(fx *fixture, login mail.Login) {
		fx.must(fx.filter.Train(fx.t.Context(), policy.TrainRequest{Login: login}, asMessage(benchOffer)))
	}
	for name, act := range map[string]func(*fixture, storedCopy){
		"a report": func(fx *fixture, c storedCopy) { fx.report("jansen", c, false) },
		"training": func(fx *fixture, _ storedCopy) { trainHam(fx, "jansen") },
		"the allowlist": func(fx *fixture, _ storedCopy) {
			fx.addListEntry(lists.Entry{Account: "jansen", Pattern: freemailAuthor, Allow: true})
		},
		"a correspondent": func(fx *fixture, _ storedCopy) {
			const own = "info@jansen.example"
			_, err := fx.filter.ScanOutbound(fx.t.Context(), policy.Client{From: own}, "jansen", []mail.Address{freemailAuthor}, asMessage(messageFrom(own)))
			fx.must(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withAgreement(t, func(fx *fixture) {
				fx.addCustomer("smit", true, sharedVotes)
				act(fx, fx.wantOffer("jansen", history.Tag))
				fx.wantOffer("jansen", history.Accept)
				fx.wantOffer("smit", history.Tag)
				trainHam(fx, "")
				fx.wantOffer("smit", history.Accept)
			})
		})
	}
}

// Guarantee F23.
func TestSharedVotesSpareAnAuthenticatedDomainWithAGoodReputation(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.dns.update(func() { fx.dns.txt["world.example"] = "v=spf1 ip4:" + externalIP + " ?all" })
		offer := strings.Replace(benchOffer, freemailAuthor, anna, 1)
		send := func(ip string, login mail.Login, want history.Verdict) storedCopy {
			t.Helper()
			fx.sendExpect(ip, anna, offer, []string{"info@" + string(login) + ".example"}, "250")
			got := fx.takeOne()
			if got.decision.Verdict != want {
				t.Errorf("from %s to %s: the decision is %+v, want %v", ip, login, got.decision, want)
			}
			return got
		}
		fx.addCustomer("jansen", true, sharedVotes)
		waiting := fx.queue(offer)
		for _, login := range []mail.Login{"a", "b", "c"} {
			fx.addCustomer(login, true, sharedVotes)
			fx.report(login, send(externalIP, login, history.Accept), true)
		}
		send(externalIP, "jansen", history.Accept)
		fx.wantRescan("waiting mail", waiting, spool.Unchanged)
		send(externalIP, "a", history.Tag)            // the recipient's own report still applies
		send("198.51.100.200", "jansen", history.Tag) // a copy that is not authenticated
	})
}

func TestAnAccountThatOptsOutNeitherGivesNorTakesVotes(t *testing.T) {
	withAgreement(t, func(fx *fixture) {
		tagged := fx.wantOffer("jansen", history.Tag)
		fx.setPolicy("jansen", "shared-votes=off")
		if got := fx.wantOffer("jansen", history.Accept); got.fingerprint != nil {
			t.Error("the history gets a fingerprint")
		}
		err := fx.filter.Vote(t.Context(), policy.Vote{Login: "jansen", Fingerprint: string(tagged.fingerprint), Spam: true})
		if mail.CodeOf(err) != mail.CodeVotesOff {
			t.Errorf("its report yields %v", err)
		}
		fx.setPolicy("jansen", sharedVotes)
		fx.setPolicy("a", "shared-votes=off")
		fx.wantOffer("jansen", history.Accept)
		fx.setPolicy("a", sharedVotes)
		fx.wantOffer("jansen", history.Tag)
		fx.changeRecord("a", func(a *directory.Account) { a.Inactive = "abuse" })
		fx.wantOffer("jansen", history.Accept)
	})
}

func TestTheProviderCanForbidSharedVotesForAll(t *testing.T) {
	withAgreement(t, func(fx *fixture) {
		fx.cfg.Filter.Defaults = append([]string{"shared-votes=forbidden"}, baseSettings...)
		fx.must(fx.filter.SetConfig(fx.cfg.Filter))
		fx.wantOffer("jansen", history.Accept)
		if fx.filter.CanVote("a") {
			t.Error("an account with its own setting can still vote")
		}
	})
}

func TestABounceCannotBeReported(t *testing.T) {
	withAgreement(t, func(fx *fixture) {
		bounce := "From: MAILER-DAEMON@world.example\r\nSubject: failure notice\r\n\r\n" +
			"The message below could not be delivered to its recipient.\r\n\r\n" +
			"Return-Path: <info@jansen.example>\r\nReceived: from a.example by b.example\r\n" + benchOffer
		for _, from := range []mail.Address{mail.Null, anna} {
			fx.sendExpect(externalIP, from, bounce, jansen, "250")
			if got := fx.takeOne(); got.fingerprint != nil {
				t.Errorf("a bounce from %q has a fingerprint", from)
			}
		}
	})
}

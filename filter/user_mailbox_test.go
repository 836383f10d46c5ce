package filter_test

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool/history"
)

// relayFor accepts everything from jansensServer as the mail of one login.
type relayFor struct {
	openRelay
	login mail.Login
}

func (r relayFor) LookupExclusiveClient(a netip.Addr) (relay.Client, bool, error) {
	return relay.Client{Login: r.login}, a.String() == jansensServer, nil
}

// withSchool runs a test in which submitter sends from jansensServer. The account jansen has the mailboxes piet and
// bram, and billing may send as anybody.
func withSchool(t *testing.T, submitter mail.Login, test func(*fixture)) {
	runCustomFixture(t, func(fx *fixture) {
		fx.relay, fx.provider = relayFor{login: submitter}, []mail.Domain{"provider.example"}
	}, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spoofing=strict")
		fx.addCustomer("bakker", true, "spoofing=strict")
		fx.addForwards()
		fx.dns.update(func() { fx.dns.txt["_dmarc.jansen.example"] = "v=DMARC1; p=reject" })
		items := []directory.PutAccount{{Account: directory.Account{Login: "billing", SendAs: []string{"*"}, NoLoginAddress: true}}}
		for _, login := range []mail.Login{"piet", "bram"} {
			items = append(items, directory.PutAccount{Account: directory.Account{Login: login, Owner: "jansen", Quota: 4 << 20, NoLoginAddress: true,
				MailAddresses: []mail.Address{mail.Address(login + "@jansen.example")}}})
		}
		fx.apply(func(tx kv.Tx) error {
			results, err := directory.PutAccounts{Items: items}.Apply(tx, fx.now())
			return errors.Join(err, results[0].Err(), results[1].Err(), results[2].Err())
		})
		test(fx)
	})
}

func TestAnOwnedAuthorPassesTheSpoofingCheckAndKeepsItsSender(t *testing.T) {
	for login, authors := range map[mail.Login][]string{"piet": {"piet@jansen.example"}, "billing": {"info@jansen.example", "invoices@provider.example"}} {
		withSchool(t, login, func(fx *fixture) {
			for _, author := range authors {
				fx.sendExpect(jansensServer, mail.Address(author), messageFrom(author), []string{"bram@jansen.example", "bakker@provider.example", anna}, "250")
				copies := fx.takeCopies()
				for _, c := range copies {
					if c.decision.Verdict != history.Accept || c.copy.From != "" {
						t.Errorf("%s as %s to %s: %+v with the sender <%s>", login, author, c.queue, c.decision, c.copy.From)
					}
				}
				if len(copies) != 3 {
					t.Errorf("%s as %s: %s", login, author, destinations(copies))
				}
			}
		})
	}
}

func TestARewrittenSenderCanReceiveBounces(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		for from, want := range map[mail.Address]string{"": "piet@jansen.example", "piet@provider.example": "SRS0="} {
			author := map[bool]string{true: "boss@provider.example", false: "piet@jansen.example"}[from.IsNull()]
			fx.sendExpect(jansensServer, from, messageFrom(author), []string{anna}, "250")
			if got := fx.takeOne().copy.From; !strings.HasPrefix(string(got), want) {
				t.Errorf("<%s> became <%s>, want %s", from, got, want)
			}
		}
	})
}

func TestTheOwnersSettingsApplyToAMailbox(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		fx.setPolicy("jansen", "release=off", "digest=off")
		fx.dns.update(func() { fx.dns.txt["_dmarc.world.example"] = "v=DMARC1; p=reject" })
		fx.sendExpect(externalIP, "a@else.example", sampleMessage, []string{"bram@jansen.example"}, "250")
		c := fx.takeOne()
		if want := int64(4<<20) / 100 * int64(fx.cfg.Filter.QuarantineShare); c.queue != "quarantine/bram" || c.copy.QuarantineLimit != want {
			t.Errorf("the message is in %s with a limit of %d, want %d", c.queue, c.copy.QuarantineLimit, want)
		}
		restriction, err := policy.Reader{R: fx.db}.ReleaseRestriction("bram", []mail.Address{"bram@jansen.example"}, c.copy.PrependHeaders, nil)
		digest, digestErr := fx.filter.DigestEnabled("bram")
		if err := errors.Join(err, digestErr); restriction != policy.RestrictedToProvider || digest || err != nil {
			t.Errorf("restriction %q, digest %t, %v", restriction, digest, err)
		}
	})
}

func TestTheDomainsServerIsNotAskedAboutMailboxesAndRoutedAddresses(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		fx.setPolicy("jansen", "recipients=required", "greylist=off") // the server is down
		fx.apply(func(tx kv.Tx) error {
			d := directory.Domain{Name: "jansen.example", Login: "jansen", AddressRoutes: []directory.AddressRoute{{Addresses: []string{"cloud"}, Route: nexthop.Route{Host: "192.0.2.11"}}}}
			results, err := directory.PutDomains{Items: []directory.PutDomain{{Domain: d, IfVersion: directory.AnyVersion}}}.Apply(tx, fx.now())
			return errors.Join(err, results[0].Err())
		})
		for to, want := range map[string]string{"bram": "250", "cloud+tag": "250", "office": "450"} {
			fx.sendExpect(externalIP, anna, sampleMessage, []string{to + "@jansen.example"}, want)
		}
	})
}

func TestAMailboxUsersCorrespondentsAreTheOwners(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		fx.sendExpect(jansensServer, "piet@jansen.example", messageFrom("piet@jansen.example"), []string{"books@bakker.example"}, "250")
		time.Sleep(10 * time.Minute)
		if known, _, err := (learned.Reader{R: fx.db}).Correspondent("jansen", learned.CorrespondentIDOf("books@bakker.example"), fx.now()); !known {
			t.Errorf("the recipient is not a correspondent (%v)", err)
		}
	})
}

func TestAMailboxUsersPostReachesColleagues(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		fx.apply(func(tx kv.Tx) error {
			w := history.Writer{Tx: tx, Now: fx.now()}
			return w.RecordArrival(mail.NewID(1, 0), &history.Attempt{Login: "piet", From: "piet@jansen.example", To: []mail.Address{"talk@lists.example"},
				Outbound: true, Headers: history.Headers{MessageID: "<1@world.example>"}})
		})
		for author, want := range map[string]string{"piet@jansen.example": "250", "bram@jansen.example": "550"} {
			fx.sendExpect(externalIP, anna, messageFrom(author), []string{"bram@jansen.example"}, want)
		}
	})
}

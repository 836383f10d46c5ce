package outbound_test

import (
	"errors"
	"io"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// newSchool returns a fixture with the mailbox anna of jansen, and the account billing, which may send as anybody.
func newSchool(t *testing.T) *fixture {
	fx := newFixture(t)
	fx.register("jansen", "jansen.example")
	fx.apply(func(tx kv.Tx) error {
		results, err := directory.PutAccounts{Items: []directory.PutAccount{
			{Account: directory.Account{Login: "anna", Owner: "jansen", Quota: 1 << 20, MailAddresses: []mail.Address{"anna@jansen.example"}}},
			{Account: directory.Account{Login: "billing", SendAs: []string{"*"}}},
		}}.Apply(tx, fx.now())
		return errors.Join(err, results[0].Err(), results[1].Err())
	})
	return fx
}

func TestTheKeysOfTheAuthorsDomainSign(t *testing.T) {
	fx := newSchool(t)
	fx.publish(fx.addKey("jansen", "jansen.example", false))
	fx.publish(fx.addKey("", "provider.example", false))
	for _, c := range []struct {
		login mail.Login
		from  mail.Address
		local bool
	}{
		{"anna", "anna+tag@jansen.example", false},
		{"billing", "info@jansen.example", false},
		{"billing", "invoices@provider.example", false},
		{"billing", "info@jansen.example", true},
	} {
		env := relay.Envelope{Client: relay.Client{Login: c.login}, From: c.from, To: []mail.Address{"a@else.example"}, Local: c.local}
		out, err := fx.checker.CheckMessage(t.Context(), env, policy.Message{Open: func() io.Reader { return strings.NewReader("From: " + string(c.from) + "\r\n\r\n") }})
		if domain := c.from.Domain(); err != nil || !strings.Contains(out.PrependHeaders, " d="+string(domain)+";") || out.Submission.AccountDomain != domain {
			t.Errorf("%+v: %v, charged to %q, with the headers\n%s", c, err, out.Submission.AccountDomain, out.PrependHeaders)
		}
	}
}

func TestAMailboxUserCannotNameAColleagueInAHeader(t *testing.T) {
	fx := newSchool(t)
	for header, want := range map[string]string{
		`From: "anna@jansen.example" <Anna@Jansen.Example>`:             "",
		"From: a@else.example\r\nSender: anna@jansen.example":           "",
		"From: anna@jansen.example\r\nReply-To: bram@jansen.example":    "",
		"From: bram@jansen.example":                                     "<bram@jansen.example>: not allowed",
		`From: "bram@jansen.example" <anna@jansen.example>`:             "<bram@jansen.example>: not allowed",
		"From: anna@jansen.example\r\nfrom : bram@jansen.example":       "<bram@jansen.example>: not allowed",
		"From: anna@jansen.example\r\nSender: bram@jansen.example":      "<bram@jansen.example>: not allowed",
		"From: =?utf-8?q?a=0D=0A250@jansen.example?= <a@else.example>":  "@jansen.example>: not allowed",
		"From: " + strings.Repeat("x ", 5000) + "<bram@jansen.example>": "too long",
	} {
		open := func() io.Reader { return strings.NewReader(header + "\r\n\r\n") }
		err := fx.checker.CheckAuthors(relay.Envelope{Client: relay.Client{Login: "anna"}}, open)
		if r := (*policy.Rejection)(nil); want == "" && err != nil || want != "" && (!errors.As(err, &r) || !strings.Contains(mail.RevealContent(r.Text), want) || strings.Contains(r.Text, "\n")) {
			t.Errorf("%.80q: %v, want %q", header, err, want)
		}
		if err := fx.checker.CheckAuthors(relay.Envelope{Client: relay.Client{Login: "jansen"}}, open); err != nil {
			t.Errorf("%.80q from the owner: %v", header, err)
		}
	}
}

func TestTheOwnersAbuseCaseCoversAMailbox(t *testing.T) {
	fx := newSchool(t)
	fx.deps.OutboundBlock = func(login mail.Login, _ netip.Addr) (*port25.Case, error) {
		return map[mail.Login]*port25.Case{"jansen": {}}[login], nil
	}
	fx.start()
	err := fx.checker.CheckRecipient(t.Context(), relay.Envelope{Client: relay.Client{Login: "anna"}, From: "anna@jansen.example"}, "a@else.example")
	if err == nil || !strings.Contains(err.Error(), "open abuse case") {
		t.Error(err)
	}
}

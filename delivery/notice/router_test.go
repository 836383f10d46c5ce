package notice

import (
	"context"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
)

func (f *announceFixture) router() Router {
	resolve := func(to mail.Address) (recipient.Result, error) {
		d, err := f.reader().Lookup(to)
		return recipient.Result{Address: to, Destination: d}, err
	}
	return Router{Directory: f.reader(), Users: users.Reader{R: f.db}, Resolve: resolve}
}

func (f *announceFixture) mustUpdate(fn func(kv.Tx) error) {
	f.t.Helper()
	if err := f.update(fn); err != nil {
		f.t.Fatal(err)
	}
}

func (f *announceFixture) addDomain(d directory.Domain) {
	f.mustUpdate(func(tx kv.Tx) error {
		_, err := directory.PutDomains{Items: []directory.PutDomain{{Domain: d}}}.Apply(tx, f.now)
		return err
	})
}

func TestPostmasterGetsTheDigestsAndQuotaWarningsThatNobodyCouldRead(t *testing.T) {
	f := newAnnounceFixture(t)
	for login, contact := range map[string]string{
		"plain": "", "password": "", "passkey": "", "former": "", "contact": "it@world.example", "circular": "abuse@a.circular.example",
	} {
		f.addCustomer(login, contact, "")
		for prefix, kind := range map[string]directory.DomainKind{"a.": directory.KindMailbox, "b.": directory.KindPush, "c.": directory.KindPush} {
			f.addDomain(directory.Domain{Name: mail.Domain(prefix + login + ".example"), Login: mail.Login(login), Kind: kind})
		}
	}
	f.addCustomer("nodomain", "", "")
	f.mustUpdate(func(tx kv.Tx) error {
		user := directory.Account{Login: "anna", Owner: "plain", Quota: 1 << 20, MailAddresses: []mail.Address{"anna@a.plain.example"}}
		results, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: user}}}.Apply(tx, f.now)
		if err != nil {
			return err
		}
		return results[0].Err()
	})
	for login, created := range map[mail.Login]mail.Time{"password": f.now, "former": f.now - 1} {
		f.mustUpdate(func(tx kv.Tx) error {
			put := credentials.Put{Items: []credentials.Item{{Login: login, Hash: "hash"}}}
			_, err := put.Apply(tx, f.now, func(relay.Client) (mail.Time, error) { return created, nil })
			return err
		})
	}
	f.mustUpdate(func(tx kv.Tx) error {
		put := users.PutPasskey{Principal: users.AccountPrincipal("passkey"), OwnerCreated: f.now, ID: []byte{1}, PublicKey: []byte{1}, Name: "phone"}
		return put.Apply(tx, f.now)
	})
	router := f.router()
	router.Directory.ProviderDomains = []mail.Domain{"provider.example"}
	postmasters := func(rcpts Recipients) []mail.Address {
		return slices.DeleteFunc(targetAddresses(rcpts.To), func(a mail.Address) bool { return a.Local() != "postmaster" })
	}
	for login, want := range map[mail.Login][]mail.Address{
		"plain": {"postmaster@b.plain.example"}, "former": {"postmaster@b.former.example"}, "circular": {"postmaster@b.circular.example"},
		"password": nil, "passkey": nil, "contact": nil, "nodomain": nil, "anna": nil,
	} {
		for _, rcpts := range []Recipients{router.ForDigest(login), router.ForQuota(login)} {
			if got := postmasters(rcpts); !slices.Equal(got, want) || len(rcpts.To) == len(want) || rcpts.omitsPreviews != (want != nil) {
				t.Errorf("the notice for %s goes to %+v, want its usual recipient and %v", login, rcpts, want)
			}
		}
		if got := postmasters(router.Owners(login)); len(got) > 0 {
			t.Errorf("other notices for %s go to %v", login, got)
		}
	}
}

func TestThePostmastersNoticesHaveNoPreviews(t *testing.T) {
	rcpts := Recipients{To: someone, omitsPreviews: true}
	withDigester(t, func(_ context.Context, f *digestFixture) {
		id := f.quarantine(policy.CategoryFile, "encrypted", "Subject: Your payslip\r\n\r\nYour salary is 3000.\r\n")
		f.mu.Unlock()
		defer f.mu.Lock()
		content, _ := f.nodes[0].collect(&pendingDigest{queue: "quarantine/jansen"})
		_, body, err := f.nodes[0].compose("jansen", content, rcpts, true).encode()
		text := string(body)
		if err != nil || !strings.Contains(text, "Your payslip") || !strings.Contains(text, id.String()) || strings.Contains(text, "salary") {
			t.Errorf("the digest is %s: %v", text, err)
		}
	})
	withQuotaNotifier(t, mailgen.English, func(_ *quotaFixture, n *QuotaNotifier) {
		_, body, err := n.compose(&thresholdChange{login: "jansen", level: quota.Level{Used: 80, Limit: 100}}, rcpts).encode()
		if text := string(body); err != nil || !strings.Contains(text, "80% full") || strings.Contains(text, "large@else.example") {
			t.Errorf("the warning is %s: %v", text, err)
		}
		if !strings.Contains(string(body), "no password yet") {
			t.Errorf("the warning does not say how to log in: %s", body)
		}
	})
}

// someone is the target of notices whose recipient does not matter.
var someone = mailgen.Target("mailbox/someone", "someone@example.net")

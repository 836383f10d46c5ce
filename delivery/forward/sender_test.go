package forward

import (
	"errors"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// newForwarderWithAccounts returns a Forwarder with the accounts jansen and bakker, which have domains, and piet,
// which has only a forwarded mailbox.
func newForwarderWithAccounts(t *testing.T) *Forwarder {
	t.Helper()
	f := newForwarder(t, directory.Account{Login: "jansen"})
	tx := f.Directory.R.(*kv.Store).Begin()
	_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "bakker", Contact: "billing@provider.example"}}, {Account: directory.Account{Login: "piet"}}}}.Apply(tx, now)
	var domains directory.PutDomains
	for name, login := range map[mail.Domain]mail.Login{"jansen.example": "jansen", "jansen.provider.example": "jansen", "bakker.example": "bakker", "mail.corp.example": "bakker"} {
		domains.Items = append(domains.Items, directory.PutDomain{Domain: directory.Domain{Name: name, Login: login}})
	}
	_, domainErr := domains.Apply(tx, now)
	_, _, forwardErr := relay.PutForward{Login: "piet", From: "piet@provider.example", To: []mail.Address{"piet@else.example"}, Provider: f.Directory.ProviderDomains, MaxForwards: 1}.Apply(tx, now)
	if err := errors.Join(err, domainErr, forwardErr, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	return f
}

func messageFrom(author string) policy.Message {
	return policy.Message{Open: func() io.Reader { return strings.NewReader("From: " + author + "\r\n\r\nhello\r\n") }}
}

var srsPrefix = regexp.MustCompile(`^SRS0=\w+=\w+=`)

// abbreviateSRS abbreviates the hash and the timestamp of an SRS address.
func abbreviateSRS(a mail.Address) string { return srsPrefix.ReplaceAllString(string(a), "SRS ") }

func TestSubmittedMailPassesSPFOnlyInItsOwnName(t *testing.T) {
	f := newForwarderWithAccounts(t)
	f.SetNames(Names{HELO: []mail.Domain{"out.pool.example"}, DKIMDomain: "signer.example"})
	for _, c := range []struct {
		login        mail.Login
		from         mail.Address
		author, want string
	}{
		{"jansen", "a@jansen.example", "a@jansen.example", ""},
		{"jansen", "jansen@provider.example", "jansen@provider.example", ""},
		{"jansen", "a@jansen.provider.example", "a@jansen.provider.example", ""},
		{"jansen", "a@jansen.example", "billing@provider.example", ""},
		{"jansen", "anna@world.example", "anna@world.example", ""},
		{"jansen", "", "daemon@jansen.provider.example", ""},
		{"jansen", "", "a@bakker.example", ""},
		{"jansen", "a@bakker.example", "a@bakker.example", "SRS bakker.example=a@provider.example"},
		{"jansen", "a@corp.example", "a@mail.corp.example", "SRS corp.example=a@provider.example"},
		{"jansen", "a@signer.example", "a@signer.example", "SRS signer.example=a@provider.example"},
		{"jansen", "bakker@provider.example", "bakker@provider.example", "SRS provider.example=bakker@jansen.example"},
		{"jansen", "billing@provider.example", "billing@provider.example", "SRS provider.example=jansen@jansen.example"},
		{"jansen", "jansen@provider.example", "billing@provider.example", "SRS provider.example=jansen@jansen.example"},
		{"jansen", "a@jansen.provider.example", "billing@provider.example", "SRS jansen.provider.example=a@jansen.example"},
		{"jansen", "", "billing@provider.example", "SRS provider.example=jansen@jansen.example"},
		{"jansen", "", "a@pool.example", "jansen@provider.example"},
		{"piet", "bakker@provider.example", "bakker@provider.example", ""},
	} {
		got, err := f.SubmissionSender(c.from, c.login, false, messageFrom(c.author))
		if err != nil || abbreviateSRS(got.From) != c.want || got.SuppressDSN != (c.from.IsNull() && c.want != "") || got.NoSender != (c.login == "piet") {
			t.Errorf("%s sends as <%s>, author %s: got %+v (%v), want %q", c.login, c.from, c.author, got, err, c.want)
		}
	}
	f.SetConfig(Config{SRSDomain: "provider-mail.example"})
	got, err := f.SubmissionSender("bakker@provider.example", "piet", false, messageFrom("bakker@provider.example"))
	if original, _ := f.ReverseSRS(got.From); err != nil || got.From.Domain() != "provider-mail.example" || original != "bakker@provider.example" {
		t.Errorf("with a separate SRS domain: got %+v (%v), bounces go to <%s>", got, err, original)
	}
}

func TestForwardedMailPassesSPFOnlyForAProvenAuthor(t *testing.T) {
	f := newForwarderWithAccounts(t)
	provider := ownership.Authors{Addresses: []mail.Address{"billing@provider.example"}}
	for _, c := range []struct {
		origin ownership.Origin
		want   string
	}{
		{ownership.Origin{From: "piet@provider.example", Login: "jansen", Submitter: "piet", SenderVerified: true}, "piet@provider.example"},
		{ownership.Origin{From: "a@bakker.example", Login: "jansen", SenderVerified: true}, "a@bakker.example"},
		{ownership.Origin{From: "a@bakker.example", Login: "jansen", Submitter: "piet", SenderVerified: true}, "SRS bakker.example=a@provider.example"},
		{ownership.Origin{From: "piet@provider.example", Login: "jansen", SenderVerified: true}, "SRS provider.example=piet@provider.example"},
		{ownership.Origin{From: "a@world.example", Login: "bakker"}, "SRS provider.example=billing@provider.example"}, // the contact is not bakker's
		{ownership.Origin{From: "a@world.example", Login: "jansen", SenderVerified: true, UnverifiedAuthors: provider}, "SRS world.example=a@jansen.example"},
		{ownership.Origin{From: "a@world.example", Login: "piet", SenderVerified: true, UnverifiedAuthors: provider}, ""},
	} {
		if got, err := f.Sender(c.origin); err != nil || abbreviateSRS(got.From) != c.want || got.NoSender {
			t.Errorf("%+v: got %+v (%v), want %q", c.origin, got, err, c.want)
		}
	}
}

func TestReleasedMailIsNotForwardedWithAnAlignedSender(t *testing.T) {
	f := newForwarderWithAccounts(t)
	to := &spool.Recipient{Address: "piet@provider.example"}
	for author, want := range map[string]int{"anna@world.example": 1, "billing@provider.example": 0} {
		targets, _, _, err := f.ReleaseTargets(&spool.Message{Queue: "quarantine/piet", From: "anna@world.example"}, to, spool.Copy{}, messageFrom(author))
		if err != nil || len(targets) != want {
			t.Errorf("author %s: targets %+v, error %v", author, targets, err)
		}
	}
}

func TestReleasedMailDoesNotBypassAnotherCustomersSpoofingCheck(t *testing.T) {
	f := newForwarderWithAccounts(t)
	tx := f.Directory.R.(*kv.Store).Begin()
	_, err := directory.PutAccounts{Items: []directory.PutAccount{{IfVersion: directory.AnyVersion, Account: directory.Account{Login: "bakker", Filtered: true}}}}.Apply(tx, now)
	members := []mail.Address{"books@bakker.example", "x@home.example"}
	_, _, forwardErr := relay.PutForward{Login: "jansen", From: "info@jansen.example", To: members, MaxForwards: 1}.Apply(tx, now)
	if err := errors.Join(err, forwardErr, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	to := &spool.Recipient{Address: "info@jansen.example"}
	for author, want := range map[string]int{"anna@world.example": 2, "boss@bakker.example": 1,
		`"boss@bakker.example" <anna@world.example>`: 1, "nobody": 1} {
		targets, _, _, err := f.ReleaseTargets(&spool.Message{Queue: "quarantine/jansen", From: "anna@world.example"}, to, spool.Copy{}, messageFrom(author))
		if err != nil || len(targets) != want {
			t.Errorf("author %s: targets %+v, error %v", author, targets, err)
		}
	}
}

func TestMailWithoutASenderDomainCausesAWarning(t *testing.T) {
	f := newForwarderWithAccounts(t)
	if got := f.Warnings(); len(got) != 0 {
		t.Errorf("before any mail: %q", got)
	}
	if _, err := f.SubmissionSender("billing@provider.example", "piet", false, messageFrom("billing@provider.example")); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		domain mail.Domain
		after  time.Duration
		want   bool
	}{{"", 0, true}, {"srs.provider.example", 0, true}, {"provider-mail.example", 0, false}, {"", warningTTL + time.Second, false}} {
		f.SetConfig(Config{SRSDomain: c.domain})
		f.Now = func() mail.Time { return now.Add(c.after) }
		if got := strings.Join(f.Warnings(), ""); strings.Contains(got, "account piet") != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestASenderThatMayFailSPFCausesAWarning(t *testing.T) {
	provider := ownership.Authors{Addresses: []mail.Address{"billing@provider.example"}}
	for _, login := range []mail.Login{"jansen", "piet"} { // with and without a domain
		f := newForwarderWithAccounts(t)
		_, err := f.Sender(ownership.Origin{From: "a@world.example", Login: login, SenderVerified: true, UnverifiedAuthors: provider})
		if got := strings.Join(f.Warnings(), ""); err != nil || !strings.Contains(got, "account "+string(login)) {
			t.Errorf("%s: %q, %v", login, got, err)
		}
	}
}

func TestOnlyTheProvidersMailToACustomerWithoutADomainMayLackASender(t *testing.T) {
	f := newForwarderWithAccounts(t)
	const invoices = "invoices@billing.provider.example"
	if !f.MayLackSender(invoices, "piet") || f.MayLackSender(invoices, "jansen") || f.MayLackSender("a@world.example", "piet") {
		t.Error("the wrong forwards may lack a sender")
	}
	if warnings := f.Warnings(); len(warnings) > 0 {
		t.Errorf("a prediction causes the warnings %q", warnings)
	}
	f.SetConfig(Config{SRSDomain: "provider-mail.example"})
	if f.MayLackSender(invoices, "piet") {
		t.Error("the forward may lack a sender despite an SRS domain")
	}
}

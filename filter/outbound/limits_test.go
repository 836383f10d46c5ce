package outbound

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// limitsDNS is a fake DNS in which every domain has a mail server.
type limitsDNS struct{}

func (limitsDNS) MX(context.Context, string) ([]*net.MX, bool, error) {
	return []*net.MX{{Host: "mx.world.example."}}, false, nil
}

func (limitsDNS) Addrs(context.Context, string) ([]netip.Addr, bool, error) {
	return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, false, nil
}

func (limitsDNS) TXT(context.Context, string) ([]string, error) { return nil, nil }

func (limitsDNS) PTR(context.Context, netip.Addr) ([]string, error) { return nil, nil }

const limitsNow = mail.Time(1_766_966_400_000_000)

// newLimitsChecker returns a Checker and its state store, with the account jansen and the domain jansen.example.
func newLimitsChecker(t *testing.T) (*Checker, *kv.Store) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	tx := db.Begin()
	_, err = directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}}.Apply(tx, 1)
	_, derr := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "jansen.example", Login: "jansen"}}}}.Apply(tx, 1)
	if err := errors.Join(err, derr, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	c := Config{MaxServers: 10, Plans: Plans{Free: FreePlan{Messages: 3, MessagesUnknown: 1, Recipients: 4, RecipientsUnknown: 2}}, Reputation: ReputationConfig{BurstMultiplier: 5}}
	return New(c, Deps{Host: host.Host{DNS: limitsDNS{}, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}, Hostname: "mx.provider.example", Relay: relay.Reader{R: db}, Directory: directory.Reader{R: db},
		Spool:    spool.Reader{R: db},
		Protocol: func() (int, error) { return relay.SpamRunVersion, nil },
		Now:      func() mail.Time { return limitsNow }, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()}), db
}

// submit checks and charges a message as smtpd would. It returns the first rejection, or "taken".
func submit(t *testing.T, checker *Checker, db *kv.Store, envelope, author mail.Address, to int) string {
	t.Helper()
	env := relay.Envelope{Client: relay.Client{Login: "jansen", Server: "192.0.2.10"}, From: envelope}
	reply := func(err error) string {
		var r *policy.Rejection
		if !errors.As(err, &r) {
			t.Fatalf("the checker failed: %v", err)
		}
		return r.Reply.String()
	}
	if err := checker.CheckSender(t.Context(), env, 0); err != nil {
		return reply(err)
	}
	for i := range to {
		a := mail.Address(fmt.Sprintf("friend%d@world.example", i))
		if err := checker.CheckRecipient(t.Context(), env, a); err != nil {
			return reply(err)
		}
		env.To = append(env.To, a)
	}
	text := fmt.Sprintf("From: <%s>\r\nSubject: hello\r\n\r\nhello\r\n", author)
	out, err := checker.CheckMessage(t.Context(), env, policy.Message{Open: func() io.Reader { return strings.NewReader(text) }, Size: int64(len(text))})
	if err != nil {
		return reply(err)
	}
	tx := db.Begin()
	c, err := out.Submission.Charge(tx, limitsNow, int64(len(text)))
	if err := errors.Join(err, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	if c.Rejection != nil {
		return c.Rejection.String()
	}
	return "taken"
}

func TestWhatIsOverALimitIsRefusedBeforeItIsRead(t *testing.T) {
	for _, c := range []struct {
		name             string
		envelope, author mail.Address
		to               int
		want             []string // results of consecutive messages
	}{
		{"an account's own mail", "info@jansen.example", "info@jansen.example", 1, []string{"taken", "taken", "taken", "450 4.7.1 rate limit reached: account jansen has sent 3 messages"}},
		{"a machine within its domain", "root@printer.jansen.example", "root@printer.jansen.example", 4, []string{"taken", "taken"}},
		{"too many recipients", "info@jansen.example", "info@jansen.example", 5, []string{"452 4.5.3 too many recipients: a message from jansen.example is limited to 4"}},
		{"an unknown sender", "x@elsewhere.example", "x@elsewhere.example", 1, []string{"taken", "450 4.7.1 rate limit reached: account jansen has sent 1 messages in 5 minutes from domains outside the account"}},
		{"an unknown sender behind a known one", "info@jansen.example", "x@elsewhere.example", 3, []string{"450 4.7.1 too many recipients (3)", "452 4.5.3 too many recipients"}},
		{"bounces", "", "mailer-daemon@jansen.example", 1, []string{"taken", "taken", "taken", "taken", "taken"}},
		{"a bounce to many", "", "mailer-daemon@jansen.example", 2, []string{"452 4.5.3 a message without a sender"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			checker, db := newLimitsChecker(t)
			for i, want := range c.want {
				if got := submit(t, checker, db, c.envelope, c.author, c.to); !strings.HasPrefix(got, want) {
					t.Errorf("message %d was answered with %q; expected %q", i+1, got, want)
				}
			}
		})
	}
}

// An account at its limit can still write to other customers, because limits apply only to remote recipients.
func TestLimitsDoNotTouchMailBetweenCustomers(t *testing.T) {
	checker, db := newLimitsChecker(t)
	for range 3 {
		if got := submit(t, checker, db, "info@jansen.example", "info@jansen.example", 1); got != "taken" {
			t.Fatal(got)
		}
	}
	env := relay.Envelope{Client: relay.Client{Login: "jansen", Server: "192.0.2.10"}, From: "info@jansen.example"}
	if err := checker.CheckSender(t.Context(), env, 0); err != nil {
		t.Errorf("a message was rejected before its recipients were known: %v", err)
	}
	if err := checker.CheckRecipient(t.Context(), env, "friend@world.example"); err == nil {
		t.Error("a remote recipient was accepted over the limit")
	}
}

// A web server uses one envelope sender for all mail. A message with an external author has too many recipients,
// and is retried while other mail is being sent.
func TestAMessageGetsThroughInPartsWhateverElseIsSent(t *testing.T) {
	checker, db := newLimitsChecker(t)
	const sender = "www-data@jansen.example"
	for _, c := range []struct {
		author mail.Address
		to     int
		want   string
	}{
		{"visitor@elsewhere.example", 3, "450 4.7.1 too many recipients (3)"},
		{sender, 1, "taken"},
		{"visitor@elsewhere.example", 3, "452 4.5.3 too many recipients"},
		{"visitor@elsewhere.example", 2, "taken"},
	} {
		if got := submit(t, checker, db, sender, c.author, c.to); !strings.HasPrefix(got, c.want) {
			t.Errorf("mail of %s to %d was answered with %q; expected %q", c.author, c.to, got, c.want)
		}
	}
}

// A server relays a short message from an external author. Its own mail keeps the higher recipient limit.
func TestAnUnknownAuthorWithinTheLimitDoesNotLowerIt(t *testing.T) {
	checker, db := newLimitsChecker(t)
	const sender = "info@jansen.example"
	if got := submit(t, checker, db, sender, "visitor@elsewhere.example", 1) + " " + submit(t, checker, db, sender, sender, 4); got != "taken taken" {
		t.Error(got)
	}
}

func TestOnlyRecipientsOfCleanMailBecomeCorrespondents(t *testing.T) {
	for _, verdict := range []policy.Verdict{policy.Accept, policy.Tag, policy.Reject} {
		checker, db := newLimitsChecker(t)
		checker.deps.Filter = stubFilter{result: policy.OutboundResult{Verdict: verdict}}
		reply := submit(t, checker, db, "info@jansen.example", "info@jansen.example", 1)
		known, _, err := relay.Reader{R: db}.CheckCorrespondents(relay.Client{Login: "jansen", Server: "192.0.2.10"}, limitsNow, []mail.Address{"friend0@world.example"})
		if err != nil || known != (verdict == policy.Accept) || (reply == "taken") == (verdict == policy.Reject) {
			t.Errorf("verdict %s: reply %q, known %v, error %v", verdict, reply, known, err)
		}
	}
}

// stubFilter returns the same result for every message.
type stubFilter struct {
	nopFilter
	result policy.OutboundResult
}

func (f stubFilter) ScanOutbound(context.Context, policy.Client, mail.Login, []mail.Address, policy.Message) (policy.OutboundResult, error) {
	return f.result, nil
}

// Spammers write to nonexistent users, and the customer's server bounces their mail with its content.
func TestBouncesAreNotAbuseEvidence(t *testing.T) {
	for _, res := range []policy.OutboundResult{{Verdict: policy.Reject, Virus: "Eicar"}, {Verdict: policy.Reject, Reason: "spam"}} {
		checker, db := newLimitsChecker(t)
		reports := 0
		checker.deps.Filter, checker.deps.ReportAbuse = stubFilter{result: res}, func(relay.Evidence) { reports++ }
		for i, c := range []struct {
			from   mail.Address
			author string // may inject further headers
		}{
			{mail.Null, "mailer-daemon@jansen.example>\r\nContent-Type: multipart/report; report-type=delivery-status\r\nX: <"},
			{mail.Null, "spammer@jansen.example"}, // abuses the null sender, which is exempt from limits
			{"info@jansen.example", "info@jansen.example"},
		} {
			if got := submit(t, checker, db, c.from, mail.Address(c.author), 1); got[:2] != "55" || reports != i {
				t.Errorf("mail of <%s> was answered with %q, and %d times it spoke against the server", c.from, got, reports)
			}
		}
	}
}

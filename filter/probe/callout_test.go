package probe

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// fakeServer is a fake customer SMTP server and the host.Net that reaches it.
type fakeServer struct {
	mu        sync.Mutex
	banner    string
	mailReply string                    // reply to MAIL; empty for 250
	rcpt      func(local string) string // returns the reply to RCPT
	delay     time.Duration             // before each reply to RCPT
	maxRcpts  int                       // RCPT commands after which it disconnects; 0 for no limit
	down      bool
	received  []string // all commands
	conns     int
}

func (srv *fakeServer) Listen(string, string) (net.Listener, error) {
	return nil, errors.ErrUnsupported
}
func (srv *fakeServer) ListenPacket(string, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}

func (srv *fakeServer) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	if srv.down || address != "192.0.2.10:25" {
		return nil, errors.New("connection refused")
	}
	srv.conns++
	clientEnd, serverEnd := net.Pipe()
	go srv.serve(serverEnd)
	return clientEnd, nil
}

func (srv *fakeServer) serve(c net.Conn) {
	defer c.Close()
	count := 0
	if srv.banner[0] != '2' {
		time.Sleep(srv.delay)
	}
	fmt.Fprintf(c, "%s\r\n", srv.banner)
	for lines := bufio.NewScanner(c); lines.Scan(); {
		srv.mu.Lock()
		srv.received = append(srv.received, lines.Text())
		reply := "250 2.0.0 Ok"
		verb, rest, _ := strings.Cut(lines.Text(), " ")
		switch {
		case verb == "EHLO":
			reply = "250 exch01.jansen.local"
		case verb == "MAIL" && srv.mailReply != "":
			reply = srv.mailReply
		case verb == "RCPT":
			count++
			local, _, _ := strings.Cut(strings.TrimPrefix(rest, "TO:<"), "@")
			reply = srv.rcpt(local)
		}
		delay, hangUp := srv.delay, srv.maxRcpts > 0 && count > srv.maxRcpts
		srv.mu.Unlock()
		if hangUp {
			return
		}
		if verb == "RCPT" {
			time.Sleep(delay)
		}
		fmt.Fprintf(c, "%s\r\n", reply)
		if verb == "QUIT" {
			return
		}
	}
}

func (srv *fakeServer) commands() []string {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	return slices.Clone(srv.received)
}

func (srv *fakeServer) connCount() int {
	srv.mu.Lock()
	defer srv.mu.Unlock()
	return srv.conns
}

// acceptOnly returns a RCPT handler that accepts only the given users.
func acceptOnly(rejection string, users ...string) func(string) string {
	return func(local string) string {
		if slices.Contains(users, local) {
			return "250 2.1.5 Ok"
		}
		return rejection
	}
}

// fakeStore implements Directory and Recorder.
type fakeStore struct {
	mu       sync.Mutex
	recorded []string
}

func (s *fakeStore) Account(login mail.Login) (*directory.Account, error) {
	return &directory.Account{Login: login, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}}, nil
}

func (s *fakeStore) DomainFor(name mail.Domain) (*directory.Domain, error) {
	return &directory.Domain{Name: name, Login: "jansen"}, nil
}

func (s *fakeStore) record(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.recorded = append(s.recorded, fmt.Sprintf(format, args...))
}

func (s *fakeStore) records() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.recorded)
}

func (s *fakeStore) RecordRecipient(_ mail.Login, to mail.Address, res Result) {
	s.record("%s %s", to.Local(), res.Outcome)
}
func (s *fakeStore) RecordServer(_ mail.Login, d mail.Domain, res Result) {
	s.record("%s %s", d, res.Outcome)
}
func (s *fakeStore) KnownRecipient(mail.Login, mail.Domain) mail.Address { return "" }
func (s *fakeStore) MayLackUsers(_ mail.Login, _ mail.Domain, res Result) bool {
	return res.MaybeReinstalled
}

const unknownUser = "550 5.1.1 User unknown at exch01.jansen.local"

type fixture struct {
	t *testing.T
	*Verifier
	srv   *fakeServer
	store *fakeStore
	log   *logBuffer
}

// withFixture runs test in a synctest bubble with a Verifier connected to srv.
func withFixture(t *testing.T, srv *fakeServer, test func(fx *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		if srv.banner == "" {
			srv.banner = "220 exch01.jansen.local ready"
		}
		fx := &fixture{t: t, srv: srv, store: &fakeStore{}, log: &logBuffer{}}
		fx.Verifier = NewVerifier(CalloutConfig{Wait: 5 * time.Second, PerMinute: 30}, VerifierDeps{
			Host: host.Host{Net: srv, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}, Self: &smtpclient.Identity{Hostname: "mx1.provider.example"},
			Directory: fx.store, Recorder: fx.store, Log: slog.New(slog.NewTextHandler(fx.log, nil)), Metrics: metric.New()})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { fx.Run(ctx); close(ended) }()
		test(fx)
		cancel()
		<-ended
		if i := slices.IndexFunc(srv.commands(), func(s string) bool { return strings.HasPrefix(s, "DATA") || strings.HasPrefix(s, "BDAT") }); i >= 0 {
			t.Error("a question has come to DATA")
		}
	})
}

func (fx *fixture) wantOutcome(local string, want Outcome) Result {
	fx.t.Helper()
	res := fx.Verify(fx.t.Context(), "jansen", mail.Address(local+"@jansen.example"))
	if res.Outcome != want {
		fx.t.Errorf("%s: %s (%s), want %s", local, res.Outcome, res.Reply, want)
	}
	return res
}

func TestCalloutDetectsUnknownUsers(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "anna", "postmaster")}, func(fx *fixture) {
		if res := fx.wantOutcome("piet", NoSuchUser); res.PublicText != "User unknown at …" || res.Reply.Text != "User unknown at exch01.jansen.local" {
			t.Errorf("%+v", res)
		}
		fx.wantOutcome("anna", Exists)
		fx.wantOutcome("klaas", NoSuchUser)
		synctest.Wait() // results are recorded after Verify returns
		if want := []string{"piet no-such-user", "anna exists", "klaas no-such-user"}; !slices.Equal(fx.store.records(), want) || fx.srv.connCount() != 1 {
			t.Errorf("%q on %d connections", fx.store.records(), fx.srv.connCount())
		}
		// a random address, postmaster and three recipients
		if n := strings.Count(strings.Join(fx.srv.commands(), "\n"), "MAIL FROM:<>"); n != 5 {
			t.Errorf("%d transactions: %q", n, fx.srv.commands())
		}
		time.Sleep(2 * idleTimeout)
		if fx.srv.commands()[len(fx.srv.commands())-1] != "QUIT" {
			t.Error("the connection stays open")
		}
	})
}

func TestInconclusiveServers(t *testing.T) {
	for name, c := range map[string]struct {
		srv     *fakeServer
		want    Outcome
		wantLog string
	}{
		"it takes every name":         {&fakeServer{rcpt: func(string) string { return "250 2.1.5 Ok" }}, CatchAll, "accepts any recipient"},
		"it refuses us":               {&fakeServer{rcpt: acceptOnly("554 5.7.1 Client host rejected: Access denied")}, Blocked, "ask the customer"},
		"it refuses everybody":        {&fakeServer{rcpt: acceptOnly(unknownUser)}, Inconclusive, unknownUser},
		"it has a greylist":           {&fakeServer{rcpt: acceptOnly("450 4.2.0 Greylisted")}, Unavailable, "450 4.2.0 Greylisted"},
		"a tenant without the domain": {&fakeServer{rcpt: acceptOnly("550 5.4.1 Recipient address rejected: Access denied")}, Blocked, "ask the customer"},
		"it refuses the empty sender": {&fakeServer{mailReply: "550 5.7.1 No bounces here", rcpt: acceptOnly(unknownUser)}, Blocked, "No bounces here"},
		"it is not there":             {&fakeServer{down: true}, Unavailable, ""},
		"it greets with a refusal":    {&fakeServer{banner: "554 5.7.1 You are on a block list"}, Blocked, "You are on a block list"},
		"the recipient's mailbox is full": {&fakeServer{rcpt: func(local string) string {
			if local == "piet" {
				return "552 5.2.2 Mailbox full"
			}
			return acceptOnly(unknownUser, "postmaster")(local)
		}}, Inconclusive, "552 5.2.2 Mailbox full"},
	} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, c.srv, func(fx *fixture) {
				fx.wantOutcome("piet", c.want)
				count := len(fx.srv.commands())
				fx.wantOutcome("piet", c.want)
				if c.want == CatchAll && len(fx.srv.commands()) != count {
					t.Error("it was asked again")
				}
				synctest.Wait() // results are logged after Verify returns
				if text := fx.log.drain(); c.wantLog == "" && text != "" || !strings.Contains(text, c.wantLog) || strings.Count(text, "\n") > 1 {
					t.Errorf("the log says %q", text)
				}
				if slices.Contains(fx.store.records(), "piet no-such-user") {
					t.Error("the address was marked")
				}
			})
		})
	}
}

func TestSlowCalloutContinuesInBackground(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "postmaster"), delay: 4 * time.Second}, func(fx *fixture) {
		start := time.Now()
		fx.wantOutcome("piet", Pending)
		if waited := time.Since(start); waited != 5*time.Second {
			t.Errorf("the sender waited %s", waited)
		}
		fx.wantOutcome("piet", Pending) // joins the running callout
		time.Sleep(10 * time.Second)
		if !slices.Equal(fx.store.records(), []string{"piet no-such-user"}) {
			t.Errorf("%q", fx.store.records())
		}
	})
}

// A retrying sender must not be deferred forever. Once the server is recorded as unavailable, the filter accepts
// the mail.
func TestAServerThatIsAlwaysLateIsKnownForIt(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly("450 4.2.0 Greylisted"), delay: 8 * time.Second}, func(fx *fixture) {
		for n := range 2 {
			fx.wantOutcome("piet", Pending)
			time.Sleep(time.Hour)
			if got := fx.store.records(); len(got) != n+1 || got[n] != "jansen.example silent" {
				t.Fatalf("%q", got)
			}
		}
	})
}

func TestAServerIsNotAskedTooOften(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "postmaster"), maxRcpts: 7}, func(fx *fixture) {
		counts := map[Attempt]int{}
		for i := range 60 {
			attempt := Attempt(i / 30)
			switch res := fx.VerifyAttempt(fx.t.Context(), "jansen", mail.Address(fmt.Sprintf("user%d@jansen.example", i)), attempt); {
			case res.Outcome == NoSuchUser:
				counts[attempt]++
			case res.Outcome != Pending || !res.Harvested:
				t.Errorf("unknown recipients exhausted the budget, but no harvest is reported: %+v", res)
			}
		}
		if counts[FirstAttempt] != 15 || counts[Retry] != 10 {
			t.Errorf("callouts by attempt: %v", counts)
		}
		if fx.srv.connCount() < 4 {
			t.Errorf("%d connections to a server that hangs up after 7 questions", fx.srv.connCount())
		}
		time.Sleep(time.Minute)
		fx.wantOutcome("more", NoSuchUser)
	})
}

// per_minute limits all callouts to a server. Beyond it, recipients are unverified unless they look like a harvest.
func TestPerMinuteLimitsAllCallouts(t *testing.T) {
	for _, limit := range []int{1, 5, 30} {
		accept := func(local string) string {
			if strings.HasPrefix(local, "user") {
				return "250 2.1.5 Ok"
			}
			return unknownUser
		}
		withFixture(t, &fakeServer{rcpt: accept}, func(fx *fixture) {
			fx.SetConfig(CalloutConfig{Wait: 5 * time.Second, PerMinute: limit})
			for i := range limit {
				fx.wantOutcome(fmt.Sprint("user", i), Exists)
			}
			for i := range 50 {
				res := fx.VerifyAttempt(fx.t.Context(), "jansen", mail.Address(fmt.Sprintf("user-%d@jansen.example", i)), Attempt(i%2))
				if res.Outcome != Unavailable {
					fx.t.Fatalf("beyond the limit of %d: %+v", limit, res)
				}
			}
			time.Sleep(time.Minute)
			fx.wantOutcome("typo", NoSuchUser)
			if res := fx.Verify(fx.t.Context(), "jansen", "user@jansen.example"); res.Outcome == Pending {
				fx.t.Errorf("with a limit of %d, one unknown recipient defers the next", limit)
			}
		})
	}
}

// Delivery leaves only one connection to callouts.
func TestConcurrentCalloutsShareOneConnection(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "anna"), delay: 100 * time.Millisecond}, func(fx *fixture) {
		var wg sync.WaitGroup
		for i := range 5 {
			wg.Go(func() {
				to := mail.Address(fmt.Sprintf("anna@domain%d.example", i))
				if res := fx.Verify(fx.t.Context(), "jansen", to); res.Outcome != Exists {
					t.Errorf("%s: %s", to, res.Outcome)
				}
			})
		}
		wg.Wait()
		if n := fx.srv.connCount(); n != 1 {
			t.Errorf("%d connections, want 1", n)
		}
	})
}

func TestCalloutQueueIsBounded(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "postmaster"), delay: time.Second}, func(fx *fixture) {
		fx.SetConfig(CalloutConfig{Wait: 5 * time.Second, PerMinute: 6000})
		var wg sync.WaitGroup
		var mu sync.Mutex
		count := map[Outcome]int{}
		for i := range 2 * maxQueued {
			wg.Go(func() {
				start := time.Now()
				res := fx.Verify(fx.t.Context(), "jansen", mail.Address(fmt.Sprintf("user%d@jansen.example", i)))
				mu.Lock()
				if time.Since(start) == 0 { // it was not queued
					count[res.Outcome]++
				}
				mu.Unlock()
			})
		}
		wg.Wait()
		if n := count[Pending]; n < maxQueued-1 || n > maxQueued {
			t.Errorf("%v", count)
		}
		time.Sleep(time.Hour)
	})
}

// After a connection failure, callouts pause for a minute and then resume.
func TestAServerComesBack(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly(unknownUser, "postmaster"), down: true}, func(fx *fixture) {
		fx.wantOutcome("piet", Unavailable)
		fx.srv.mu.Lock()
		fx.srv.down = false
		fx.srv.mu.Unlock()
		fx.wantOutcome("piet", Unavailable)
		if fx.srv.connCount() != 0 {
			t.Error("it was asked at once")
		}
		time.Sleep(unreachableBackoff)
		fx.wantOutcome("piet", NoSuchUser)
	})
}

// withGreylist wraps a RCPT handler so that each new address is deferred for five minutes.
func withGreylist(next func(string) string) func(string) string {
	seen := map[string]time.Time{}
	return func(local string) string {
		if first, known := seen[local]; !known {
			seen[local] = time.Now()
		} else if time.Since(first) >= 5*time.Minute {
			return next(local)
		}
		return "450 4.2.0 Greylisted"
	}
}

// Otherwise mail would be deferred forever with recipients=required.
func TestAServerWithAGreylistAnswersInTheEnd(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: withGreylist(acceptOnly(unknownUser, "anna", "postmaster"))}, func(fx *fixture) {
		fx.wantOutcome("anna", Unavailable)
		time.Sleep(10 * time.Minute)
		fx.wantOutcome("anna", Unavailable)
		time.Sleep(10 * time.Minute)
		fx.wantOutcome("anna", Exists)
	})
}

func TestAServerWithABrokenDirectoryLosesNoMail(t *testing.T) {
	srv := &fakeServer{rcpt: acceptOnly(unknownUser, "anna")} // not even postmaster
	withFixture(t, srv, func(fx *fixture) {
		fx.wantOutcome("anna", Exists)
		fx.wantOutcome("piet", NoSuchUser)
		time.Sleep(2 * randomProbeTTL)
		fx.wantOutcome("klaas", NoSuchUser)
		srv.mu.Lock()
		srv.rcpt = acceptOnly(unknownUser)
		srv.mu.Unlock()
		time.Sleep(acceptedTTL)
		fx.wantOutcome("marie", Inconclusive)
		srv.mu.Lock()
		srv.rcpt = acceptOnly(unknownUser, "anna")
		srv.mu.Unlock()
		time.Sleep(randomProbeTTL)
		fx.wantOutcome("marie", NoSuchUser)
	})
}

func TestAMicrosoftTenantThatStartsToRejectAllRecipientsLosesNoMail(t *testing.T) {
	const denied = "550 5.4.1 Recipient address rejected: Access denied. AS(201806281)"
	srv := &fakeServer{rcpt: acceptOnly(denied, "anna")}
	withFixture(t, srv, func(fx *fixture) {
		fx.wantOutcome("anna", Exists)
		fx.wantOutcome("piet", NoSuchUser)
		srv.mu.Lock()
		srv.rcpt = acceptOnly(denied)
		srv.mu.Unlock()
		fx.wantOutcome("marie", Inconclusive)
	})
}

// An indefinite result that arrives after the sender has stopped waiting is kept for the retry.
func TestLateResultIsKeptForRetry(t *testing.T) {
	withFixture(t, &fakeServer{rcpt: acceptOnly("554 5.7.1 Client host rejected: Access denied"), delay: 4 * time.Second}, func(fx *fixture) {
		fx.wantOutcome("piet", Pending)
		time.Sleep(time.Hour)
		fx.wantOutcome("piet", Blocked)
		time.Sleep(lateResultTTL)
		fx.wantOutcome("piet", Pending)
		time.Sleep(time.Minute)
	})
}

// Callouts queued behind a rejected one get the same outcome, not a generic failure.
func TestQueuedCalloutsShareRejection(t *testing.T) {
	withFixture(t, &fakeServer{banner: "554 5.7.1 You are on a block list", delay: time.Second}, func(fx *fixture) {
		var wg sync.WaitGroup
		for i := range 5 {
			wg.Go(func() { fx.wantOutcome(fmt.Sprint("user", i), Blocked) })
		}
		wg.Wait()
		fx.wantOutcome("more", Blocked)
	})
}

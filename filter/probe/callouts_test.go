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

// played is a customer's server, and the network to it.
type played struct {
	mu       sync.Mutex
	banner   string
	mail     string                    // its answer to MAIL; empty: 250
	rcpt     func(local string) string // its answer to RCPT
	slow     time.Duration             // before each answer to RCPT
	patience int                       // questions after which it hangs up; 0: none
	down     bool
	said     []string // all commands
	conns    int
}

func (p *played) Listen(string, string) (net.Listener, error) { return nil, errors.ErrUnsupported }
func (p *played) ListenPacket(string, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}

func (p *played) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.down || address != "192.0.2.10:25" {
		return nil, errors.New("connection refused")
	}
	p.conns++
	here, there := net.Pipe()
	go p.serve(there)
	return here, nil
}

func (p *played) serve(c net.Conn) {
	defer c.Close()
	asked := 0
	if p.banner[0] != '2' {
		time.Sleep(p.slow)
	}
	fmt.Fprintf(c, "%s\r\n", p.banner)
	for lines := bufio.NewScanner(c); lines.Scan(); {
		p.mu.Lock()
		p.said = append(p.said, lines.Text())
		answer := "250 2.0.0 Ok"
		verb, rest, _ := strings.Cut(lines.Text(), " ")
		switch {
		case verb == "EHLO":
			answer = "250 exch01.jansen.local"
		case verb == "MAIL" && p.mail != "":
			answer = p.mail
		case verb == "RCPT":
			asked++
			local, _, _ := strings.Cut(strings.TrimPrefix(rest, "TO:<"), "@")
			answer = p.rcpt(local)
		}
		slow, tired := p.slow, p.patience > 0 && asked > p.patience
		p.mu.Unlock()
		if tired {
			return
		}
		if verb == "RCPT" {
			time.Sleep(slow)
		}
		fmt.Fprintf(c, "%s\r\n", answer)
		if verb == "QUIT" {
			return
		}
	}
}

func (p *played) heard() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.said)
}

func (p *played) calls() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.conns
}

// knows makes answers of a server with such users.
func knows(no string, users ...string) func(string) string {
	return func(local string) string {
		if slices.Contains(users, local) {
			return "250 2.1.5 Ok"
		}
		return no
	}
}

// office is the directory, and what was learned.
type office struct {
	mu      sync.Mutex
	learned []string
}

func (o *office) Account(login mail.Login) (*directory.Account, error) {
	return &directory.Account{Login: login, Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}}, nil
}

func (o *office) Domain(name mail.Domain) (*directory.Domain, error) {
	return &directory.Domain{Name: name, Login: "jansen"}, nil
}

func (o *office) note(format string, args ...any) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.learned = append(o.learned, fmt.Sprintf(format, args...))
}

func (o *office) heard() []string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.learned)
}

func (o *office) Heard(_ mail.Login, to mail.Address, f Found) {
	o.note("%s %s", to.Local(), f.Outcome)
}
func (o *office) Shown(_ mail.Login, d mail.Domain, f Found)    { o.note("%s %s", d, f.Outcome) }
func (o *office) Somebody(mail.Login, mail.Domain) mail.Address { return "" }

const unknownUser = "550 5.1.1 User unknown at exch01.jansen.local"

type story struct {
	t *testing.T
	*Recipients
	p   *played
	o   *office
	log *told
}

// visitOf plays a story in a bubble with a server.
func visitOf(t *testing.T, p *played, tell func(w *story)) {
	synctest.Test(t, func(t *testing.T) {
		if p.banner == "" {
			p.banner = "220 exch01.jansen.local ready"
		}
		w := &story{t: t, p: p, o: &office{}, log: &told{}}
		w.Recipients = NewRecipients(CallOuts{Wait: 5 * time.Second, PerMinute: 30}, RecipientDeps{
			Host: host.Host{Net: p, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}, Self: &smtpclient.Identity{Hostname: "mx1.provider.example"},
			Directory: w.o, Learner: w.o, Log: slog.New(slog.NewTextHandler(w.log, nil)), Metrics: metric.New()})
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { w.Run(ctx); close(ended) }()
		tell(w)
		cancel()
		<-ended
		if i := slices.IndexFunc(p.heard(), func(s string) bool { return strings.HasPrefix(s, "DATA") || strings.HasPrefix(s, "BDAT") }); i >= 0 {
			t.Error("a question has come to DATA")
		}
	})
}

func (w *story) ask(local string, want Outcome) Found {
	w.t.Helper()
	f := w.Ask(w.t.Context(), "jansen", mail.Address(local+"@jansen.example"))
	if f.Outcome != want {
		w.t.Errorf("%s: %s (%s), want %s", local, f.Outcome, f.Reply, want)
	}
	return f
}

func TestWhoIsUnknownAtTheCustomersServer(t *testing.T) {
	visitOf(t, &played{rcpt: knows(unknownUser, "anna", "postmaster")}, func(w *story) {
		if f := w.ask("piet", NoSuchUser); f.Passed != "User unknown at …" || f.Reply.Text != "User unknown at exch01.jansen.local" {
			t.Errorf("%+v", f)
		}
		w.ask("anna", Exists)
		w.ask("klaas", NoSuchUser)
		synctest.Wait() // it is told behind the answer
		if want := []string{"piet no-such-user", "anna exists", "klaas no-such-user"}; !slices.Equal(w.o.heard(), want) || w.p.calls() != 1 {
			t.Errorf("%q on %d connections", w.o.heard(), w.p.calls())
		}
		if n := strings.Count(strings.Join(w.p.heard(), "\n"), "MAIL FROM:<>"); n != 5 { // a made-up name, the postmaster, and three
			t.Errorf("%d transactions: %q", n, w.p.heard())
		}
		time.Sleep(2 * idleTime)
		if w.p.heard()[len(w.p.heard())-1] != "QUIT" {
			t.Error("the connection stays open")
		}
	})
}

func TestAServerWhoseNoSaysNothing(t *testing.T) {
	for name, c := range map[string]struct {
		p    *played
		want Outcome
		told string
	}{
		"it takes every name":         {&played{rcpt: func(string) string { return "250 2.1.5 Ok" }}, TakesAll, "accepts any recipient"},
		"it refuses us":               {&played{rcpt: knows("554 5.7.1 Client host rejected: Access denied")}, Refuses, "ask the customer"},
		"it refuses everybody":        {&played{rcpt: knows(unknownUser)}, Unclear, ""},
		"it has a greylist":           {&played{rcpt: knows("450 4.2.0 Greylisted")}, Silent, ""},
		"it refuses the empty sender": {&played{mail: "550 5.7.1 No bounces here", rcpt: knows(unknownUser)}, Refuses, "No bounces here"},
		"it is not there":             {&played{down: true}, Silent, ""},
		"it greets with a refusal":    {&played{banner: "554 5.7.1 You are on a block list"}, Refuses, "You are on a block list"},
		"his mailbox is full": {&played{rcpt: func(local string) string {
			if local == "piet" {
				return "552 5.2.2 Mailbox full"
			}
			return knows(unknownUser, "postmaster")(local)
		}}, Unclear, ""},
	} {
		t.Run(name, func(t *testing.T) {
			visitOf(t, c.p, func(w *story) {
				w.ask("piet", c.want)
				asked := len(w.p.heard())
				w.ask("piet", c.want)
				if c.want == TakesAll && len(w.p.heard()) != asked {
					t.Error("it was asked again")
				}
				synctest.Wait() // it is told behind the answer
				if text := w.log.take(); c.told == "" && text != "" || !strings.Contains(text, c.told) || strings.Count(text, "\n") > 1 {
					t.Errorf("the log says %q", text)
				}
				if slices.Contains(w.o.heard(), "piet no-such-user") {
					t.Error("the address was marked")
				}
			})
		})
	}
}

func TestWhoWaitsIsToldLaterAndTheQuestionGoesOn(t *testing.T) {
	visitOf(t, &played{rcpt: knows(unknownUser, "postmaster"), slow: 4 * time.Second}, func(w *story) {
		began := time.Now()
		w.ask("piet", NotYet)
		if waited := time.Since(began); waited != 5*time.Second {
			t.Errorf("he waited %s", waited)
		}
		w.ask("piet", NotYet) // joins the question that is under way
		time.Sleep(10 * time.Second)
		if !slices.Equal(w.o.heard(), []string{"piet no-such-user"}) {
			t.Errorf("%q", w.o.heard())
		}
	})
}

// He comes again, and must not be put off for ever: whoever knows that the server is silent takes
// his mail.
func TestAServerThatIsAlwaysLateIsKnownForIt(t *testing.T) {
	visitOf(t, &played{rcpt: knows("450 4.2.0 Greylisted"), slow: 8 * time.Second}, func(w *story) {
		for n := range 2 {
			w.ask("piet", NotYet)
			time.Sleep(time.Hour)
			if told := w.o.heard(); len(told) != n+1 || told[n] != "jansen.example silent" {
				t.Fatalf("%q", told)
			}
		}
	})
}

func TestAServerIsNotAskedTooOften(t *testing.T) {
	visitOf(t, &played{rcpt: knows(unknownUser, "postmaster"), patience: 7}, func(w *story) {
		for i := range 30 {
			w.ask(fmt.Sprint("user", i), NoSuchUser)
		}
		w.ask("more", Silent)
		if w.p.calls() < 4 {
			t.Errorf("%d connections to a server that hangs up after 7 questions", w.p.calls())
		}
		time.Sleep(time.Minute)
		w.ask("more", NoSuchUser)
	})
}

func TestOnlySoManyQuestionsWaitForAServer(t *testing.T) {
	visitOf(t, &played{rcpt: knows(unknownUser, "postmaster"), slow: time.Second}, func(w *story) {
		w.SetConfig(CallOuts{Wait: 5 * time.Second, PerMinute: 6000})
		var all sync.WaitGroup
		var mu sync.Mutex
		count := map[Outcome]int{}
		for i := range 2 * maxWaiting {
			all.Go(func() {
				f := w.Ask(w.t.Context(), "jansen", mail.Address(fmt.Sprintf("user%d@jansen.example", i)))
				mu.Lock()
				count[f.Outcome]++
				mu.Unlock()
			})
		}
		all.Wait()
		if n := count[Silent]; n < maxWaiting-1 || n > maxWaiting {
			t.Errorf("%v", count)
		}
		time.Sleep(time.Hour)
	})
}

// A server that was down is left alone for a minute, and believed again after that.
func TestAServerComesBack(t *testing.T) {
	visitOf(t, &played{rcpt: knows(unknownUser, "postmaster"), down: true}, func(w *story) {
		w.ask("piet", Silent)
		w.p.mu.Lock()
		w.p.down = false
		w.p.mu.Unlock()
		w.ask("piet", Silent)
		if w.p.calls() != 0 {
			t.Error("it was asked at once")
		}
		time.Sleep(silenceLife)
		w.ask("piet", NoSuchUser)
	})
}

// greylisted is a server that lets each name come again after five minutes.
func greylisted(then func(string) string) func(string) string {
	seen := map[string]time.Time{}
	return func(local string) string {
		if first, known := seen[local]; !known {
			seen[local] = time.Now()
		} else if time.Since(first) >= 5*time.Minute {
			return then(local)
		}
		return "450 4.2.0 Greylisted"
	}
}

// Where mail waits until its recipient's server has answered, it would wait for ever otherwise.
func TestAServerWithAGreylistAnswersInTheEnd(t *testing.T) {
	visitOf(t, &played{rcpt: greylisted(knows(unknownUser, "anna", "postmaster"))}, func(w *story) {
		w.ask("anna", Silent)
		time.Sleep(10 * time.Minute)
		w.ask("anna", Silent)
		time.Sleep(10 * time.Minute)
		w.ask("anna", Exists)
	})
}

func TestAServerWhoseDirectoryIsBrokenLosesNobodysMail(t *testing.T) {
	p := &played{rcpt: knows(unknownUser, "anna")} // and no postmaster
	visitOf(t, p, func(w *story) {
		w.ask("anna", Exists)
		w.ask("piet", NoSuchUser)
		time.Sleep(2 * habitLife)
		w.ask("klaas", NoSuchUser)
		p.mu.Lock()
		p.rcpt = knows(unknownUser)
		p.mu.Unlock()
		time.Sleep(takenLife)
		w.ask("marie", Unclear)
		p.mu.Lock()
		p.rcpt = knows(unknownUser, "anna")
		p.mu.Unlock()
		time.Sleep(habitLife)
		w.ask("marie", NoSuchUser)
	})
}

// Nobody waits for its answer, which is no yes and no no: so whoever comes again has it.
func TestALateAnswerWaitsForWhoComesAgain(t *testing.T) {
	visitOf(t, &played{rcpt: knows("554 5.7.1 Client host rejected: Access denied"), slow: 4 * time.Second}, func(w *story) {
		w.ask("piet", NotYet)
		time.Sleep(time.Hour)
		w.ask("piet", Refuses)
		time.Sleep(lateLife)
		w.ask("piet", NotYet)
		time.Sleep(time.Minute)
	})
}

// It is refused for the same reason as the one before it, and must not seem to be another's fault.
func TestAllWhoWaitForARefusalHearIt(t *testing.T) {
	visitOf(t, &played{banner: "554 5.7.1 You are on a block list", slow: time.Second}, func(w *story) {
		var all sync.WaitGroup
		for i := range 5 {
			all.Go(func() { w.ask(fmt.Sprint("user", i), Refuses) })
		}
		all.Wait()
		w.ask("more", Refuses)
	})
}

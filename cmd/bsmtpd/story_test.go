package main

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/smtp"
	"net/textproto"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"
	"github.com/rogpeppe/go-internal/testscript"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// TestStories runs testdata/story/*.txtar, which are operator scenarios against a real server. All peers run on
// loopback. $RELAY and $MX are the server's SMTP addresses, and $API is its API address if the script configures
// one. $WORLD is a mail server that acts as any remote or customer server. $AHEAD is the date 20 days from now, and
// $DOC is the doc directory.
//
//	server [KEY=VALUE…]          starts the server with these settings added to those in startServer
//	reload, halt                 send the server SIGHUP, or stop it
//	publish FILE                 adds a zone file's records to DNS; a leading tab continues a record
//	until TEXT COMMAND…          repeats a command until its output matches the regular expression TEXT
//	exec smtpsend ADDR FROM TO…  sends a message; if it is rejected, prints the reply and exits with 1
//	endpoint                     starts a customer's web server at $HOOK; see webhook_test.go
//	arrived RECIPIENT            waits for a delivery, and writes its envelope and message to the file "got"
func TestStories(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	docDir := absolutePath(t, "../../doc")
	testscript.Run(t, testscript.Params{
		Dir:                 absolutePath(t, "testdata/story"),
		RequireExplicitExec: true,
		UpdateScripts:       *update,
		Setup: func(e *testscript.Env) error {
			e.Vars = append(e.Vars, "TZ=UTC", "BSMTPD_DATA="+filepath.Join(e.WorkDir, "data"), "DOC="+docDir, "AHEAD="+time.Now().UTC().AddDate(0, 0, 20).Format(time.DateOnly))
			f := &fixture{zone: map[string][]dns.RR{}}
			e.Values[fixtureKey{}] = f
			e.Defer(f.close)
			return f.start()
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"server": startServer, "reload": reloadServer, "halt": stopServer, "publish": publishRecords,
			"call": callCommand, "until": waitUntil, "arrived": waitForMessage, "exit": wantExit, "endpoint": startWebhookEndpoint,
		},
	})
}

type fixtureKey struct{}

// fixture simulates the internet on loopback, with a DNS server and one mail server for all domains.
type fixture struct {
	dnsServer    *dns.Server
	smtpListener net.Listener
	server       *harness.Process // the most recently started server

	mu       sync.Mutex // guards the fields below
	zone     map[string][]dns.RR
	messages []string // received messages that popMessage has not yet returned
}

func (f *fixture) start() error {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	f.dnsServer = &dns.Server{PacketConn: conn, Handler: f}
	go f.dnsServer.ActivateAndServe()
	if f.smtpListener, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		return err
	}
	go func() {
		for {
			c, err := f.smtpListener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				(&harness.SMTPSink{RejectRcpt: rejectRcpt, OnMessage: f.addMessage}).Serve(c)
			}()
		}
	}()
	return nil
}

func (f *fixture) close() {
	f.dnsServer.PacketConn.Close()
	f.smtpListener.Close()
}

// rejectRcpt returns the fake mail server's error reply for a recipient, or "" to accept it.
func rejectRcpt(to string) string {
	switch to = strings.ToLower(to); {
	case strings.Contains(to, "<full@"):
		return "452 4.2.2 the mailbox is full"
	case strings.Contains(to, "<gone@"):
		return "550 5.1.1 nobody of that name is here"
	}
	return ""
}

func (f *fixture) addMessage(m harness.ReceivedMessage) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.messages = append(f.messages, fmt.Sprintf("MAIL %s\nRCPT %s\n\n%s", m.From, strings.Join(m.To, "\nRCPT "), strings.ReplaceAll(string(m.Body), "\r\n", "\n")))
}

// popMessage removes and returns the first message received for the recipient, or "" if there is none yet.
func (f *fixture) popMessage(to string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := slices.IndexFunc(f.messages, func(msg string) bool { return strings.Contains(msg, "\nRCPT TO:<"+to+">") })
	if i < 0 {
		return ""
	}
	msg := f.messages[i]
	f.messages = slices.Delete(f.messages, i, i+1)
	return msg
}

func waitForMessage(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: arrived RECIPIENT")
	}
	f := ts.Value(fixtureKey{}).(*fixture)
	var message string
	ts.Check(harness.Poll(func() error {
		if message = f.popMessage(args[0]); message == "" {
			return errors.New("no message for " + args[0])
		}
		return nil
	}))
	ts.Check(os.WriteFile(ts.MkAbs("got"), []byte(message), 0o600))
}

// ServeDNS answers from the published records. A name with no records at or below it gets NXDOMAIN.
func (f *fixture) ServeDNS(c dns.ResponseWriter, q *dns.Msg) {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := new(dns.Msg).SetReply(q)
	m.RecursionAvailable = true
	name := strings.ToLower(q.Question[0].Name)
	m.Rcode = dns.RcodeNameError
	for owner := range f.zone {
		if dns.IsSubDomain(name, owner) {
			m.Rcode = dns.RcodeSuccess
		}
	}
	for _, rr := range f.zone[name] {
		if rr.Header().Rrtype == q.Question[0].Qtype {
			m.Answer = append(m.Answer, rr)
		}
	}
	c.WriteMsg(m)
}

// publishRecords implements "publish FILE". It extracts the zone file records from a command's output or a script's
// file. They replace existing records with the same name and type.
func publishRecords(ts *testscript.TestScript, neg bool, args []string) {
	f := ts.Value(fixtureKey{}).(*fixture)
	records := regexp.MustCompile(`(?m)^\S+\. IN .*\n(?:\t.*\n)*`).FindAllString(ts.ReadFile(args[0]), -1)
	if len(records) == 0 {
		ts.Fatalf("%s has no records", args[0])
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, text := range records {
		rr, err := dns.NewRR(text)
		ts.Check(err)
		name := strings.ToLower(rr.Header().Name)
		kept := f.zone[name][:0:0]
		for _, old := range f.zone[name] {
			if old.Header().Rrtype != rr.Header().Rrtype {
				kept = append(kept, old)
			}
		}
		f.zone[name] = append(kept, rr)
	}
}

// startServer starts "bsmtpd serve" and waits until it is ready. The server is stopped when the script ends.
func startServer(ts *testscript.TestScript, neg bool, settings []string) {
	f := ts.Value(fixtureKey{}).(*fixture)
	resolver := f.dnsServer.PacketConn.LocalAddr().String()
	ts.Setenv("WORLD", f.smtpListener.Addr().String())
	argv := []string{"bsmtpd", "serve"}
	for _, s := range append([]string{"node.hostname=mx.provider.example", "node.provider_domains=provider.example",
		"smtpd.listen=127.0.0.1:0", "relay.listen=localhost:0", "api.address=", "login.radius.listen=", "node.raft.apply_timeout=1m",
		"delivery.resolver=" + resolver, "filter.lookups.resolver=" + resolver, "delivery.smarthost=" + f.smtpListener.Addr().String()}, settings...) {
		argv = append(argv, "--set", s)
	}
	p, err := harness.Start(argv, "BSMTPD_DATA="+ts.Getenv("BSMTPD_DATA"), "TZ=UTC")
	ts.Check(err)
	f.server = p
	ts.Defer(func() {
		if err := p.Stop(harness.Timeout); err != nil {
			ts.Logf("%v", err)
		}
		ts.Logf("the server said at last:\n%s", p.Log.Tail(30))
	})
	ts.Check(p.WaitForLog(harness.ReadyLine))
	ts.Setenv("API", p.Addr("api.address"))
	for name, key := range map[string]string{"MX": "smtpd.listen", "RELAY": "relay.listen"} {
		if p.Addr(key) == "" {
			ts.Fatalf("the server does not say where %s is:\n%s", key, p.Log.Tail(20))
		}
		ts.Setenv(name, p.Addr(key))
	}
}

func reloadServer(ts *testscript.TestScript, _ bool, _ []string) {
	ts.Value(fixtureKey{}).(*fixture).server.Signal(syscall.SIGHUP)
}

func stopServer(ts *testscript.TestScript, _ bool, _ []string) {
	ts.Check(ts.Value(fixtureKey{}).(*fixture).server.Stop(harness.Timeout))
}

// waitUntil implements "until TEXT COMMAND...". It polls because delivery is asynchronous.
func waitUntil(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: until TEXT COMMAND...")
	}
	pattern := regexp.MustCompile("(?m)" + args[0])
	var result commandResult
	ts.Check(harness.Poll(func() error {
		result = runCommand(ts, args[1:]) // a nonzero exit code may be expected
		if !pattern.MatchString(result.stdout) {
			return fmt.Errorf("the output is still:\n%s%s", result.stdout, result.stderr)
		}
		return nil
	}))
	result.publish(ts)
}

// smtpClientMain implements the smtpsend program, an SMTP client that sends one message and prints the result. It
// sends its standard input, or else a short text.
func smtpClientMain() {
	addr, from, to := os.Args[1], os.Args[2], os.Args[3:]
	check := func(err error) {
		if reply := (*textproto.Error)(nil); errors.As(err, &reply) {
			fmt.Println(reply.Code, reply.Msg)
			os.Exit(1)
		} else if err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
	}
	c, err := smtp.Dial(addr)
	check(err)
	check(c.Mail(from))
	for _, rcpt := range to {
		check(c.Rcpt(rcpt))
	}
	data, err := c.Data()
	check(err)
	n, err := io.Copy(data, os.Stdin)
	if check(err); n == 0 {
		fmt.Fprintf(data, "From: %s\r\nTo: %s\r\nSubject: a letter\r\n\r\nHello\r\n", from, strings.Join(to, ", "))
	}
	check(data.Close())
	fmt.Println("taken")
}

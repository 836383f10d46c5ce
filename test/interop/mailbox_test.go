package interop

import (
	"bufio"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const mailboxPassword = "correct-horse-battery"

// mailboxServer is a server from which the customer jansen fetches mail by POP3 or IMAP.
type mailboxServer struct {
	*server
	cert string
}

func newMailboxServer(t *testing.T, route string) mailboxServer {
	cert, key := writeSelfSignedCert(t, t.TempDir(), "localhost")
	anyPort := []string{"127.0.0.1:0"}
	s := startServer(t, harness.Settings{"mailbox.tls_cert": cert, "mailbox.tls_key": key,
		"mailbox.pop3.listen": anyPort, "mailbox.pop3.listen_tls": anyPort, "mailbox.imap.listen": anyPort, "mailbox.imap.listen_tls": anyPort})
	s.addCustomer("jansen", route)
	if r := s.TryInput(mailboxPassword+"\n", "account", "password", "jansen", "--stdin"); r.Code != 0 {
		t.Fatal(r.Stderr)
	}
	return mailboxServer{s, cert}
}

func (s mailboxServer) port(key string) string { return portOf(s.t, s.Addr("mailbox."+key)) }

// configFromManual returns the named client configuration file from doc/howto/customers.md, adapted to this server.
func (s mailboxServer) configFromManual(file string) string {
	manual, err := os.ReadFile("../../doc/howto/customers.md")
	_, text, ok := strings.Cut(string(manual), "```\n# "+file)
	if err != nil || !ok {
		s.t.Fatalf("the manual has no %s: %v", file, err)
	}
	text, _, _ = strings.Cut(text, "```")
	return "#" + strings.NewReplacer("mail.provider.example", "localhost", "995", s.port("pop3.listen_tls"), "SECRET", mailboxPassword).Replace(text)
}

// sendMultidropMail sends messages that would mislead a client that sorts by header fields: one for two recipients,
// and others with a Bcc recipient and a forged Delivered-To field. It returns the expected deliveries as "user
// subject".
func (s mailboxServer) sendMultidropMail() (want []string) {
	expectQueued(s.t, s.send(newMessage("both", "anna@jansen.example", "bob@jansen.example")))
	list := newMessage("list", "readers@lists.example")
	list.to, list.body = []string{"bob@jansen.example"}, append([]byte("Delivered-To: anna@jansen.example\r\nMessage-ID: <1@lists.example>\r\n"), list.body...)
	expectQueued(s.t, s.send(list))
	list.to = []string{"anna@jansen.example"}
	expectQueued(s.t, s.send(list))
	s.WaitDeferred("jansen", 3)
	return []string{"anna both", "anna list", "bob both", "bob list"}
}

func subjectOf(msg []byte) string {
	m := regexp.MustCompile(`(?m)^Subject: (.*?)\r?$`).FindSubmatch(msg)
	if m == nil {
		return ""
	}
	return string(m[1])
}

func (s mailboxServer) checkDistributed(got, want []string) {
	s.t.Helper()
	if slices.Sort(got); !slices.Equal(got, want) {
		s.t.Errorf("got %q, want %q", got, want)
	}
	if q := s.Queue("jansen"); q.Messages != 0 {
		s.t.Errorf("%d messages are left over", q.Messages)
	}
}

// One POP3 mailbox serves a whole domain, with the fetchmail settings from the manual (guarantee B10).
func TestFetchmailSortsADomainsMailIntoItsUsers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s, dest := newMailboxServer(t, "127.0.0.1:1"), newSink(t)
	want := s.sendMultidropMail()
	rc := s.configFromManual("~/.fetchmailrc") + fmt.Sprintf("  sslcertfile %q smtphost 127.0.0.1/%s\n", s.cert, portOf(t, dest.addr))
	if r := s.fetchmail(rc); r.Code != 0 {
		t.Fatalf("fetchmail ends with %d:\n%s%s", r.Code, r.Stdout, r.Stderr)
	}
	var got []string
	for range want {
		m := dest.next()
		for _, to := range m.To {
			got = append(got, strings.TrimSuffix(angleAddr(to), "@jansen.example")+" "+subjectOf(m.Body))
		}
		if angleAddr(m.From) != "anna@pietersen.example" || !strings.HasSuffix(string(m.Body), "Dear all,\r\n.\r\n..two dots\r\n") {
			t.Errorf("from %s came %q", m.From, m.Body)
		}
	}
	s.checkDistributed(got, want)
	if r := s.fetchmail(rc); r.Code != 1 { // exit code 1 means no mail
		t.Errorf("the second time fetchmail ends with %d:\n%s%s", r.Code, r.Stdout, r.Stderr)
	}
	dest.expectNone()
}

func TestGetmailSortsADomainsMailIntoItsUsers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	getmail := harness.Need(t, "getmail", "getmail6")
	harness.NeedRoot(t, "getmail as another user")
	s, dir := newMailboxServer(t, "127.0.0.1:1"), publicTempDir(t)
	want := s.sendMultidropMail()
	for _, user := range []string{"anna", "bob", "rest"} {
		for _, sub := range []string{"cur", "new", "tmp"} {
			os.MkdirAll(filepath.Join(dir, user, "Maildir", sub), 0o700)
		}
	}
	writeFile(t, filepath.Join(dir, "getmailrc"), strings.NewReplacer("/home", dir, "~", dir+"/rest").Replace(s.configFromManual("~/.getmail/getmailrc")))
	harness.Run(t, "", "chown", "-R", "nobody", dir)
	if r := harness.Run(t, "", "setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", getmail, "--getmaildir", dir); r.Code != 0 {
		if strings.Contains(r.Stdout+r.Stderr, "waiting child pid") {
			t.Skip("getmail 6.18 missed the exit of its own delivery process, which happens if that process finishes first")
		}
		t.Fatalf("getmail ends with %d:\n%s%s", r.Code, r.Stdout, r.Stderr)
	}
	var got []string
	files, _ := filepath.Glob(dir + "/*/Maildir/new/*")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		user, _, _ := strings.Cut(file[len(dir)+1:], "/")
		got = append(got, user+" "+subjectOf(text))
	}
	s.checkDistributed(got, want)
}

// mpop pipelines its commands and tracks messages by UIDL.
func TestMpopLeavesMailOnTheServerAndGetsNothingTwice(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s, dir := newMailboxServer(t, "127.0.0.1:1"), t.TempDir()
	fetch := func(keep string, want int) {
		t.Helper()
		r := harness.Run(t, "", harness.Need(t, "mpop", "mpop"), "--host=localhost", "--port="+s.port("pop3.listen"), "--user=jansen", "--passwordeval=echo "+mailboxPassword, "--tls=on",
			"--tls-trust-file="+s.cert, "--delivery=mbox,"+dir+"/mbox", "--uidls-file="+dir+"/uidls", "--keep="+keep)
		mbox, _ := os.ReadFile(dir + "/mbox")
		if got := strings.Count(string(mbox), "\nSubject: "); r.Code != 0 || got != want {
			t.Fatalf("mpop ends with %d and has %d messages, want %d:\n%s%s", r.Code, got, want, r.Stdout, r.Stderr)
		}
	}
	s.sendMultidropMail()
	fetch("on", 4)
	s.Kill()
	s.Start()
	expectQueued(t, s.send(newMessage("own", "jansen@provider.example")))
	fetch("on", 5)
	fetch("off", 5)
	s.checkDistributed(nil, nil)
}

func TestCurlReadsByBothProtocols(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newMailboxServer(t, "127.0.0.1:1")
	expectQueued(t, s.send(newMessage("queued", "anna@jansen.example")))
	expectQueued(t, s.send(newMessage("own", "jansen@provider.example")))
	s.WaitDeferred("jansen", 1)
	curl := func(scheme, key, path string) string {
		r := harness.Run(t, "", harness.Need(t, "curl", "curl"), "-sS", "--noproxy", "*", "--ssl-reqd", "--cacert", s.cert, "-u", "jansen@provider.example:"+mailboxPassword, scheme+"://localhost:"+s.port(key)+path)
		if r.Code != 0 {
			t.Errorf("%s%s: %s", scheme, path, r.Stderr)
		}
		return r.Stdout
	}
	queued, own := curl("pop3", "pop3.listen", "/1"), curl("pop3s", "pop3.listen_tls", "/2")
	if subjectOf([]byte(queued)) != "queued" || subjectOf([]byte(own)) != "own" {
		t.Errorf("POP3 returned %q and %q", queued, own)
	}
	if got := curl("imap", "imap.listen", "/Waiting;UID=1"); got != queued {
		t.Errorf("what waits is %q by IMAP, and %q by POP3", got, queued)
	}
	if got := curl("imaps", "imap.listen_tls", "/INBOX;UID=1"); got != own {
		t.Errorf("the INBOX message is %q over IMAP, but %q over POP3", got, own)
	}
}

// The customer's server is up, so each message is pushed on arrival while a POP3 client races to fetch it.
func TestAMessageThatIsPushedAndCollectedAtOneMomentArrivesOnce(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	rounds, rng := tier.Pick(300, 300, 1000), harness.Rand(1)
	dest := newSink(t)
	s := newMailboxServer(t, dest.addr)
	arrived, collected := map[string]int{}, 0
	sender := connect(t, s.SMTP()).hello()
	for i := range rounds {
		if i%50 == 49 {
			sender = connect(t, s.SMTP()).hello()
		}
		var wg sync.WaitGroup
		wg.Go(func() {
			time.Sleep(time.Duration(rng.IntN(3000)) * time.Microsecond)
			c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), "jansen", mailboxPassword, harness.Timeout)
			defer c.Close()
			for n := range len(c.UIDs()) {
				arrived[subjectOf(c.Retrieve(n+1))]++
				collected++
				c.Command(fmt.Sprint("DELE ", n+1))
			}
			if c.Command("QUIT"); c.Err != nil {
				t.Error(c.Err)
			}
		})
		expectQueued(t, sender.sendData(newMessage(fmt.Sprint(i), "anna@jansen.example")))
		wg.Wait()
	}
	s.WaitEmpty("jansen")
	for len(dest.received) > 0 {
		arrived[subjectOf(dest.next().Body)]++
	}
	for i := range rounds {
		if n := arrived[fmt.Sprint(i)]; n != 1 {
			t.Errorf("message %d has arrived %d times", i, n)
		}
	}
	t.Logf("%d were collected, %d pushed", collected, rounds-collected)
}

// Each message is pushed on arrival while an IMAP client races to move it out of the Waiting folder.
func TestAMessageThatIsPushedAndFiledAtOneMomentArrivesOnce(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	rounds, rng := tier.Pick(100, 100, 200), harness.Rand(2)
	dest := newSink(t)
	s := newMailboxServer(t, dest.addr)
	conn, err := net.Dial("tcp", s.Addr("mailbox.imap.listen"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	reader := bufio.NewReader(conn)
	imapCommand := func(command string) (response string) {
		conn.SetDeadline(time.Now().Add(harness.Timeout))
		fmt.Fprintf(conn, "a %s\r\n", command)
		for {
			line, err := reader.ReadString('\n')
			if response += line; err != nil || strings.HasPrefix(line, "a ") {
				if !strings.HasPrefix(line, "a OK") && !strings.HasPrefix(line, "a NO [INUSE]") {
					t.Fatalf("%s: %s %v", command, response, err)
				}
				return response
			}
		}
	}
	imapCommand("LOGIN jansen " + mailboxPassword)
	imapCommand("SELECT Waiting")
	for i := range rounds {
		sender := connect(t, s.SMTP()).hello()
		var sending sync.WaitGroup
		sending.Go(func() { expectQueued(t, sender.sendData(newMessage(fmt.Sprint(i), "anna@jansen.example"))) })
		time.Sleep(time.Duration(rng.IntN(5000)) * time.Microsecond)
		imapCommand("NOOP")
		imapCommand("UID MOVE 1:* Archive")
		sending.Wait()
		sender.conn.Close()
	}
	s.WaitEmpty("jansen")
	imapCommand("SELECT Archive")
	arrived := map[string]int{}
	moved := regexp.MustCompile(`Subject: (\d+)`).FindAllStringSubmatch(imapCommand("UID FETCH 1:* BODY[HEADER.FIELDS (Subject)]"), -1)
	for _, m := range moved {
		arrived[m[1]]++
	}
	for len(dest.received) > 0 {
		arrived[subjectOf(dest.next().Body)]++
	}
	for i := range rounds {
		if n := arrived[fmt.Sprint(i)]; n != 1 {
			t.Errorf("message %d has arrived %d times", i, n)
		}
	}
	t.Logf("%d were filed, %d pushed", len(moved), rounds-len(moved))
}

// The message is large enough to be stored in the Raft log in several chunks.
func TestOutboundMailIsFetchedAfterDomainBecomesMailboxDomain(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newMailboxServer(t, "127.0.0.1:1")
	s.addCustomer("bakker", "127.0.0.1:1")
	s.CLI("forward", "add", "info@bakker.example", "--to", "jan@moving.example")
	m := newMessage("moving", "info@bakker.example")
	m.body = append(m.body, strings.Repeat("All work and no play.\r\n", 100_000)...)
	expectQueued(t, s.send(m))
	hasQueued := func(want int64) func() bool {
		return func() bool {
			q, err := s.API.Queue(t.Context(), "out/moving.example")
			return (err == nil || mail.KindOf(err) == mail.NotFound) && q.Messages == want && q.Active == "" && (want == 0 || q.Failing)
		}
	}
	harness.Until(t, "it was tried in vain", hasQueued(1))

	s.CLI("domain", "add", "moving.example", "--account", "jansen", "--kind", "box")
	s.CLI("queue", "retry", "--queue", "out/moving.example")
	harness.Until(t, "no outbound mail is queued", hasQueued(0))

	c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), "jansen", mailboxPassword, harness.Timeout)
	defer c.Close()
	n, got := len(c.UIDs()), string(c.Retrieve(1))
	if c.Err != nil || n != 1 || !strings.Contains(got, "Delivered-To: jan@moving.example\r\n") || !strings.HasSuffix(got, string(m.body)) {
		t.Errorf("the customer has %d messages, the first of %d bytes: %.600q, %v", n, len(got), got, c.Err)
	}
}

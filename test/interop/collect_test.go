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

const collectsBy = "correct-horse-battery"

// collectOffice is a server at which jansen collects, whose own server is down.
type collectOffice struct {
	*server
	cert string
}

func newCollectOffice(t *testing.T, route string) collectOffice {
	cert, key := selfSigned(t, t.TempDir(), "localhost")
	free := []string{"127.0.0.1:0"}
	s := serve(t, harness.Settings{"mailbox.tls_cert": cert, "mailbox.tls_key": key,
		"mailbox.pop3.listen": free, "mailbox.pop3.listen_tls": free, "mailbox.imap.listen": free, "mailbox.imap.listen_tls": free})
	s.customer("jansen", route)
	if r := s.TryInput(collectsBy+"\n", "account", "password", "jansen", "--stdin"); r.Code != 0 {
		t.Fatal(r.Stderr)
	}
	return collectOffice{s, cert}
}

func (o collectOffice) port(key string) string { return turnPort(o.t, o.Addr("mailbox."+key)) }

// told gives the settings that customers are handed for a file, with this server in them.
func (o collectOffice) told(file string) string {
	manual, err := os.ReadFile("../../doc/howto/customers.md")
	_, text, ok := strings.Cut(string(manual), "```\n# "+file)
	if err != nil || !ok {
		o.t.Fatalf("the manual has no %s: %v", file, err)
	}
	text, _, _ = strings.Cut(text, "```")
	return "#" + strings.NewReplacer("mail.provider.example", "localhost", "995", o.port("pop3.listen_tls"), "SECRET", collectsBy).Replace(text)
}

// aDay is mail that trips who sorts by To: for two, for one in Bcc, and with a field that says otherwise.
func (o collectOffice) aDay() (want []string) {
	taken(o.t, o.send(text("both", "anna@jansen.example", "bob@jansen.example")))
	list := text("list", "readers@lists.example")
	list.to, list.body = []string{"bob@jansen.example"}, append([]byte("Delivered-To: anna@jansen.example\r\nMessage-ID: <1@lists.example>\r\n"), list.body...)
	taken(o.t, o.send(list))
	list.to = []string{"anna@jansen.example"}
	taken(o.t, o.send(list))
	o.WaitDeferred("jansen", 3)
	return []string{"anna both", "anna list", "bob both", "bob list"}
}

func subjectOf(text []byte) string {
	m := regexp.MustCompile(`(?m)^Subject: (.*?)\r?$`).FindSubmatch(text)
	if m == nil {
		return ""
	}
	return string(m[1])
}

func (o collectOffice) wantSorted(got, want []string) {
	o.t.Helper()
	if slices.Sort(got); !slices.Equal(got, want) {
		o.t.Errorf("got %q, want %q", got, want)
	}
	if q := o.Queue("jansen"); q.Messages != 0 {
		o.t.Errorf("%d messages are left over", q.Messages)
	}
}

// B10: one box for a whole domain, with the settings of the manual.
func TestFetchmailSortsADomainsMailIntoItsUsers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o, k := newCollectOffice(t, "127.0.0.1:1"), newSink(t)
	want := o.aDay()
	rc := o.told("~/.fetchmailrc") + fmt.Sprintf("  sslcertfile %q smtphost 127.0.0.1/%s\n", o.cert, turnPort(t, k.addr))
	if r := o.fetchmail(rc); r.Code != 0 {
		t.Fatalf("fetchmail ends with %d:\n%s%s", r.Code, r.Stdout, r.Stderr)
	}
	var got []string
	for range want {
		m := k.next()
		for _, to := range m.To {
			got = append(got, strings.TrimSuffix(inBrackets(to), "@jansen.example")+" "+subjectOf(m.Body))
		}
		if inBrackets(m.From) != "anna@pietersen.example" || !strings.HasSuffix(string(m.Body), "Dear all,\r\n.\r\n..two dots\r\n") {
			t.Errorf("from %s came %q", m.From, m.Body)
		}
	}
	o.wantSorted(got, want)
	if r := o.fetchmail(rc); r.Code != 1 { // no mail
		t.Errorf("the second time fetchmail ends with %d:\n%s%s", r.Code, r.Stdout, r.Stderr)
	}
	k.none()
}

func TestGetmailSortsADomainsMailIntoItsUsers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	getmail := harness.Need(t, "getmail", "getmail6")
	harness.NeedRoot(t, "getmail as another user")
	o, dir := newCollectOffice(t, "127.0.0.1:1"), openDir(t)
	want := o.aDay()
	for _, who := range []string{"anna", "bob", "rest"} {
		for _, sub := range []string{"cur", "new", "tmp"} {
			os.MkdirAll(filepath.Join(dir, who, "Maildir", sub), 0o700)
		}
	}
	write(t, filepath.Join(dir, "getmailrc"), strings.NewReplacer("/home", dir, "~", dir+"/rest").Replace(o.told("~/.getmail/getmailrc")))
	harness.Run(t, "", "chown", "-R", "nobody", dir)
	if r := harness.Run(t, "", "setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups", getmail, "--getmaildir", dir); r.Code != 0 {
		t.Fatalf("getmail ends with %d:\n%s%s", r.Code, r.Stdout, r.Stderr)
	}
	var got []string
	files, _ := filepath.Glob(dir + "/*/Maildir/new/*")
	for _, file := range files {
		text, _ := os.ReadFile(file)
		who, _, _ := strings.Cut(file[len(dir)+1:], "/")
		got = append(got, who+" "+subjectOf(text))
	}
	o.wantSorted(got, want)
}

// mpop sends its commands ahead, and goes by identifiers.
func TestMpopLeavesMailOnTheServerAndGetsNothingTwice(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o, dir := newCollectOffice(t, "127.0.0.1:1"), t.TempDir()
	fetch := func(keep string, want int) {
		t.Helper()
		r := harness.Run(t, "", harness.Need(t, "mpop", "mpop"), "--host=localhost", "--port="+o.port("pop3.listen"), "--user=jansen", "--passwordeval=echo "+collectsBy, "--tls=on",
			"--tls-trust-file="+o.cert, "--delivery=mbox,"+dir+"/mbox", "--uidls-file="+dir+"/uidls", "--keep="+keep)
		mbox, _ := os.ReadFile(dir + "/mbox")
		if got := strings.Count(string(mbox), "\nSubject: "); r.Code != 0 || got != want {
			t.Fatalf("mpop ends with %d and has %d messages, want %d:\n%s%s", r.Code, got, want, r.Stdout, r.Stderr)
		}
	}
	o.aDay()
	fetch("on", 4)
	o.Kill()
	o.Start()
	taken(t, o.send(text("own", "jansen@provider.example")))
	fetch("on", 5)
	fetch("off", 5)
	o.wantSorted(nil, nil)
}

func TestCurlReadsByBothProtocols(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o := newCollectOffice(t, "127.0.0.1:1")
	taken(t, o.send(text("queued", "anna@jansen.example")))
	taken(t, o.send(text("own", "jansen@provider.example")))
	o.WaitDeferred("jansen", 1)
	curl := func(scheme, key, path string) string {
		r := harness.Run(t, "", harness.Need(t, "curl", "curl"), "-sS", "--noproxy", "*", "--ssl-reqd", "--cacert", o.cert, "-u", "jansen@provider.example:"+collectsBy, scheme+"://localhost:"+o.port(key)+path)
		if r.Code != 0 {
			t.Errorf("%s%s: %s", scheme, path, r.Stderr)
		}
		return r.Stdout
	}
	queued, own := curl("pop3", "pop3.listen", "/1"), curl("pop3s", "pop3.listen_tls", "/2")
	if subjectOf([]byte(queued)) != "queued" || subjectOf([]byte(own)) != "own" {
		t.Errorf("by POP3 he gets %q and %q", queued, own)
	}
	if got := curl("imap", "imap.listen", "/Waiting;UID=1"); got != queued {
		t.Errorf("what waits is %q by IMAP, and %q by POP3", got, queued)
	}
	if got := curl("imaps", "imap.listen_tls", "/INBOX;UID=1"); got != own {
		t.Errorf("his own is %q by IMAP, and %q by POP3", got, own)
	}
}

// His server is up, so each message is pushed as it comes, and he collects at that moment.
func TestAMessageThatIsPushedAndCollectedAtOneMomentArrivesOnce(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	rounds, random := tier.Pick(300, 300, 1000), harness.Rand(1)
	k := newSink(t)
	o := newCollectOffice(t, k.addr)
	arrived, collected := map[string]int{}, 0
	sender := call(t, o.SMTP()).hello()
	for i := range rounds {
		if i%50 == 49 {
			sender = call(t, o.SMTP()).hello()
		}
		var both sync.WaitGroup
		both.Go(func() {
			time.Sleep(time.Duration(random.IntN(3000)) * time.Microsecond)
			c := harness.DialPOP3(o.Addr("mailbox.pop3.listen"), "jansen", collectsBy, harness.Timeout)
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
		taken(t, sender.data(text(fmt.Sprint(i), "anna@jansen.example")))
		both.Wait()
	}
	o.WaitEmpty("jansen")
	for len(k.got) > 0 {
		arrived[subjectOf(k.next().Body)]++
	}
	for i := range rounds {
		if n := arrived[fmt.Sprint(i)]; n != 1 {
			t.Errorf("message %d has arrived %d times", i, n)
		}
	}
	t.Logf("%d were collected, %d pushed", collected, rounds-collected)
}

// Likewise with a program that files whatever it finds in Waiting.
func TestAMessageThatIsPushedAndFiledAtOneMomentArrivesOnce(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	rounds, random := tier.Pick(100, 100, 200), harness.Rand(2)
	k := newSink(t)
	o := newCollectOffice(t, k.addr)
	conn, err := net.Dial("tcp", o.Addr("mailbox.imap.listen"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	answers := bufio.NewReader(conn)
	say := func(command string) (said string) {
		conn.SetDeadline(time.Now().Add(harness.Timeout))
		fmt.Fprintf(conn, "a %s\r\n", command)
		for {
			line, err := answers.ReadString('\n')
			if said += line; err != nil || strings.HasPrefix(line, "a ") {
				if !strings.HasPrefix(line, "a OK") && !strings.HasPrefix(line, "a NO [INUSE]") {
					t.Fatalf("%s: %s %v", command, said, err)
				}
				return said
			}
		}
	}
	say("LOGIN jansen " + collectsBy)
	say("SELECT Waiting")
	for i := range rounds {
		sender := call(t, o.SMTP()).hello()
		var sending sync.WaitGroup
		sending.Go(func() { taken(t, sender.data(text(fmt.Sprint(i), "anna@jansen.example"))) })
		time.Sleep(time.Duration(random.IntN(5000)) * time.Microsecond)
		say("NOOP")
		say("UID MOVE 1:* Archive")
		sending.Wait()
		sender.conn.Close()
	}
	o.WaitEmpty("jansen")
	say("SELECT Archive")
	arrived := map[string]int{}
	filed := regexp.MustCompile(`Subject: (\d+)`).FindAllStringSubmatch(say("UID FETCH 1:* BODY[HEADER.FIELDS (Subject)]"), -1)
	for _, m := range filed {
		arrived[m[1]]++
	}
	for len(k.got) > 0 {
		arrived[subjectOf(k.next().Body)]++
	}
	for i := range rounds {
		if n := arrived[fmt.Sprint(i)]; n != 1 {
			t.Errorf("message %d has arrived %d times", i, n)
		}
	}
	t.Logf("%d were filed, %d pushed", len(filed), rounds-len(filed))
}

// The text is large enough to go through the log in pieces.
func TestMailThatWaitedForTheWorldIsCollectedWhenItsDomainHasBecomeABox(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o := newCollectOffice(t, "127.0.0.1:1")
	o.customer("bakker", "127.0.0.1:1")
	o.CLI("forward", "add", "info@bakker.example", "--to", "jan@moving.example")
	l := text("moving", "info@bakker.example")
	l.body = append(l.body, strings.Repeat("All work and no play.\r\n", 100_000)...)
	taken(t, o.send(l))
	waiting := func(want int64) func() bool {
		return func() bool {
			q, err := o.API.Queue(t.Context(), "out/moving.example")
			return (err == nil || mail.KindOf(err) == mail.NotFound) && q.Messages == want && q.Active == "" && (want == 0 || q.Failing)
		}
	}
	harness.Until(t, "it was tried in vain", waiting(1))

	o.CLI("domain", "add", "moving.example", "--account", "jansen", "--kind", "box")
	o.CLI("queue", "retry", "--queue", "out/moving.example")
	harness.Until(t, "nothing waits for the world", waiting(0))

	c := harness.DialPOP3(o.Addr("mailbox.pop3.listen"), "jansen", collectsBy, harness.Timeout)
	defer c.Close()
	n, got := len(c.UIDs()), string(c.Retrieve(1))
	if c.Err != nil || n != 1 || !strings.Contains(got, "Delivered-To: jan@moving.example\r\n") || !strings.HasSuffix(got, string(l.body)) {
		t.Errorf("he has %d messages, the first of %d bytes: %.600q, %v", n, len(got), got, c.Err)
	}
}

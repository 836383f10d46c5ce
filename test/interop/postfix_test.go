package interop

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// postfix is a private Postfix instance that acts as a customer's mail server. It has its own directory and one
// port for each set of extensions. It delivers mail for LOCAL at any domain to the file box/LOCAL.ID.
type postfix struct {
	t     *testing.T
	dir   string
	ports map[string]string // by kind of service: "bdat", "data", "ascii", "tls"
}

// postfixMain is a main.cf that leaves messages unchanged. Postfix does not add, drop, complete or rewrite headers,
// and does not parse MIME.
const postfixMain = `compatibility_level = 3.6
queue_directory = DIR/queue
data_directory = DIR/data
command_directory = /usr/sbin
daemon_directory = /usr/lib/postfix/sbin
mail_owner = postfix
setgid_group = postdrop
myhostname = customer.example
mydestination =
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
mynetworks = 127.0.0.0/8
alias_maps =
local_recipient_maps =
disable_dns_lookups = yes
smtpd_peername_lookup = no
smtpd_relay_restrictions = permit_mynetworks, reject
smtpd_client_connection_count_limit = 0
smtpd_tls_cert_file = DIR/cert.pem
smtpd_tls_key_file = DIR/key.pem
in_flow_delay = 0
enable_long_queue_ids = yes
message_size_limit = 104857600
header_size_limit = 1048576
always_add_missing_headers = no
local_header_rewrite_clients =
message_drop_headers =
disable_mime_input_processing = yes
virtual_mailbox_domains = static:all
virtual_mailbox_maps = static:all
virtual_transport = box
box_destination_recipient_limit = 1
maillog_file = DIR/log
maillog_file_prefixes = DIR
`

const postfixMaster = `127.0.0.1:BDAT inet  n - n - - smtpd
127.0.0.1:DATA inet  n - n - - smtpd
  -o smtpd_discard_ehlo_keywords=chunking
127.0.0.1:ASCII inet  n - n - - smtpd
  -o smtputf8_enable=no -o smtpd_discard_ehlo_keywords=smtputf8
127.0.0.1:TLS inet  n - n - - smtpd
  -o smtpd_tls_security_level=encrypt
cleanup   unix  n - n - 0 cleanup
qmgr      unix  n - n 300 1 qmgr
tlsmgr    unix  - - n 1000? 1 tlsmgr
rewrite   unix  - - n - - trivial-rewrite
bounce    unix  - - n - 0 bounce
defer     unix  - - n - 0 bounce
trace     unix  - - n - 0 bounce
proxymap  unix  - - n - - proxymap
smtp      unix  - - n - - smtp
error     unix  - - n - - error
retry     unix  - - n - - error
discard   unix  - - n - - discard
box       unix  - n n - 10 pipe
  flags=DORX user=nobody null_sender= argv=/bin/sh DIR/keep ${user} ${queue_id}
flush     unix  n - n 1000? 0 flush
scache    unix  - - n - 1 scache
anvil     unix  - - n - 1 anvil
postlog   unix-dgram n - n - 1 postlogd
`

// newPostfix creates an instance without starting it. Its ports stay the same across restarts.
func newPostfix(t *testing.T) *postfix {
	t.Helper()
	harness.Need(t, "postfix", "postfix")
	harness.NeedRoot(t, "Postfix")
	p := &postfix{t: t, dir: publicTempDir(t), ports: map[string]string{}}
	master := postfixMaster
	for _, kind := range []string{"bdat", "data", "ascii", "tls"} {
		p.ports[kind] = harness.FreePort(t)
		master = strings.Replace(master, strings.ToUpper(kind)+" inet", p.ports[kind]+" inet", 1)
	}
	for _, d := range []string{"etc", "queue", "data", "box"} {
		if err := os.Mkdir(filepath.Join(p.dir, d), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.Command("chown", "postfix", p.dir+"/data").CombinedOutput(); err != nil {
		t.Fatalf("%s", out)
	}
	if err := os.Chmod(filepath.Join(p.dir, "box"), 0o777); err != nil {
		t.Fatal(err)
	}
	writeSelfSignedCert(t, p.dir, "customer.example")
	writeFile(t, p.dir+"/keep", "cat >"+p.dir+"/box/.$1.$2 && mv "+p.dir+"/box/.$1.$2 "+p.dir+"/box/$1.$2\n")
	writeFile(t, p.dir+"/etc/main.cf", strings.ReplaceAll(postfixMain, "DIR", p.dir))
	writeFile(t, p.dir+"/etc/master.cf", strings.ReplaceAll(master, "DIR", p.dir))
	runAtExit(t, "/usr/sbin/postfix", "-c", p.dir+"/etc", "stop")
	t.Cleanup(func() {
		if t.Failed() || harness.Verbose() {
			t.Logf("Postfix said:\n%s", harness.Tail(p.log(), 60))
		}
	})
	return p
}

// postconf edits main.cf.
func (p *postfix) postconf(args ...string) {
	p.t.Helper()
	harness.MustRun(p.t, append([]string{"/usr/sbin/postconf", "-c", p.dir + "/etc"}, args...)...)
}

func (p *postfix) log() string {
	log, _ := os.ReadFile(p.dir + "/log")
	return string(log)
}

func (p *postfix) start() {
	p.t.Helper()
	if r := harness.Run(p.t, "", "/usr/sbin/postfix", "-c", p.dir+"/etc", "start"); r.Code != 0 {
		p.t.Fatalf("postfix start: %s%s\n%s", r.Stdout, r.Stderr, p.log())
	}
	for _, port := range p.ports {
		waitListening(p.t, "127.0.0.1:"+port)
	}
}

func (p *postfix) stop() {
	p.t.Helper()
	if r := harness.Run(p.t, "", "/usr/sbin/postfix", "-c", p.dir+"/etc", "stop"); r.Code != 0 {
		p.t.Fatalf("postfix stop: %s%s", r.Stdout, r.Stderr)
	}
}

func (p *postfix) route(kind string) string { return "127.0.0.1:" + p.ports[kind] }

// delivered returns the messages delivered to the given local part.
func (p *postfix) delivered(local string) []string {
	p.t.Helper()
	names, err := filepath.Glob(filepath.Join(p.dir, "box", local+".*"))
	if err != nil {
		p.t.Fatal(err)
	}
	var out []string
	for _, name := range names {
		b, err := os.ReadFile(name)
		if err != nil {
			p.t.Fatal(err)
		}
		out = append(out, strings.ReplaceAll(string(b), "\n", "\r\n"))
	}
	return out
}

// deliveredInOrder is like delivered, but sorts the messages in order of acceptance. Postfix's long queue IDs
// increase with time.
func (p *postfix) deliveredInOrder(local string) []string {
	p.t.Helper()
	got := p.delivered(local)
	id := func(m string) string { // "by customer.example (Postfix) with ESMTP id 4jYFmZ0Q4xz1SHc1"
		_, rest, ok := strings.Cut(m, "(Postfix) with ")
		_, rest, _ = strings.Cut(rest, " id ")
		if word, _, _ := strings.Cut(rest, "\r"); ok {
			return strings.TrimRight(word, ";")
		}
		p.t.Fatalf("a message without Postfix's Received field:\n%s", m)
		return ""
	}
	slices.SortFunc(got, func(a, b string) int { return strings.Compare(id(a), id(b)) })
	return got
}

// No mail is lost under load from a third-party client, Postfix's smtp-source, over parallel connections.
func TestSmtpSourceIsServed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dest := newSink(t)
	s := startServer(t, nil)
	s.addCustomer("jansen", dest.addr)
	const messages = 500
	r := harness.Run(t, "", harness.Need(t, "smtp-source", "postfix"), "-s", "8", "-m", fmt.Sprint(messages), "-l", "5000", "-d",
		"-f", "anna@pietersen.example", "-t", "info@jansen.example", "-M", "sender.pietersen.example", s.SMTP())
	if r.Code != 0 {
		t.Fatalf("smtp-source: %s%s", r.Stdout, r.Stderr)
	}
	s.WaitEmpty("jansen")
	if n := len(dest.received); n != messages {
		t.Errorf("%d messages arrived, want %d", n, messages)
	}
	for len(dest.received) > 0 {
		if d := <-dest.received; len(d.Body) < 5000 {
			t.Fatalf("a message of %d octets, want at least 5000: %q", len(d.Body), d.Body)
		}
	}
}

package interop

import (
	"bytes"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/manual"
	"bsmtpd/test/tier"
)

// oldServerMain is the main.cf of the server that is migrated. Its customers' servers and the remote server are down,
// and mailbox delivery is deferred.
const oldServerMain = `compatibility_level = 3.6
queue_directory = DIR/queue
data_directory = DIR/data
command_directory = /usr/sbin
daemon_directory = /usr/lib/postfix/sbin
maillog_file = DIR/log
maillog_file_prefixes = DIR
myhostname = old.provider.example
mydestination =
alias_maps =
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
mynetworks = 127.0.0.0/8
smtp_host_lookup = native
smtp_dns_support_level = disabled
smtpd_peername_lookup = no
in_flow_delay = 0
recipient_delimiter = +
relayhost = REMOTE
relay_domains = $config_directory/relay_domains
transport_maps = hash:$config_directory/transport
relay_recipient_maps = hash:$config_directory/relay_recipients
virtual_alias_maps = hash:$config_directory/virtual
virtual_mailbox_domains = hash:$config_directory/mailbox_domains
virtual_mailbox_maps = hash:$config_directory/mailboxes
virtual_mailbox_base = HOMES
virtual_uid_maps = static:UID
virtual_gid_maps = static:GID
defer_transports = virtual
smtpd_sender_restrictions = permit_mynetworks,
    check_sender_access inline:{ pietersen.example=REJECT }
`

// The old server has 50 domains: relayN.example, boxN.example and aliasN.example.
const (
	relayDomains     = 35
	mailboxDomains   = 10
	aliasDomains     = 5
	deferredMessages = 1000
	largeMessages    = 22 // of 1 MiB each, which together exceed the default quota
)

// migration is a Postfix and Dovecot server, and the bsmtpd that replaces it.
type migration struct {
	t                *testing.T
	postfix          *postfix
	dovecot          *harness.Dovecot
	server           *server
	customer, remote string // the addresses of the customers' server, and of the server for all other domains
	work             string // the operator's directory on the new server

	users        []string            // the addresses that have a mailbox
	destinations map[string][]string // the final recipients of each valid address
	want         map[string]int      // the expected deliveries, as "RECIPIENT SUBJECT"
}

// The commands of doc/howto/migrate-postfix.md move a real Postfix and Dovecot to bsmtpd. Every message arrives once,
// none bounces, and new mail is accepted afterward.
func TestPostfixMigrationGuide(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	m := &migration{t: t, postfix: newPostfix(t), dovecot: harness.NewDovecot(t), work: t.TempDir(),
		customer: harness.FreeAddr(t, "127.0.0.1"), remote: harness.FreeAddr(t, "127.0.0.1"), destinations: map[string][]string{}, want: map[string]int{}}
	m.configureOldServer()
	m.fillMailboxes()
	oldUIDs := m.readMailbox(m.dovecot.POP3, "anna@box0.example", map[string]int{})
	m.fillQueue()
	m.server = startServer(t, harness.Settings{"filter.upstream_mx": []string{"127.0.0.1"}, "delivery.smarthost": m.remote, "relay.srs_domain": "provider-mail.example",
		"mailbox.pop3.listen": []string{"127.0.0.1:0"}, "filter.lookups.resolver": []string{m.startDNS()}})

	// One user's Maildir appears only after the first import, as if Postfix had then delivered its first message.
	late, hidden := m.dovecot.Home("bert@box4.example"), filepath.Join(t.TempDir(), "home")
	requireNoError(t, os.Rename(late, hidden))
	for step := 1; step <= 4; step++ {
		if m.runStep(step); step == 2 {
			m.dovecot.Stop()
			harness.Until(t, "Postfix is closed", func() bool { return harness.CheckListening(m.postfix.route("bdat")) != nil })
		}
	}
	requireNoError(t, os.Rename(hidden, late))
	m.runStep(5)
	m.flushUntil("only outbound mail is left", func(queue string) bool {
		return !regexp.MustCompile(`"address": "[^"]*@(relay|box)\d`).MatchString(queue)
	})
	m.runStep(6)
	if out := m.shell("bsmtpd migrate postfix --from postfix"); !strings.Contains(out, "50 domains and 18 mailbox users: 0 added, 0 changed, 0 kept, 0 postponed") {
		t.Errorf("a further run:\n%s", out)
	}
	m.sendNewMail()
	got := m.collectDeliveries()
	for _, key := range slices.Sorted(maps.Keys(m.want)) {
		if got[key] != 1 {
			t.Errorf("%s arrived %d times", key, got[key])
		}
		delete(got, key)
	}
	if len(got) > 0 {
		t.Errorf("unexpected mail, such as bounces: %v", got)
	}
	if uids := m.readMailbox(m.server.Addr("mailbox.pop3.listen"), "anna@box0.example", got); !slices.Equal(uids[:len(oldUIDs)], oldUIDs) {
		t.Errorf("the UIDLs changed from %v to %v", oldUIDs, uids)
	}
	if owner, err := m.server.API.Account(t.Context(), "box0.example"); err != nil || owner.MailboxCount != 2 || owner.Messages > 0 {
		t.Errorf("the account of box0.example has %d mailboxes and %d messages of its own: %v", owner.MailboxCount, owner.Messages, err)
	}
	if log, _ := os.ReadFile(m.postfix.dir + "/log"); regexp.MustCompile(`status=(bounced|expired|SOFTBOUNCE)`).Match(log) {
		t.Error("Postfix bounced mail, or would have without soft_bounce")
	}
}

func (m *migration) startDNS() string {
	m.t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	requireNoError(m.t, err)
	return serveDNS(m.t, &harness.DNSServer{}, conn)
}

// configureOldServer writes Postfix's configuration and Dovecot's password file, and starts Postfix.
func (m *migration) configureOldServer() {
	tables, etc := map[string]string{}, m.postfix.dir+"/etc/"
	nexthop := func(addr string) string { return "[" + strings.Replace(addr, ":", "]:", 1) }
	alias := func(from string, to ...string) {
		tables["virtual"] += from + "\t" + strings.Join(to, ",\n\t") + "\n"
		m.destinations[from] = to
	}
	for i := range relayDomains {
		d := fmt.Sprintf("relay%d.example", i)
		tables["relay_domains"] += d + "\n"
		tables["transport"] += d + " smtp:" + nexthop(m.customer) + "\n"
		tables["relay_recipients"] += "info@" + d + " OK\nboss@" + d + " OK\n"
		m.destinations["info@"+d] = []string{"info@" + d}
		alias("boss@"+d, "boss@"+d, fmt.Sprintf("boss%d@remote.example", i))
		alias("former@"+d, "unlisted@"+d)
	}
	passwords := ""
	for i := range mailboxDomains {
		d := fmt.Sprintf("box%d.example", i)
		tables["mailbox_domains"] += d + " OK\n"
		users := []string{"anna@" + d, "bert@" + d}
		if i >= mailboxDomains-2 {
			users = users[:1]
		}
		for _, user := range users {
			tables["mailboxes"] += user + " " + user + "/Maildir/\n"
			passwords += user + ":{PLAIN}" + harness.DovecotPassword + "::::::\n"
			m.users, m.destinations[user] = append(m.users, user), []string{user}
		}
		alias("team@"+d, users...)
		alias("office@"+d, users[len(users)-1])
		if i > 0 {
			alias("anna@"+d, "anna@"+d, fmt.Sprintf("anna%d@remote.example", i))
			m.destinations["team@"+d] = slices.Concat(m.destinations["anna@"+d], users[1:])
			m.destinations["office@"+d] = m.destinations[users[len(users)-1]]
		}
	}
	m.destinations["bert+tag@box0.example"] = []string{"bert@box0.example"}
	for i := range aliasDomains {
		tables["virtual"] += fmt.Sprintf("alias%d.example anything\n", i)
		alias(fmt.Sprintf("sales@alias%d.example", i), fmt.Sprintf("bert@box%d.example", i), fmt.Sprintf("info@relay%d.example", i))
	}
	writeFile(m.t, m.postfix.dir+"/users", passwords)
	writeFile(m.t, etc+"main.cf", strings.NewReplacer("DIR", m.postfix.dir, "REMOTE", nexthop(m.remote), "HOMES", m.dovecot.Home(""),
		"UID", fmt.Sprint(m.dovecot.UID), "GID", fmt.Sprint(m.dovecot.GID)).Replace(oldServerMain))
	master, err := os.ReadFile(etc + "master.cf")
	requireNoError(m.t, err)
	writeFile(m.t, etc+"master.cf", string(master)+"pickup unix n - n 60 1 pickup\n"+
		"virtual unix - n n - - virtual\nshowq unix n - n - - showq\nflush unix n - n 1000? 0 flush\nscache unix - - n - 1 scache\n")
	for name, text := range tables {
		if writeFile(m.t, etc+name, text); name != "relay_domains" {
			harness.MustRun(m.t, "/usr/sbin/postmap", "-c", etc, etc+name)
		}
	}
	m.postfix.start()
}

func largeBody() []byte { return bytes.Repeat([]byte(strings.Repeat("x", 62)+"\r\n"), 1<<14) }

// fillMailboxes stores mail in Dovecot. One mailbox exceeds the default quota.
func (m *migration) fillMailboxes() {
	m.dovecot.Start()
	save := func(user, subject string, body []byte) {
		m.dovecot.Save(user, "INBOX", string(append(newMessage(subject, user).body, body...)))
		m.want[user+" "+subject]++
	}
	for _, user := range m.users {
		save(user, "stored", nil)
	}
	save("anna@box0.example", "stored-large", bytes.Repeat(largeBody(), largeMessages))
}

// send sends a message and records where it must arrive.
func (m *migration) send(c *smtpClient, msg message, subject string) {
	m.t.Helper()
	if reply := c.sendData(msg); !strings.HasPrefix(reply, "250 ") {
		m.t.Fatalf("%s to %v: %s", subject, msg.to, reply)
	}
	for _, to := range msg.to {
		for _, final := range m.destinations[to] {
			m.want[final+" "+subject] = 1
		}
	}
}

// fillQueue leaves deferred mail in Postfix's queue. It has then outlived its lifetime, so that Postfix would bounce it
// at the next failed attempt.
func (m *migration) fillQueue() {
	addresses := slices.Sorted(maps.Keys(m.destinations))
	m.destinations["friend@remote.example"] = []string{"friend@remote.example"}
	c := connect(m.t, m.postfix.route("bdat")).hello()
	for i := range deferredMessages {
		subject := fmt.Sprint("queued-", i)
		msg := newMessage(subject, addresses[i%len(addresses)])
		switch {
		case i < largeMessages:
			msg.to, msg.body = []string{"info@relay0.example", "bert@box1.example"}, append(msg.body, largeBody()...)
		case i%100 == 0:
			msg.from, msg.to = "", []string{"info@relay1.example", "bert@box2.example", "bert@box3.example"}
		case i%100 == 1:
			msg.to = append(msg.to, "friend@remote.example")
		}
		m.send(c, msg, subject)
	}
	c.conn.Close()
	harness.Until(m.t, "all mail is deferred", func() bool {
		files, _ := filepath.Glob(m.postfix.dir + "/queue/deferred/*/*")
		return len(files) == deferredMessages
	})
	m.shell("postconf -e maximal_queue_lifetime=0 bounce_queue_lifetime=0")
}

// shell runs commands in the operator's directory. Both servers are on this host.
func (m *migration) shell(commands string) string {
	m.t.Helper()
	setup := fmt.Sprintf("set -e -o pipefail; cd %s; export PATH=$PATH:/usr/sbin MAIL_CONFIG=%s/etc; systemctl() { :; }\n", m.work, m.postfix.dir)
	setup += `rsync() { rm -rf "${@: -1}"; cp -a "${@: -2}"; }` + "\n"
	if m.server != nil {
		setup += fmt.Sprintf("bsmtpd() { %s --data %s \"$@\"; }\n", harness.Program(m.t), m.server.Data)
	}
	r := harness.Run(m.t, "", "bash", "-c", setup+commands)
	if r.Code != 0 {
		m.t.Fatalf("%s\n%s", commands, harness.Tail(r.Output(), 40))
	}
	return r.Stdout
}

// runStep runs the shell commands under a numbered heading of the guide, with this test's paths.
func (m *migration) runStep(number int) {
	m.t.Helper()
	guide, err := os.ReadFile("../../doc/howto/migrate-postfix.md")
	requireNoError(m.t, err)
	_, section, found := strings.Cut(string(guide), fmt.Sprintf("\n## %d. ", number))
	if section, _, _ = strings.Cut(section, "\n## "); !found {
		m.t.Fatalf("the guide has no step %d", number)
	}
	paths := strings.NewReplacer("old:", "", "/etc/postfix", m.postfix.dir+"/etc", "/etc/dovecot", m.postfix.dir, "/root", m.postfix.dir,
		"/var/vmail", m.dovecot.Home(""), "%d/%n", "%u/Maildir", "mx1.example.net", m.server.SMTP())
	for _, block := range manual.Blocks(section) {
		if block.Language == "sh" {
			m.shell(paths.Replace(block.Text))
		}
	}
}

// flushUntil repeats "postqueue -f", as the guide says, until done accepts the queue listing.
func (m *migration) flushUntil(what string, done func(queue string) bool) {
	m.t.Helper()
	previous := ""
	harness.Until(m.t, what, func() bool {
		time.Sleep(200 * time.Millisecond)
		queue := m.shell("postqueue -j")
		if done(queue) {
			return true
		}
		isIdle := !strings.Contains(queue, `"active"`) && !strings.Contains(queue, `"incoming"`)
		isStalled := queue == previous // Postfix may otherwise wait for its next queue run, after five minutes
		if isIdle || isStalled {
			m.shell("postqueue -f")
		}
		previous = queue
		return false
	})
}

// sendNewMail sends a message to every address, and checks that what Postfix rejected is rejected again.
func (m *migration) sendNewMail() {
	m.server.Reload(harness.Settings{"filter.upstream_mx": []string{}})
	delete(m.destinations, "friend@remote.example")
	c := connect(m.t, m.server.SMTP()).hello()
	for _, to := range slices.Sorted(maps.Keys(m.destinations)) {
		msg := newMessage("new-"+to, to)
		msg.from, msg.body = "sender@world.example", append(msg.body, largeBody()[:64*100]...)
		m.send(c, msg, "new-"+to)
	}
	for to, from := range map[string]string{"nobody@relay0.example": "sender@world.example", "nobody@box0.example": "sender@world.example", "info@relay0.example": "anna@pietersen.example"} {
		if reply := m.server.send(message{from: from, to: []string{to}, body: newMessage("rejected").body}); !strings.HasPrefix(reply, "550 ") {
			m.t.Errorf("from %s to %s: %s", from, to, reply)
		}
	}
}

func subjectHeader(message []byte) string {
	_, rest, _ := bytes.Cut(message, []byte("\nSubject: "))
	subject, _, _ := bytes.Cut(rest, []byte("\r\n"))
	return string(subject)
}

// collectDeliveries starts the servers that were down, empties both queues and reads every mailbox.
func (m *migration) collectDeliveries() map[string]int {
	sinks := []*sink{newSinkAt(m.t, m.customer), newSinkAt(m.t, m.remote)}
	m.flushUntil("Postfix's queue is empty", func(queue string) bool { return queue == "" })
	harness.Until(m.t, "bsmtpd's queues are empty", func() bool {
		m.server.RetryQueues()
		status, err := m.server.API.Status(m.t.Context())
		return err == nil && status.Messages == status.MailboxMessages
	})
	got := map[string]int{}
	for _, s := range sinks {
		for len(s.received) > 0 {
			msg := <-s.received
			for _, to := range msg.To {
				got[angleAddr(to)+" "+subjectHeader(msg.Body)]++
			}
		}
	}
	for _, user := range m.users {
		m.readMailbox(m.server.Addr("mailbox.pop3.listen"), user, got)
	}
	return got
}

// readMailbox logs in with the user's old user name and password, counts the messages in got and returns their UIDLs.
func (m *migration) readMailbox(addr, user string, got map[string]int) []string {
	m.t.Helper()
	c := harness.DialPOP3(addr, user, harness.DovecotPassword, harness.Timeout)
	defer c.Close()
	uids := c.UIDs()
	for i := range uids {
		got[user+" "+subjectHeader(c.Retrieve(i+1))]++
	}
	if c.Command("QUIT"); c.Err != nil {
		m.t.Fatalf("%s: %v", user, c.Err)
	}
	return uids
}

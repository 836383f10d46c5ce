package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/external"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// drainBacklog queues mail for full@jansen.example and then for anna@jansen.example, and releases it at once. It checks
// that only the former is left when bsmtpd becomes idle, and that the server has received the latter.
func drainBacklog(t *testing.T, route string, full, anna int, received func() int) {
	t.Helper()
	s := startServer(t, nil)
	s.addCustomer("jansen", route)
	s.CLI("queue", "hold", "account/jansen")
	users := append(slices.Repeat([]string{"full"}, full), slices.Repeat([]string{"anna"}, anna)...)
	for batch := range slices.Chunk(users, 100) {
		c := connect(t, s.SMTP()).hello()
		for _, user := range batch {
			expectQueued(t, c.sendData(newMessage("backlog", user+"@jansen.example")))
		}
		c.conn.Close()
	}
	s.CLI("queue", "release", "account/jansen")
	if q := s.waitIdle("jansen"); q.Messages != int64(full) {
		t.Fatalf("%d messages are left, want %d; the last reply was %q", q.Messages, full, q.LastWords)
	}
	harness.Until(t, "the server has the backlog", func() bool { return received() >= anna })
	if n := received(); n != anna {
		t.Errorf("the server has %d messages, want %d", n, anna)
	}
}

// Postfix delays its replies after 10 errors and disconnects after 20. A full mailbox must not cause that many.
func TestBacklogDrainsIntoPostfix(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p := newPostfix(t)
	p.postconf("-X", "smtpd_client_connection_count_limit", "in_flow_delay", "message_size_limit", "header_size_limit")
	p.postconf("virtual_transport=discard", "smtpd_client_event_limit_exceptions=",
		"smtpd_recipient_restrictions=check_recipient_access inline:{{full@jansen.example=452 4.2.2 Mailbox is full}}")
	p.start()
	drainBacklog(t, p.route("bdat"), 30, 30, func() int { return strings.Count(p.log(), "status=sent") })
	before, _, _ := strings.Cut(p.log(), "status=sent")
	if n := strings.Count(before, "Mailbox is full"); n > 10 {
		t.Errorf("%d deferrals for the full mailbox preceded the colleague's mail", n)
	}
}

// Exim accepts 1,000 messages per connection.
func TestBacklogDrainsIntoExim(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	e := newExim(t, "\nsmtp_accept_", "\n# smtp_accept_", "message_size_limit", "# message_size_limit", "header_maxsize", "# header_maxsize")
	count := func(text string) int {
		log, _ := os.ReadFile(e.dir + "/log/mainlog")
		return strings.Count(string(log), text)
	}
	drainBacklog(t, e.route("bdat"), 0, 1005, func() int { return count(" <= ") })
	if count("too many messages in one connection") == 0 {
		t.Error("the backlog did not reach Exim's limit")
	}
}

// openSMTPDConfig is formatted with the port.
const openSMTPDConfig = `listen on 127.0.0.1 port %s hostname customer.example
table users { "@" = nobody }
action "keep" mda "/bin/true" virtual <users>
match from any for any action "keep"
`

// openSMTPDScript runs OpenSMTPD in new mount and UTS namespaces, because its directories are fixed at compile time and
// it resolves an unqualified host name. Local delivery is paused.
const openSMTPDScript = `for dir in /run /var/spool /var/lib; do mount -t tmpfs -o mode=755 tmpfs $dir; done
mkdir -p /var/lib/opensmtpd/empty
hostname customer.example
exec "$0" -d -P mda -f "$1"`

// OpenSMTPD accepts 100 messages per connection, and then replies 452 without disconnecting.
func TestBacklogDrainsIntoOpenSMTPD(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binary := external.Path(t, "opensmtpd")
	harness.NeedRoot(t, "OpenSMTPD")
	unshare := harness.Need(t, "unshare", "util-linux")
	if err := harness.Run(t, "", unshare, "--mount", "--uts", "true").Err(); err != nil {
		t.Skipf("this test needs mount and UTS namespaces: %v", err)
	}
	port := harness.FreePort(t)
	config := writeFile(t, publicTempDir(t)+"/smtpd.conf", fmt.Sprintf(openSMTPDConfig, port))
	daemon, err := harness.Start([]string{unshare, "--mount", "--uts", "sh", "-ec", openSMTPDScript, binary, config})
	requireNoError(t, err)
	t.Cleanup(func() { daemon.Stop(harness.Timeout) })
	route := "127.0.0.1:" + port
	requireNoError(t, daemon.WaitUntil(func() error { return harness.CheckListening(route) }))
	waitGreeting(t, route)
	drainBacklog(t, route, 0, 120, func() int { return strings.Count(daemon.Log.String(), " smtp message ") })
	requireNoError(t, daemon.CheckLogged("Too many messages sent"))
}

// Dovecot has no limit per connection, and reports a full mailbox only after the message data.
func TestBacklogDrainsIntoDovecot(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "/usr/lib/dovecot/lmtp", "dovecot-lmtpd")
	harness.Need(t, "sievec", "dovecot-sieve")
	d := harness.NewDovecot(t)
	port := harness.FreePort(t)
	users := fmt.Sprintf("anna@jansen.example:::::%s::\nfull@jansen.example:::::%s::userdb_quota_rule=*:bytes=10\n",
		d.Home("anna"), d.Home("full"))
	d.Start(fmt.Sprintf(dovecotLMTP, port, writeFile(t, publicTempDir(t)+"/users", users), d.UID, d.GID))
	waitGreeting(t, "127.0.0.1:"+port)
	drainBacklog(t, "lmtp://127.0.0.1:"+port, 30, 120, func() int {
		names, _ := filepath.Glob(d.Maildir("anna") + "/new/*")
		return len(names)
	})
}

package interop

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/md5"
	"fmt"
	"net"
	"net/smtp"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"layeh.com/radius"
	"layeh.com/radius/rfc2865"
	"layeh.com/radius/rfc2866"
	"layeh.com/radius/rfc2869"
	"layeh.com/radius/rfc3576"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// waitForNotice waits until an account's mailbox has a message that contains substr, and returns that message.
func (s *server) waitForNotice(login, substr string) (msg string) {
	s.t.Helper()
	harness.Until(s.t, login+" has a notice with "+substr, func() bool {
		for r, err := range s.API.Messages(context.Background(), wire.Filter{Queue: "mailbox/" + login}, client.Page{}) {
			if err != nil {
				return false
			}
			if msg = s.body(r.QueueID); strings.Contains(msg, substr) {
				return true
			}
		}
		return false
	})
	return msg
}

// noDNS returns settings that keep a server from querying the system's resolver.
func noDNS() harness.Settings {
	return harness.Settings{"delivery.resolver": []string{"127.0.0.1:1"}, "filter.lookups.resolver": []string{"127.0.0.1:1"}}
}

func checkContains(t *testing.T, text string, wants ...string) {
	t.Helper()
	for _, want := range wants {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

// A customer's Postfix is an open relay that uses bsmtpd as its relayhost. The relay test detects that and blocks
// its outbound mail, while inbound mail is still pushed. The block is lifted once the server is fixed.
func TestAPostfixThatRelaysIsBlockedUntilItIsClosed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p := newPostfix(t)
	s := startServer(t, noDNS().With(harness.Settings{"relay.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "port25.test.domain": "test.provider.example", "port25.test.networks": []string{"127.0.0.1/32"},
		"port25.test.port": p.ports["data"], "port25.test.pause": "20ms", "port25.test.interval": "0s",
		"delivery.resolver": []string{startMXResolver(t, map[string]string{"world.example": "127.0.4.1"})}, "delivery.own_networks": []string{"127.0.0.0/8"}}))
	configure := func(lines ...string) {
		if r := harness.Run(t, "", append([]string{"/usr/sbin/postconf", "-c", p.dir + "/etc", "-e"}, lines...)...); r.Code != 0 {
			t.Fatal(r.Stderr)
		}
	}
	configure("virtual_mailbox_domains = jansen.example", "relayhost = "+strings.Replace(s.relayAddr(), "127.0.0.1", "[127.0.0.1]", 1), "smtpd_error_sleep_time = 0",
		"smtpd_relay_restrictions = permit_mynetworks, defer_unauth_destination")
	p.start()
	s.addCustomer("jansen", p.route("data"), "--access", "adsl")
	s.CLI("relay", "server", "add", "jansen", "127.0.0.1")
	if r := s.Try("port25", "test", "jansen", "127.0.0.2"); r.Code != 1 || !strings.Contains(r.Stderr, "outside the provider's networks") {
		t.Errorf("a server elsewhere: %+v", r)
	}
	s.CLI("port25", "test", "jansen", "127.0.0.1", "--no-wait")
	warning := s.waitForNotice("jansen", "is an open relay")
	checkContains(t, warning, "-> RCPT TO:<relaytest-", "!!! <- 250 2.1.5 Ok", "We do not accept outbound mail from your server", "from your server's queue")
	checkContains(t, s.Try("account", "explain", "jansen").Stdout, "case 1 is open: 127.0.0.1 is an open relay")
	send := func() error {
		return smtp.SendMail(s.relayAddr(), nil, "jan@jansen.example", []string{"anna@world.example"}, []byte("Subject: hello\r\n\r\n"))
	}
	if err := send(); err == nil || !strings.HasPrefix(err.Error(), "450") || !strings.Contains(err.Error(), "case 1 is open") {
		t.Errorf("outbound mail while the case is open: %v", err)
	}
	expectQueued(t, s.send(newMessage("for him", "info@jansen.example")))
	harness.Until(t, "inbound mail is still pushed", func() bool { return len(p.delivered("info")) == 1 })

	// Relay test messages bypass the block, so that a server that is still open is not mistaken for fixed.
	s.CLI("port25", "test", "jansen", "127.0.0.1", "--queue-emptied", "--no-wait")
	harness.Until(t, "it is found open again", func() bool { return strings.Count(s.CLI("port25", "show", "jansen", "1"), "\ntest result, ") == 2 })

	p.stop()
	configure("mynetworks = 192.0.2.0/24")
	p.start()
	checkContains(t, s.CLI("port25", "test", "jansen", "127.0.0.1"), "<- 454 4.7.1", ": not an open relay", "case 1 is open")
	// The customer replies to the warning through the relay, from which the case still blocks them.
	replyTo := regexp.MustCompile(`(?m)^From: .*<(.*)>`).FindStringSubmatch(warning)[1]
	if err := smtp.SendMail(s.relayAddr(), nil, "jan@jansen.example", []string{replyTo}, []byte("Subject: Re: case 1\r\n\r\nIt is fixed.\r\n")); err != nil {
		t.Fatalf("reply to %s: %v", replyTo, err)
	}
	s.waitForNotice("jansen", "has been lifted (case 1)")
	checkContains(t, s.CLI("port25", "show", "jansen", "1"), "It is fixed.")
	s.waitForNotice("postmaster", "Subject: Re: case 1")
	if err := send(); err != nil {
		t.Errorf("outbound mail after the block was lifted: %v", err)
	}
}

// accessServer is a fake NAS that answers correctly signed RADIUS CoA and Disconnect requests. Only sessions whose
// ID begins with "s" exist.
type accessServer struct {
	addr string

	mu       sync.Mutex // guards requests
	requests []string
}

const nasSecret = "of the access server"

func newAccessServer(t *testing.T) *accessServer {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	nas := &accessServer{addr: conn.LocalAddr().String()}
	go func() {
		for b := make([]byte, radius.MaxPacketLength); ; {
			n, from, err := conn.ReadFrom(b)
			if err != nil {
				return
			}
			if resp := nas.handle(b[:n]); resp != nil {
				conn.WriteTo(resp, from)
			}
		}
	}()
	return nas
}

func (nas *accessServer) handle(b []byte) []byte {
	p, err := radius.Parse(b, []byte(nasSecret))
	if err != nil || len(b) < 38 || !radius.IsAuthenticRequest(b, p.Secret) || radius.Type(b[20]) != rfc2869.MessageAuthenticator_Type {
		return nil
	}
	mac := hmac.New(md5.New, p.Secret)
	mac.Write(slices.Concat(b[:4], make([]byte, 16), b[20:22], make([]byte, 16), b[38:]))
	if !bytes.Equal(mac.Sum(nil), b[22:38]) {
		return nil
	}
	session := rfc2866.AcctSessionID_GetString(p)
	nas.mu.Lock()
	nas.requests = append(nas.requests, strings.TrimSpace(fmt.Sprint(p.Code, " ", rfc2865.NASIdentifier_GetString(p), " ", session, " ", rfc2865.FilterID_GetString(p))))
	nas.mu.Unlock()
	resp := p.Response(p.Code + 1)
	if !strings.HasPrefix(session, "s") {
		resp.Code++
		rfc3576.ErrorCause_Set(resp, rfc3576.ErrorCause_Value_SessionContextNotFound)
	}
	out, _ := resp.Encode()
	return out
}

func (nas *accessServer) waitForRequest(t *testing.T, want string) {
	t.Helper()
	harness.Until(t, "the access server gets "+want, func() bool {
		nas.mu.Lock()
		defer nas.mu.Unlock()
		return slices.Contains(nas.requests, want)
	})
}

// startAuthRADIUS starts a FreeRADIUS server that accepts every user. The returned function authenticates a user
// and returns the text of the response.
func startAuthRADIUS(t *testing.T, s *server) func(name string) string {
	token, err := os.ReadFile(filepath.Join(s.Data, "api-token"))
	if err != nil {
		t.Fatal(err)
	}
	api := s.Addr("api.address")
	addr := harness.FreeAddr(t, "127.0.0.1")
	etc, err := harness.FreeRADIUS{SourceDir: "../../deploy/freeradius", Files: []string{"mods-available/bsmtpd_line", "policy.d/bsmtpd_filter"}, Policy: "ok", AuthAddr: addr, Listen: harness.FreeAddr(t, "127.0.0.1"),
		Edits: map[string]string{"CHANGE-ME": strings.TrimSpace(string(token)), "127.0.0.1:8025": api, "timeout = 2.0": "timeout = 25.0", "timeout = 1.0": "timeout = 25.0"}}.Write(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	harness.StartFreeRADIUS(t, etc)
	return func(name string) string {
		t.Helper()
		r := harness.Run(t, "User-Password=x,User-Name="+name, harness.Need(t, "radclient", "freeradius-utils"), "-x", "-r", "15", "-t", "2", addr, "auth", "testing123")
		_, resp, ok := strings.Cut(r.Stdout, "Received Access-")
		if !ok {
			t.Fatalf("no response for %s: %s", name, r.Output())
		}
		return resp
	}
}

// After a complaint, a dial-up customer's current session gets a packet filter by CoA, and later sessions get it in
// the Access-Accept.
func TestADialUpLineHasItsFilterUntilTheCaseIsClosed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.NeedRoot(t, "FreeRADIUS")
	if _, err := os.Stat("/usr/lib/freeradius/rlm_rest.so"); err != nil {
		t.Skip("apt-get install freeradius-rest")
	}
	nas := newAccessServer(t)
	s := startServer(t, noDNS().With(harness.Settings{"port25.radius.unblock_filter": "all-open", "port25.radius.servers": []map[string]any{{"name": "nas1", "address": nas.addr, "secret": nasSecret}}}))
	authenticate := startAuthRADIUS(t, s)
	hasFilter := func(name string) bool { return strings.Contains(authenticate(name), `Filter-Id = "mail-closed"`) }
	s.addCustomer("jansen", "127.0.0.1:1", "--access", "dialup")
	s.sendRADIUSStart("jansen", "s1")
	if hasFilter("jansen") {
		t.Error("the filter is applied without cause")
	}
	checkContains(t, s.TryInput("Received: from jansen\nSubject: pills\n", "port25", "complaint", "jansen", "-").Stdout, "port 25 closed, line filtered, outbound mail deferred")
	nas.waitForRequest(t, "CoA-Request nas1 s1 mail-closed")
	if !hasFilter("Jansen@provider.example") || hasFilter("bakker") || hasFilter(`"no&login=jansen"`) {
		t.Error("want the filter in this customer's Access-Accept only")
	}
	checkContains(t, s.CLI("port25", "disconnect", "jansen", "--reason", "stuck"), "nas1 disconnected session s1")
	s.sendRADIUSStart("jansen", "gone")
	checkContains(t, s.CLI("port25", "disconnect", "jansen", "--reason", "stuck"), "nas1 did not find session gone")
	s.sendRADIUSStart("jansen", "s2")
	s.CLI("port25", "close", "jansen", "1", "--reason", "the virus is gone")
	nas.waitForRequest(t, "CoA-Request nas1 s2 all-open")
	if hasFilter("jansen") {
		t.Error("the filter is still applied after the case was closed")
	}

	// A closed ADSL line is disconnected and refused, until it is reopened.
	s.addCustomer("smit", "127.0.0.1:1", "--access", "adsl")
	s.sendRADIUSStart("smit", "s3")
	s.TryInput("Subject: pills\n", "port25", "complaint", "smit", "-")
	s.CLI("port25", "close-line", "smit", "1", "--reason", "not fixed", "--force")
	nas.waitForRequest(t, "Disconnect-Request nas1 s3")
	checkContains(t, authenticate("smit@provider.example"), "Reject Id", "This line is closed")
	checkContains(t, authenticate("jansen"), "Accept Id")
	checkContains(t, s.Try("account", "explain", "smit").Stdout, "line is closed")
	expectQueued(t, s.send(newMessage("while closed", "info@smit.example")))
	s.CLI("port25", "reopen-line", "smit", "--reason", "promised")
	checkContains(t, authenticate("smit"), "Accept Id")

	s.Stop()
	checkContains(t, authenticate("jansen"), "Accept Id") // customers can still dial in while bsmtpd is down
}

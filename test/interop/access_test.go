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

// letterWith waits for a message in a mailbox that has some words, and gives it.
func (s *server) letterWith(login, words string) (text string) {
	s.t.Helper()
	harness.Until(s.t, login+" has a letter with "+words, func() bool {
		for r, err := range s.API.Messages(context.Background(), wire.Filter{Queue: "mailbox/" + login}, client.Page{}) {
			if err != nil {
				return false
			}
			if text = s.body(r.QueueID); strings.Contains(text, words) {
				return true
			}
		}
		return false
	})
	return text
}

// noNames keeps a server from the system's resolver.
func noNames() harness.Settings {
	return harness.Settings{"delivery.resolver": []string{"127.0.0.1:1"}, "filter.ask.resolver": []string{"127.0.0.1:1"}}
}

func holdsAll(t *testing.T, text string, all ...string) {
	t.Helper()
	for _, want := range all {
		if !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}

// A customer's Postfix trusts too many, and hands all to our relay. It is found out and loses the relay, still gets
// its mail, is mended, and is let off.
func TestAPostfixThatRelaysIsBlockedUntilItIsClosed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p := newPostfix(t)
	s := serve(t, noNames().With(harness.Settings{"relay.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "access.test.domain": "test.provider.example", "access.test.networks": []string{"127.0.0.1/32"},
		"access.test.port": p.ports["data"], "access.test.pause": "20ms", "access.test.every": "0s",
		"delivery.resolver": []string{namesOf(t, map[string]string{"world.example": "127.0.4.1"})}, "delivery.own_networks": []string{"127.0.0.0/8"}}))
	configure := func(lines ...string) {
		if r := harness.Run(t, "", append([]string{"/usr/sbin/postconf", "-c", p.dir + "/etc", "-e"}, lines...)...); r.Code != 0 {
			t.Fatal(r.Stderr)
		}
	}
	configure("virtual_mailbox_domains = jansen.example", "relayhost = "+strings.Replace(s.relay(), "127.0.0.1", "[127.0.0.1]", 1), "smtpd_error_sleep_time = 0",
		"smtpd_relay_restrictions = permit_mynetworks, defer_unauth_destination")
	p.start()
	s.customer("jansen", p.route("data"), "--access", "adsl")
	s.CLI("relay", "server", "add", "jansen", "127.0.0.1")
	if r := s.Try("access", "test", "jansen", "127.0.0.2"); r.Code != 1 || !strings.Contains(r.Stderr, "outside the provider's networks") {
		t.Errorf("a server elsewhere: %+v", r)
	}
	s.CLI("access", "test", "jansen", "127.0.0.1", "--no-wait")
	holdsAll(t, s.letterWith("jansen", "is an open relay"), "-> RCPT TO:<relaytest-", "!!! <- 250 2.1.5 Ok", "We do not accept outbound mail from your server", "from your server's queue")
	holdsAll(t, s.Try("account", "explain", "jansen").Stdout, "case 1 is open: 127.0.0.1 is an open relay")
	send := func() error {
		return smtp.SendMail(s.relay(), nil, "jan@jansen.example", []string{"anna@world.example"}, []byte("Subject: hello\r\n\r\n"))
	}
	if err := send(); err == nil || !strings.HasPrefix(err.Error(), "450") || !strings.Contains(err.Error(), "case 1 is open") {
		t.Errorf("his mail to the world hears %v", err)
	}
	taken(t, s.send(text("for him", "info@jansen.example")))
	harness.Until(t, "his mail is pushed all the same", func() bool { return len(p.box("info")) == 1 })

	// The proof gets past the block: a server that is as open as before is not taken for closed.
	s.CLI("access", "test", "jansen", "127.0.0.1", "--queue-emptied", "--no-wait")
	harness.Until(t, "it is found open again", func() bool { return strings.Count(s.CLI("access", "show", "jansen", "1"), "\ntest result, ") == 2 })

	p.stop()
	configure("mynetworks = 192.0.2.0/24")
	p.start()
	holdsAll(t, s.CLI("access", "test", "jansen", "127.0.0.1"), "<- 454 4.7.1", ": not an open relay", "case 1 is open")
	holdsAll(t, s.CLI("access", "test", "jansen", "127.0.0.1", "--queue-emptied"), ": not an open relay")
	s.letterWith("jansen", "has been lifted (case 1)")
	if err := send(); err != nil {
		t.Errorf("the block is lifted, and his mail hears %v", err)
	}
}

// accessServer takes requests that are signed as they should be, and knows the sessions that begin with "s".
type accessServer struct {
	addr string

	mu    sync.Mutex // guards heard
	heard []string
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
			if answer := nas.answer(b[:n]); answer != nil {
				conn.WriteTo(answer, from)
			}
		}
	}()
	return nas
}

func (nas *accessServer) answer(b []byte) []byte {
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
	nas.heard = append(nas.heard, strings.TrimSpace(fmt.Sprint(p.Code, " ", rfc2865.NASIdentifier_GetString(p), " ", session, " ", rfc2865.FilterID_GetString(p))))
	nas.mu.Unlock()
	answer := p.Response(p.Code + 1)
	if !strings.HasPrefix(session, "s") {
		answer.Code++
		rfc3576.ErrorCause_Set(answer, rfc3576.ErrorCause_Value_SessionContextNotFound)
	}
	out, _ := answer.Encode()
	return out
}

func (nas *accessServer) hears(t *testing.T, want string) {
	t.Helper()
	harness.Until(t, "the access server hears "+want, func() bool {
		nas.mu.Lock()
		defer nas.mu.Unlock()
		return slices.Contains(nas.heard, want)
	})
}

// dialIn starts a FreeRADIUS that lets everybody in, and gives what it answers for a name.
func dialIn(t *testing.T, s *server) func(name string) string {
	token, err := os.ReadFile(filepath.Join(s.Data, "api-token"))
	if err != nil {
		t.Fatal(err)
	}
	api := s.Addr("api.address")
	at := harness.FreeAddr(t, "127.0.0.1")
	etc, err := harness.FreeRADIUS{SourceDir: "../../deploy/freeradius", Files: []string{"mods-available/bsmtpd_line", "policy.d/bsmtpd_filter"}, Policy: "ok", AuthAddr: at, Listen: harness.FreeAddr(t, "127.0.0.1"),
		Edits: map[string]string{"CHANGE-ME": strings.TrimSpace(string(token)), "127.0.0.1:8025": api, "timeout = 2.0": "timeout = 25.0", "timeout = 1.0": "timeout = 25.0"}}.Write(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	harness.StartFreeRADIUS(t, etc)
	return func(name string) string {
		t.Helper()
		r := harness.Run(t, "User-Password=x,User-Name="+name, harness.Need(t, "radclient", "freeradius-utils"), "-x", "-r", "15", "-t", "2", at, "auth", "testing123")
		_, answer, ok := strings.Cut(r.Stdout, "Received Access-Accept")
		if !ok {
			t.Fatalf("%s cannot dial in: %s", name, r.Output())
		}
		return answer
	}
}

// After a complaint the session of a dial-up line gets its filter by CoA, and the next one with its Access-Accept.
func TestADialUpLineHasItsFilterUntilTheCaseIsClosed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.NeedRoot(t, "FreeRADIUS")
	if _, err := os.Stat("/usr/lib/freeradius/rlm_rest.so"); err != nil {
		t.Skip("apt-get install freeradius-rest")
	}
	nas := newAccessServer(t)
	s := serve(t, noNames().With(harness.Settings{"access.radius.open": "all-open", "access.radius.servers": []map[string]any{{"name": "nas1", "address": nas.addr, "secret": nasSecret}}}))
	accept := dialIn(t, s)
	filtered := func(name string) bool { return strings.Contains(accept(name), `Filter-Id = "mail-closed"`) }
	s.customer("jansen", "127.0.0.1:1", "--access", "dialup")
	s.online("jansen", "s1")
	if filtered("jansen") {
		t.Error("he has the filter for nothing")
	}
	holdsAll(t, s.TryInput("Received: from jansen\nSubject: pills\n", "access", "complaint", "jansen", "-").Stdout, "port 25 closed, line filtered, outbound mail deferred")
	nas.hears(t, "CoA-Request nas1 s1 mail-closed")
	if !filtered("Jansen@provider.example") || filtered("bakker") || filtered(`"no&login=jansen"`) {
		t.Error("the filter is not in his Access-Accept, or in that of others")
	}
	holdsAll(t, s.CLI("access", "disconnect", "jansen", "--reason", "stuck"), "nas1 disconnected session s1")
	s.online("jansen", "gone")
	holdsAll(t, s.CLI("access", "disconnect", "jansen", "--reason", "stuck"), "nas1 did not find session gone")
	s.online("jansen", "s2")
	s.CLI("access", "close", "jansen", "1", "--reason", "the virus is gone")
	nas.hears(t, "CoA-Request nas1 s2 all-open")
	if filtered("jansen") {
		t.Error("the case is closed, and he gets the filter")
	}
	s.Stop()
	accept("jansen") // nobody is kept out because bsmtpd is away
}

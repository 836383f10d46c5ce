package interop

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// startAuthServer starts a server whose relay offers TLS and AUTH, with the customers jansen (the sender) and
// devries (the recipient). The returned sink is the server of devries.
func startAuthServer(t *testing.T, extra harness.Settings) (*server, *sink) {
	t.Helper()
	cert, key := writeSelfSignedCert(t, t.TempDir(), "mx.provider.example")
	dest := newSink(t)
	s := startServer(t, harness.Settings{"relay.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "relay.tls_cert": cert, "relay.tls_key": key}.With(extra))
	s.addCustomer("jansen", "127.0.0.1:1")
	s.addCustomer("devries", dest.addr)
	return s, dest
}

func (s *server) relayAddr() string {
	s.t.Helper()
	if s.Addr("relay.listen") == "" {
		s.t.Fatal("the relay does not listen")
	}
	return s.Addr("relay.listen")
}

// swaksAs uses swaks to submit a message for devries to the relay, over TLS and with the given credentials.
func (s *server) swaksAs(mechanism, name, password string) harness.Result {
	s.t.Helper()
	host, port, _ := net.SplitHostPort(s.relayAddr())
	return harness.Run(s.t, "", harness.Need(s.t, "swaks", "swaks"), "--server", host, "--port", port, "--timeout", "300", "--tls", "--auth", mechanism,
		"--auth-user", name, "--auth-password", password, "--from", "jan@jansen.example", "--to", "info@devries.example")
}

func TestSwaksLogsIn(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s, dest := startAuthServer(t, nil)
	if r := s.TryInput("een goed wachtwoord\n", "account", "password", "jansen", "--stdin"); r.Code != 0 || r.Stdout != "password set for account jansen\n" {
		t.Fatalf("account password: %+v", r)
	}
	serverSecret := strings.TrimSpace(s.CLI("relay", "server", "add", "jansen", "--name", "exchange"))
	for _, c := range []struct{ mechanism, name, password, want string }{
		{"PLAIN", "jansen", "een goed wachtwoord", "<~  250 2.0.0 queued as "},
		{"LOGIN", "Jansen@provider.example", "een goed wachtwoord", "<~  250 2.0.0 queued as "},
		{"LOGIN", "jansen/exchange", serverSecret, "<~  250 2.0.0 queued as "},
		{"PLAIN", "jansen", serverSecret, "<~* 535 5.7.8 username or password is wrong"},
		{"LOGIN", "nobody", "een goed wachtwoord", "<~* 535 5.7.8 username or password is wrong"},
	} {
		r := s.swaksAs(c.mechanism, c.name, c.password)
		expectSwaksReply(t, r, c.want)
		if r.Code == 0 {
			if got := string(dest.next().Body); !strings.Contains(got, " with ESMTPSA (") {
				t.Errorf("%s by %s: got %q", c.name, c.mechanism, got)
			}
		}
	}
	if again := s.Try("relay", "server", "add", "jansen", "--name", "exchange"); again.Code == 0 || !strings.Contains(again.Stderr, "relay server password jansen exchange") {
		t.Errorf("a sending account was added twice: %+v", again)
	}
	newSecret := strings.TrimSpace(s.CLI("relay", "server", "password", "jansen", "exchange"))
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen/exchange", serverSecret), "<~* 535 ")
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen/exchange", newSecret), "<~  250 2.0.0 queued as ")
	s.CLI("account", "password", "jansen", "--remove")
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen", "een goed wachtwoord"), "<~* 535 ")
	s.CLI("account", "set", "jansen", "--inactive", "bill not paid")
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen/exchange", newSecret), "<~* 525 5.7.13 account jansen is disabled")
	for _, secret := range []string{"een goed wachtwoord", serverSecret, newSecret} {
		if log := s.Log().String() + s.CLI("audit", "list", "-o", "json") + s.CLI("account", "export"); strings.Contains(log, secret) {
			t.Errorf("a secret appears in the log, the audit log or an export")
		}
	}
}

// One device with an old password locks out a customer's whole office, and "relay explain" reports that. Failed
// logins from addresses other than the customer's are not reported.
func TestCustomerAuthFailuresAreExplained(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s, _ := startAuthServer(t, harness.Settings{"auth.max_failures": 3})
	s.TryInput("een goed wachtwoord\n", "account", "password", "jansen", "--stdin")
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen", "old"), "<~* 535 ")
	s.CLI("account", "set", "jansen", "--address", "127.0.0.1")
	waitForExplanation := func(want ...string) {
		t.Helper()
		harness.Until(t, fmt.Sprintf("%q is reported", want), func() bool {
			out := strings.Join(strings.Fields(s.CLI("relay", "explain", "jansen", "--customer-text", "en")), " ")
			return !slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(out, w) })
		})
	}
	waitForExplanation("no mail was rejected in the last 24 hours")
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen", "older"), "<~* 535 ")
	waitForExplanation("received this reply 1 time, ", "535 5.7.8 username or password is wrong, from <127.0.0.1>", "is using the wrong password")
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen", "oldest"), "<~* 535 ")
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen", "een goed wachtwoord"), "<~* 454 4.7.0 too many wrong passwords")
	waitForExplanation("454 4.7.0 too many wrong passwords, from <127.0.0.1>", "keeps trying to log in with a wrong password")
}

// Password hashes can be imported from another mail system.
func TestPasswordImport(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s, _ := startAuthServer(t, harness.Settings{"auth.cache_ttl": "0s"}) // a cached login would not retry the rehash
	file := writeFile(t, t.TempDir()+"/users", `# Dovecot
jansen@provider.example:{SSHA256}eje4XIkY6sGakInA+loqtNzj+QUo3N7sEIsj3fNge5lzYWx0:1000:1000::/home/jansen::
devries:$6$saltsalt$qFmFH.bQmmtXzyBY0s9v7Oicd2z4XSIecDzlB5KiA2/jctKu9YterLp8wwnSq.qc.eoxqOmSuNp2xS0ktL3nh/:19000:0:99999:7:::
daemon:*:19000:0:99999:7:::
pietersen:{PLAIN}geheim
`)
	if r := s.Try("account", "password", "--import", file, "--dry-run"); !strings.Contains(r.Stderr, "there is no account pietersen") || s.Try("account", "password", "jansen", "--show").Code != 3 {
		t.Errorf("a dry run: %+v", r)
	}
	if r := s.Try("account", "password", "--import", file); r.Code != 1 || !strings.Contains(r.Stdout, "4 passwords: 2 added, 0 changed, 1 unchanged, 1 failed") {
		t.Errorf("the import: %+v", r)
	}
	for _, name := range []string{"jansen", "devries"} {
		expectSwaksReply(t, s.swaksAs("PLAIN", name, "wrong"), "<~* 535 ")
		harness.Until(t, "a login has replaced the imported hash", func() bool { // on a busy machine, the rehash can time out
			expectSwaksReply(t, s.swaksAs("PLAIN", name, "password"), "<~  250 2.0.0 queued as ")
			return strings.Contains(s.CLI("account", "password", name, "--show"), "argon2id")
		})
	}
}

// A customer's Postfix uses bsmtpd as its relayhost. If SCRAM is offered, Postfix always chooses it over PLAIN.
func TestPostfixSendsThroughTheRelay(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	for _, scram := range []bool{false, true} {
		t.Run(fmt.Sprintf("scram %v", scram), func(t *testing.T) {
			s, dest := startAuthServer(t, harness.Settings{"auth.scram": scram})
			name, secret := "jansen/postfix", strings.TrimSpace(s.CLI("relay", "server", "add", "jansen", "--name", "postfix"))
			if scram { // a chosen password has more iterations than a generated secret
				name, secret = "jansen", "a-long-chosen-password"
				if r := s.TryInput(secret+"\n", "account", "password", name, "--stdin", "--scram"); r.Code != 0 {
					t.Fatalf("account password: %+v", r)
				}
			}
			p := newPostfix(t)
			main, err := os.ReadFile(p.dir + "/etc/main.cf")
			if err != nil {
				t.Fatal(err)
			}
			host, port, _ := net.SplitHostPort(s.relayAddr())
			// Replace the parameter instead of setting it twice. Every Postfix program would warn about the
			// duplicate, and postlogd can deadlock while logging its own warning.
			config := strings.Replace(string(main), "virtual_mailbox_domains = static:all", "virtual_mailbox_domains =", 1)
			writeFile(t, p.dir+"/etc/main.cf", config+fmt.Sprintf(`relayhost = [%s]:%s
smtp_sasl_auth_enable = yes
smtp_sasl_password_maps = static:%s:%s
smtp_sasl_security_options = noanonymous
smtp_tls_security_level = encrypt
smtp_tls_loglevel = 1
`, host, port, name, secret))
			p.start()
			m := newMessage("by Postfix", "info@devries.example")
			m.from = "jan@jansen.example"
			expectQueued(t, connect(t, p.route("data")).hello().sendData(m))
			if got := string(dest.next().Body); !strings.Contains(got, " with ESMTPSA (") || !strings.Contains(got, "Subject: by Postfix") {
				t.Errorf("got %q", got)
			}
		})
	}
}

const smtplibScript = `
import smtplib, ssl, sys
c = ssl.create_default_context()
c.check_hostname, c.verify_mode = False, ssl.CERT_NONE
host, port, name, password = sys.argv[1:]
with smtplib.SMTP(host, int(port), timeout=300) as s:
    s.starttls(context=c)
    try:
        s.login(name, "wrong")
    except smtplib.SMTPAuthenticationError as e:
        print(e.smtp_code)
    print(s.login(name, password)[0])
    s.sendmail("jan@jansen.example", ["info@devries.example"], "Subject: by Python\r\n\r\nx\r\n")
`

func TestPythonLogsIn(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	python := harness.Need(t, "python3", "python3")
	s, dest := startAuthServer(t, nil)
	secret := strings.TrimSpace(s.CLI("account", "password", "jansen", "--generate"))
	host, port, _ := net.SplitHostPort(s.relayAddr())
	if r := harness.Run(t, "", python, "-c", smtplibScript, host, port, "jansen", secret); r.Code != 0 || r.Stdout != "535\n235\n" {
		t.Fatalf("python: %+v", r)
	}
	if got := string(dest.next().Body); !strings.Contains(got, "Subject: by Python") {
		t.Errorf("got %q", got)
	}
}

const freeRADIUSConfig = `prefix = /usr
logdir = DIR
run_dir = DIR
libdir = /usr/lib/freeradius
pidfile = DIR/pid
client local {
	ipaddr = 127.0.0.1
	secret = s3cret
}
modules {
	pap {
	}
	files {
		usersfile = DIR/users
	}
}
server default {
	listen {
		type = auth
		ipaddr = 127.0.0.1
		port = PORT
	}
	authorize {
		files
		pap
	}
	authenticate {
		Auth-Type PAP {
			pap
		}
	}
}
`

// Accounts without a local password are authenticated by the provider's RADIUS server. If that server does not
// respond, the client gets a temporary failure and not "wrong password".
func TestFreeRADIUSKnowsThePassword(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "freeradius", "freeradius")
	dir, port := t.TempDir(), harness.FreePort(t)
	writeFile(t, dir+"/radiusd.conf", strings.NewReplacer("DIR", dir, "PORT", port).Replace(freeRADIUSConfig))
	writeFile(t, dir+"/dictionary", "$INCLUDE /usr/share/freeradius/dictionary\n")
	writeFile(t, dir+"/users", "jansen@adsl Cleartext-Password := \"een goed wachtwoord\"\n")
	s, _ := startAuthServer(t, harness.Settings{"auth.radius.realm": "@adsl", "auth.radius.timeout": "1s",
		"auth.radius.servers": []map[string]any{{"address": "127.0.0.1:" + port, "secret": "s3cret"}}})
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen", "een goed wachtwoord"), "<~* 454 4.7.0 temporary authentication failure")
	harness.StartFreeRADIUS(t, dir)
	// FreeRADIUS in Debian 12 sends no Message-Authenticator in its responses
	probe := s.swaksAs("PLAIN", "jansen", "een goed wachtwoord")
	hasAuthenticator := !strings.Contains(probe.Stdout, "<~* 454 4.7.0 ")
	// The short timeout is only for requests that get no valid response.
	s.Reload(harness.Settings{"auth.radius.require_message_authenticator": hasAuthenticator, "auth.radius.timeout": "30s"})
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen", "fout"), "<~* 535 5.7.8 username or password is wrong")
	expectSwaksReply(t, s.swaksAs("PLAIN", "jansen", "een goed wachtwoord"), "<~  250 2.0.0 queued as ")
}

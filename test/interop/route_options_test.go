package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// dovecotLMTP is formatted with the port, the file that lists the users, and the mail owner's UID and GID. Dovecot
// has the same host name as bsmtpd, and defers mail for a full mailbox after the message data.
const dovecotLMTP = `protocols = imap pop3 lmtp
hostname = mx.provider.example
service lmtp {
  inet_listener lmtp {
    port = %[1]s
  }
}
userdb {
  driver = passwd-file
  args = %[2]s
  default_fields = uid=%[3]d gid=%[4]d
}
protocol lmtp {
  mail_plugins = quota sieve
  quota_full_tempfail = yes
}
plugin {
  quota = maildir
  quota_grace = 0
  sieve = ~/filter.sieve
}`

// B32: Dovecot accepts a message for one recipient and defers it for another. Only the second gets it again.
func TestLMTPToDovecot(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "/usr/lib/dovecot/lmtp", "dovecot-lmtpd")
	harness.Need(t, "sievec", "dovecot-sieve")
	d, port, users := harness.NewDovecot(t), harness.FreePort(t), filepath.Join(publicTempDir(t), "users")
	s := startServer(t, harness.Settings{"node.hostname": "mx.provider.example"})
	start := func(quota string) {
		writeFile(t, users, fmt.Sprintf("anna@jansen.example:::::%s::\npiet@jansen.example:::::%s::userdb_quota_rule=*:bytes=%s\n", d.Home("anna"), d.Home("piet"), quota))
		requireNoError(t, os.Chmod(users, 0o644))
		d.Start(fmt.Sprintf(dovecotLMTP, port, users, d.UID, d.GID))
		waitListening(t, "127.0.0.1:"+port)
	}
	count := func(user, folder string) int {
		names, _ := filepath.Glob(filepath.Join(d.Maildir(user), folder, "new", "*"))
		return len(names)
	}
	requireNoError(t, os.Mkdir(d.Home("anna"), 0o755))
	writeFile(t, d.Home("anna")+"/filter.sieve", `require ["fileinto", "mailbox"]; if header :is "subject" "invoice" { fileinto :create "Invoices"; }`)
	start("10")

	s.addCustomer("jansen", "127.0.0.1:"+port)
	expectContains(t, s.Try("account", "route", "jansen", "127.0.0.1:"+port).Stdout, "lmtp://127.0.0.1:"+port)
	expectContains(t, s.CLI("account", "route", "jansen", "lmtp://127.0.0.1:"+port), "no postmaster mailbox")
	expectQueued(t, s.send(newMessage("invoice", "piet@jansen.example", "nobody@jansen.example", "anna@jansen.example")))
	harness.Until(t, "only piet is left", func() bool {
		rows := s.queuedMessages("jansen")
		return len(rows) == 1 && len(rows[0].Recipients) == 1 && strings.Contains(rows[0].Recipients[0].DelayReason, "4.2.2 <piet@")
	})

	d.Stop()
	start("1M")
	s.CLI("queue", "retry", "account/jansen")
	s.WaitEmpty("jansen")
	if got := fmt.Sprint(count("anna", ".Invoices"), count("anna", ""), count("piet", "")); got != "1 0 1" {
		t.Errorf("Anna's folder, her inbox and Piet's inbox have %s messages", got)
	}
}

// postfixSubmissions is a master.cf entry for implicit TLS that demands a login and a certain client certificate. It
// is formatted with the port, the port of Dovecot's authentication service, and the certificate's fingerprint.
const postfixSubmissions = `127.0.0.1:%s inet n - n - - smtpd
  -o smtpd_tls_wrappermode=yes -o smtpd_tls_ask_ccert=yes
  -o smtpd_sasl_auth_enable=yes -o smtpd_sasl_type=dovecot -o smtpd_sasl_path=inet:127.0.0.1:%s
  -o relay_clientcerts=inline:{%s=ok}
  -o smtpd_client_restrictions=permit_tls_clientcerts,reject
  -o smtpd_relay_restrictions=permit_sasl_authenticated,reject
`

// B32: The operator follows the route test to a route with implicit TLS, a pin, a login and a client certificate.
func TestPinnedRouteWithLoginAndClientCertificateToPostfix(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "radclient", "freeradius-utils")
	d, p, authPort := harness.NewDovecot(t), newPostfix(t), harness.FreePort(t) // Postfix must stop first
	d.Start("service auth {\n inet_listener {\n port = " + authPort + "\n }\n}")
	dir := publicTempDir(t)
	cert, key := writeSelfSignedCert(t, dir, "gateway.provider.example")
	fingerprint := func(file string) string {
		r := harness.Run(t, "", harness.Need(t, "openssl", "openssl"), "x509", "-noout", "-fingerprint", "-sha256", "-in", file)
		return strings.TrimSpace(r.Stdout[strings.IndexByte(r.Stdout, '=')+1:])
	}
	master, err := os.ReadFile(p.dir + "/etc/master.cf")
	requireNoError(t, err)
	p.ports["smtps"] = harness.FreePort(t)
	writeFile(t, p.dir+"/etc/master.cf", string(master)+fmt.Sprintf(postfixSubmissions, p.ports["smtps"], authPort, fingerprint(cert)))
	p.start()

	s := startServer(t, harness.Settings{"node.sandbox.read": []string{dir}})
	server := "smtps://gateway@" + p.route("smtps")
	s.addCustomer("jansen", server+"/cert=gateway")
	expectQueued(t, s.send(newMessage("pinned", "info@jansen.example")))
	s.WaitDeferred("jansen", 1)
	expectContains(t, s.Try("account", "explain", "jansen").Stdout, `"gateway"`, "delivery.client_certificates")

	wrong := filepath.Join(t.TempDir(), "bsmtpd.yaml")
	requireNoError(t, s.Settings.With(harness.Settings{"delivery.client_certificates": []map[string]string{{"name": "gateway", "tls_cert": cert, "tls_key": p.dir + "/key.pem"}}}).Write(wrong))
	if r := s.Try("check-config", "--config", wrong); r.Code == 0 || !strings.Contains(r.Stdout+r.Stderr, "delivery.client_certificates[0]") {
		t.Errorf("check-config with another certificate's key: %+v", r)
	}
	s.Reload(harness.Settings{"delivery.client_certificates": []map[string]string{{"name": "gateway", "tls_cert": cert, "tls_key": key}}})
	suggestedRoute := func(route string) string {
		return regexp.MustCompile(`\S+/pin=\S+`).FindString(s.Try("account", "route", "jansen", route, "--dry-run").Stdout)
	}
	route := suggestedRoute(server + "/cert=gateway")
	expectContains(t, s.Try("account", "route", "jansen", route).Stdout, "no password")
	setRoute := func(route, password string) harness.Result {
		return s.TryInput(password+"\n", "account", "route", "jansen", route, "--route-password-file", "-")
	}
	expectContains(t, setRoute(route, "not-the-password").Stdout, "refused the login")
	expectContains(t, setRoute(server+"/pin="+fingerprint(p.dir+"/cert.pem"), harness.DovecotPassword).Stdout, "554 5.7.1") // no client certificate
	requireNoError(t, setRoute(route, harness.DovecotPassword).Err())
	s.CLI("queue", "retry", "account/jansen")
	s.WaitEmpty("jansen")
	harness.Until(t, "Postfix has delivered the message", func() bool { return len(p.delivered("info")) == 1 })
	expectContains(t, p.delivered("info")[0], "with ESMTPSA")

	s.sendRADIUSStart("jansen", "s1")
	route = suggestedRoute("customer.example:" + p.ports["tls"] + "/session/verify")
	expectContains(t, route, "/session/pin=")
	s.CLI("account", "route", "jansen", route)
}

package interop

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// writePostfixConfig writes a configuration directory with a main.cf that has no local domains.
func writePostfixConfig(t *testing.T, main, master string) string {
	dir := t.TempDir()
	writeFile(t, dir+"/main.cf", "compatibility_level = 3.6\nmyhostname = old.provider.example\nmydestination =\nalias_maps =\n"+main)
	writeFile(t, dir+"/master.cf", master)
	return dir
}

// loginListener is a master.cf entry for implicit TLS that demands a login. It is formatted with the port, and the
// port of Dovecot's authentication service.
const loginListener = `127.0.0.1:%s inet n - n - - smtpd -o smtpd_tls_wrappermode=yes -o smtpd_client_restrictions=permit_sasl_authenticated,reject
  -o smtpd_sasl_auth_enable=yes -o smtpd_sasl_type=dovecot -o smtpd_sasl_path=inet:127.0.0.1:%s
`

// A transport with implicit TLS, a fingerprint and a login delivers to a real Postfix when the customer's line logs in.
func TestMigratedRouteDeliversAtLogin(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	d, p, authPort, port := harness.NewDovecot(t), newPostfix(t), harness.FreePort(t), harness.FreePort(t) // Postfix must stop first
	d.Start("service auth {\n inet_listener {\n port = " + authPort + "\n }\n}")
	master, err := os.ReadFile(p.dir + "/etc/master.cf")
	requireNoError(t, err)
	p.ports["smtps"] = port
	writeFile(t, p.dir+"/etc/master.cf", string(master)+fmt.Sprintf(loginListener, port, authPort))
	_, fingerprint, _ := strings.Cut(harness.Run(t, "", harness.Need(t, "openssl", "openssl"), "x509", "-noout", "-fingerprint", "-sha256", "-in", p.dir+"/cert.pem").Stdout, "=")

	dir := writePostfixConfig(t, "relay_domains = jansen.example\nrelay_transport = secure:[127.0.0.1]\nsmtp_sasl_password_maps = inline:{{[127.0.0.1] = gateway:"+harness.DovecotPassword+"}}\n"+
		"smtp_tls_fingerprint_cert_match = "+fingerprint,
		"secure unix - - n - - smtp -o smtp_tls_wrappermode=yes -o smtp_tls_security_level=fingerprint -o smtp_sasl_auth_enable=yes -o smtp_tcp_port="+port)
	s := startServer(t, nil)
	table := strings.Replace(s.CLI("migrate", "postfix", "--from", dir, "--print-accounts"), ",jansen.example,", ",jansen,0201234567@dsl.example", 1)
	out := s.CLI("migrate", "postfix", "--from", dir, "--accounts", writeFile(t, dir+"/accounts.csv", table))
	expectQueued(t, s.send(newMessage("waiting", "info@jansen.example")))
	s.WaitDeferred("jansen", 1)

	p.start()
	s.CLI("login", "send", "0201234567@dsl.example", "--address", "127.0.0.1")
	s.WaitEmpty("jansen")
	harness.Until(t, "Postfix has delivered the message", func() bool { return len(p.delivered("info")) == 1 })
	expectContains(t, p.delivered("info")[0], "with ESMTPSA")
	expectContains(t, s.CLI("migrate", "postfix", "--from", dir, "--accounts", dir+"/accounts.csv"), "0 added, 0 changed, 0 kept")
	if strings.Contains(out+s.FullLog()+s.CLI("audit", "list", "-o", "json"), harness.DovecotPassword) {
		t.Error("the route's password is shown")
	}
}

func TestMigrationLeavesMailboxesInDovecot(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "/usr/lib/dovecot/lmtp", "dovecot-lmtpd")
	harness.Need(t, "sievec", "dovecot-sieve")
	d, port, users := harness.NewDovecot(t), harness.FreePort(t), filepath.Join(publicTempDir(t), "users")
	requireNoError(t, os.Chmod(writeFile(t, users, "anna@jansen.example:::::"+d.Home("anna")+"::\n"), 0o644))
	d.Start(fmt.Sprintf(dovecotLMTP, port, users, d.UID, d.GID))
	waitListening(t, "127.0.0.1:"+port)

	s := startServer(t, nil)
	dir := writePostfixConfig(t, `virtual_transport = lmtp:unix:private/dovecot-lmtp
virtual_mailbox_maps = inline:{jansen.example=x, anna@jansen.example=x}
virtual_alias_maps = inline:{info@jansen.example=anna@jansen.example}`, "")
	s.CLI("migrate", "postfix", "--from", dir, "--mailbox-route", "lmtp://127.0.0.1:"+port)
	expectContains(t, s.CLI("migrate", "postfix", "--from", dir, "--overwrite"), "0 added, 0 changed, 0 kept")
	expectQueued(t, s.send(newMessage("direct", "anna@jansen.example")))
	expectQueued(t, s.send(newMessage("alias", "info@jansen.example")))
	expectContains(t, s.send(newMessage("unknown", "nobody@jansen.example")), "550 ")
	harness.Until(t, "Dovecot has both messages", func() bool {
		names, _ := filepath.Glob(filepath.Join(d.Maildir("anna"), "new", "*"))
		return len(names) == 2
	})
}

// The domain's account has a route without TLS, which its mail must not take.
func TestMigratedMailWaitsUntilItsTLSProblemIsAccepted(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	dest, s := newSink(t), startServer(t, noDNS())
	s.CLI("account", "add", "bank", "--route", dest.addr)
	dir := writePostfixConfig(t, "relay_domains = bank.example\nrelay_transport = relay:[127.0.0.1]:1\nsmtp_tls_policy_maps = inline:{[127.0.0.1]:1=dane-only}", "")
	migrate := []string{"migrate", "postfix", "--from", dir, "--accounts", writeFile(t, dir+"/accounts.csv", "domain,account\nbank.example,bank\n")}
	if r := s.Try(migrate...); r.Code != 1 || !strings.Contains(r.Stdout, "main.cf:7: problem: ") || !strings.Contains(r.Stdout, "[tls:bank.example]") {
		t.Fatalf("%+v", r)
	}
	expectQueued(t, s.send(newMessage("secret", "info@bank.example")))
	s.WaitDeferred("bank", 1)
	dest.expectNone()
	expectContains(t, s.CLI(append(migrate, "--accept", "always_bcc,tls:bank.example")...), "accepted: ", "route none → 127.0.0.1:1/require")
}

// The first run stands for an earlier release, which ignored the settings that the second configuration adds.
func TestRepeatedMigrationReportsWhatIsStillWrong(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, noDNS())
	const base = "relay_domains = bank.example\nrelay_transport = relay:[127.0.0.1]:1\nvirtual_mailbox_maps = inline:{box.example=x, anna@box.example=x, bert@box.example=x}\n"
	s.CLI("migrate", "postfix", "--from", writePostfixConfig(t, base+"mynetworks = 192.0.2.7", ""))
	dir := writePostfixConfig(t, base+"mynetworks = inline:{192.0.2.7/32=OK}\nvirtual_transport = smtp:[192.0.2.1]", "relay unix - - n - - smtp -o smtp_tls_security_level=encrypt")
	expectContains(t, s.Try("migrate", "postfix", "--from", dir).Stdout, "[tls:bank.example]", "[domain:box.example]", "[mailbox:anna@box.example]", "[relay:192.0.2.7/32]")
	s.CLI("migrate", "postfix", "--from", dir, "--overwrite", "--accept", "mailbox,relay")
	expectContains(t, s.CLI("domain", "list"), "127.0.0.1:1/require", "192.0.2.1")
}

func TestMigrationWaitsForASmarthostWithTLSOnEveryNode(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	var nodes []*server
	for i := range 2 {
		s := newServer(t, noDNS().With(harness.Settings{"node.name": fmt.Sprint("mx", i), "node.cluster.listen": harness.FreeAddr(t, fmt.Sprint("127.0.0.", i+2))}))
		if i == 0 {
			s.InitCluster()
		} else {
			s.JoinVia(nodes[0].Server)
		}
		s.Start()
		nodes = append(nodes, s)
	}
	dir := writePostfixConfig(t, "mynetworks = 192.0.2.7\nrelayhost = [127.0.0.1]:587\nsmtp_tls_security_level = encrypt", "")
	for _, s := range nodes {
		var plan string
		harness.Until(t, "the cluster answers", func() bool {
			plan = nodes[0].Try("migrate", "postfix", "--from", dir).Stdout
			return plan != ""
		})
		if strings.Contains(plan, "add account") || !strings.Contains(plan, "[tls:outbound]") {
			t.Fatal(plan)
		}
		s.Reload(harness.Settings{"delivery.smarthost": "127.0.0.1:587/require"})
	}
	harness.Until(t, "the relay network is added", func() bool {
		return strings.Contains(nodes[0].Try("migrate", "postfix", "--from", dir).Stdout, "add account mynetworks")
	})
}

func TestMigrationRefusesOversizedInputWithinTheMemoryCap(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	doubling := "v0 = a.example,b\nrelay_domains = $v40\n"
	for i := 1; i <= 40; i++ {
		doubling += fmt.Sprintf("v%d = $v%d,$v%[2]d\n", i, i-1)
	}
	for _, c := range []struct {
		main, flag, want string
	}{
		{doubling, "--dry-run", "exceed 4 MiB"},
		{"relay_domains = hash:large", "--dry-run", "larger than 256 MiB"},
		{"", "--queue=-", "longer than"},
		{"", "--accounts=-", "-:1: "},
	} {
		dir := writePostfixConfig(t, c.main, "")
		requireNoError(t, os.Truncate(writeFile(t, dir+"/large", ""), 2<<30))
		r := harness.RunCapped(t, harness.Repeat("x", 2<<30), harness.Program(t), "--data", dir, "migrate", "postfix", "--dry-run", "--from", dir, c.flag)
		if r.Code != 1 || !strings.Contains(r.Output(), c.want) {
			t.Errorf("want %s: %+v", c.want, r)
		}
	}
}

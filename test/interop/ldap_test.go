package interop

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const (
	ldapPassword = "correct horse battery"
	ldapUsers    = 1200 // more than two pages, and more than the server returns without paging
)

const slapdConfig = `include /etc/ldap/schema/core.schema
attributetype ( 1.2.840.113556.1.2.210 NAME 'proxyAddresses' EQUALITY caseIgnoreMatch SYNTAX 1.3.6.1.4.1.1466.115.121.1.15 )
modulepath /usr/lib/ldap
moduleload back_mdb
TLSCertificateFile %[2]s
TLSCertificateKeyFile %[3]s
database mdb
suffix "dc=corp"
directory %[1]s
dbnosync
limits dn.exact="cn=sync,dc=corp" size.soft=500 size.hard=500 size.prtotal=unlimited
access to * by users read by anonymous auth
`

// startSlapd starts OpenLDAP with the users user0 and up. It returns its ldap and ldaps URLs and its certificate file.
// The user cn=limited gets at most 500 entries, even with paging.
func startSlapd(t *testing.T) (p *harness.Process, plain, secure, cert string) {
	slapd, dir := harness.Need(t, "slapd", "slapd"), t.TempDir()
	cert, key, err := harness.WriteSelfSignedCert(dir, "localhost")
	if err != nil {
		t.Fatal(err)
	}
	config := writeFile(t, filepath.Join(dir, "slapd.conf"), fmt.Sprintf(slapdConfig, dir, cert, key))
	var ldif strings.Builder
	add := func(cn, attributes string) {
		fmt.Fprintf(&ldif, "dn: cn=%s,dc=corp\nobjectClass: person\nobjectClass: extensibleObject\ncn: %[1]s\nsn: x\n%s\n\n", cn, attributes)
	}
	ldif.WriteString("dn: dc=corp\nobjectClass: organization\nobjectClass: dcObject\no: corp\ndc: corp\n\n")
	add("sync", "userPassword: "+ldapPassword)
	add("limited", "userPassword: "+ldapPassword)
	add("sales", "proxyAddresses: SMTP:Sales@Jansen.example\nproxyAddresses: smtp:shop@jansen.example\nproxyAddresses: sip:phone@jansen.example")
	for i := range ldapUsers {
		add(fmt.Sprint("user", i), fmt.Sprintf("mail: user%d@jansen.example", i))
	}
	harness.MustRun(t, slapd, "-T", "add", "-q", "-f", config, "-l", writeFile(t, filepath.Join(dir, "users.ldif"), ldif.String()))
	addrs := []string{harness.FreeAddr(t, "127.0.0.1"), harness.FreeAddr(t, "127.0.0.1")}
	if p, err = harness.Start([]string{slapd, "-d", "0", "-f", config, "-h", "ldap://" + addrs[0] + " ldaps://" + addrs[1]}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	harness.Retry(t, "slapd listens", func() error { return harness.CheckListening(addrs[1]) })
	_, port, _ := net.SplitHostPort(addrs[1])
	return p, "ldap://" + addrs[0], "ldaps://localhost:" + port, cert
}

// checkRecipients returns an error unless the reply to RCPT starts with want for each local part at jansen.example.
func (s *server) checkRecipients(want string, locals ...string) error {
	c, _ := harness.DialSMTP(s.SMTP(), harness.Timeout)
	defer c.Send("QUIT\r\n")
	for _, line := range []string{"HELO client.example", "MAIL FROM:<>"} {
		c.Send(line + "\r\n")
		c.ReadReply()
	}
	for _, local := range locals {
		c.Send("RCPT TO:<" + local + "@jansen.example>\r\n")
		if reply := c.ReadReply(); !strings.HasPrefix(reply, want) {
			return fmt.Errorf("%s at %s: %s, want %s", local, s.Name(), reply, want)
		}
	}
	return nil
}

// checkRejectedAfterSync returns an error unless each local part is deferred, and then rejected on a retry that follows
// a sync. If the first attempt starts a sync itself, it may be rejected at once.
func (s *server) checkRejectedAfterSync(locals ...string) error {
	for _, local := range locals {
		s.CLI("recipients", "ldap", "sync", "jansen.example")
		start := time.Now().Truncate(time.Millisecond)
		if err := s.checkRecipients("450 4.1.1", local); err != nil {
			if source, _ := s.API.LDAP(context.Background(), "jansen.example"); source.Attempted.Before(start) {
				return err
			}
			continue
		}
		s.CLI("recipients", "ldap", "sync", "jansen.example")
		if err := s.checkRecipients("550 5.1.1", local); err != nil {
			return err
		}
	}
	return nil
}

func TestRecipientsAreSyncedFromOpenLDAP(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	slapd, plain, secure, cert := startSlapd(t)
	s := startServer(t, nil)
	s.AddAccount(wire.Account{Login: "jansen"})
	s.AddAccount(wire.Account{Login: "other"})
	var seen strings.Builder
	run := func(code int, want, command string, more ...string) string {
		t.Helper()
		r := s.TryInput(ldapPassword+"\n", append(strings.Fields(command), more...)...)
		if seen.WriteString(r.Output()); r.Code != code || !strings.Contains(r.Output(), want) {
			t.Fatalf("%s %q: exit code %d, want %d and %q: %s", command, more, r.Code, code, want, r.Output())
		}
		return r.Output()
	}
	rcpt := func(want string, locals ...string) {
		t.Helper()
		requireNoError(t, s.checkRecipients(want, locals...))
	}
	const set = "recipients ldap set jansen.example"
	run(0, "1 listed", "recipients add fax@jansen.example")
	run(0, "", "domain set jansen.example --recipients listed")

	untrusted := run(1, "not trusted", set+" --stdin --bind-dn cn=sync,dc=corp --base-dn dc=corp --url", plain)
	rcpt("450 4.1.1", "user1")
	run(1, "not the pinned certificate", set+" --stdin --fingerprint", strings.Repeat("0", 64))
	run(0, "synced 1202 addresses", set+" --stdin --fingerprint", regexp.MustCompile(`[0-9a-f]{64}`).FindString(untrusted))
	run(1, "enter the bind password", set, "--url", secure, "--ldap-ca", cert)
	run(0, "synced 1202 addresses", set+" --stdin", "--url", secure, "--ldap-ca", cert)
	rcpt("250", "User1199", "sales", "shop+tag", "fax")
	requireNoError(t, s.checkRejectedAfterSync("phone", "nobody"))
	run(1, "use * instead", set+" --filter mail=%s")

	run(1, "comes from the LDAP directory", "recipients remove user1@jansen.example")
	run(1, "truncated", set+" --stdin --bind-dn cn=limited,dc=corp")
	run(1, "rejected the bind", set+" --stdin --bind-dn cn=nobody,dc=corp")
	run(1, "found no address", set+" --stdin --bind-dn cn=sync,dc=corp --filter cn=sync")
	run(1, "1200 of the 1202", set+" --filter cn=sales")
	harness.Until(t, "the status warns", func() bool {
		return strings.Contains(s.Try("status").Output(), "the LDAP sync failed for jansen.example")
	})
	rcpt("250", "user1199")

	s.Restart()
	run(0, "", "domain set jansen.example --account other --yes")
	run(3, "is not synced", "recipients ldap show jansen.example")
	run(0, "", "domain set jansen.example --account jansen --yes")
	run(0, "synced 2 addresses", "recipients ldap sync jansen.example --accept-shrink")
	slapd.Kill()
	run(1, "connection refused", "recipients ldap sync jansen.example")
	if got := run(0, "", "recipients export jansen.example"); got != "fax@jansen.example\nsales@jansen.example\nshop@jansen.example\n" {
		t.Errorf("the list is %q", got)
	}
	run(0, "now has 2 addresses", "recipients remove jansen.example --all")
	run(0, `"unreachable"`, "recipients ldap show jansen.example -o json")
	run(0, "ldap sync", "audit list -o json")
	run(0, "jansen.example", "domain export")
	run(0, "keeps its 2 addresses", "recipients ldap remove jansen.example")
	if strings.Contains(seen.String()+s.FullLog(), ldapPassword) {
		t.Error("the bind password is in the output or the log")
	}
}

func TestLDAPSyncSurvivesTheLossOfTheLeader(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	slapd, _, secure, cert := startSlapd(t)
	var nodes []*server
	for i := range 3 {
		s := newServer(t, harness.Settings{"node.name": fmt.Sprint("mx", i), "node.cluster.listen": harness.FreeAddr(t, fmt.Sprint("127.0.0.", i+2))})
		if i == 0 {
			s.InitCluster()
		} else {
			s.JoinVia(nodes[0].Server)
		}
		s.Start()
		nodes = append(nodes, s)
	}
	var leader string
	harness.Until(t, "all nodes vote", func() bool {
		c, err := nodes[0].Cluster()
		leader = c.Leader
		return err == nil && leader != "" && len(c.Members) == len(nodes) && !slices.ContainsFunc(c.Members, func(m wire.ClusterMember) bool { return m.Role != wire.RoleLeader && m.Role != wire.RoleVoter })
	})
	i := slices.IndexFunc(nodes, func(s *server) bool { return s.Settings["node.name"] == leader })
	first, followers := nodes[i], slices.Delete(slices.Clone(nodes), i, i+1)
	first.AddAccount(wire.Account{Login: "jansen"})
	first.CLI("domain", "set", "jansen.example", "--recipients", "listed")
	set := strings.Fields("recipients ldap set jansen.example --stdin --bind-dn cn=sync,dc=corp --base-dn dc=corp --url " + secure + " --ldap-ca " + cert)
	if r := followers[0].TryInput(ldapPassword+"\n", append(set, "--filter", "cn=sales")...); r.Code != 0 {
		t.Fatal(r.Output())
	}

	var wg sync.WaitGroup
	for _, s := range nodes { // each sync supersedes the others
		wg.Go(func() { s.Try("recipients", "ldap", "sync", "jansen.example") })
	}
	wg.Wait()
	for _, s := range nodes {
		requireNoError(t, s.checkRecipients("250", "sales"))
		requireNoError(t, s.checkRejectedAfterSync("user1"))
	}

	slapd.Signal(syscall.SIGSTOP)
	wg.Go(func() { first.Try("recipients", "ldap", "set", "jansen.example", "--filter", "") })
	harness.Until(t, "the sync has begun", func() bool {
		source, err := followers[0].API.LDAP(t.Context(), "jansen.example")
		return err == nil && source.Filter == "" && !source.Attempted.IsZero()
	})
	first.Kill()
	wg.Wait()
	slapd.Signal(syscall.SIGCONT)
	harness.Retry(t, "a new leader is elected", func() error { return followers[0].checkRecipients("450 4.1.1", "user1") })
	followers[0].CLI("recipients", "ldap", "sync", "jansen.example")
	for _, s := range followers {
		requireNoError(t, s.checkRecipients("250", "sales", "user1"))
		requireNoError(t, s.checkRejectedAfterSync("nobody"))
	}
}

package backup

import (
	"io/fs"
	"maps"
	"net"
	"net/smtp"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// outside is everything that a server's configuration and accounts refer to outside its data directory.
type outside struct {
	addr     map[string]string // of each peer
	contacts map[string]*atomic.Int64
	dir      string // has the repository and the drop directories
}

var (
	tcpPeers = []string{"route", "smarthost", "webhook", "LDAP", "ACME", "object store", "move destination"}
	udpPeers = []string{"RADIUS", "NAS"}
)

func newOutside(t *testing.T) *outside {
	o := &outside{addr: map[string]string{}, contacts: map[string]*atomic.Int64{}, dir: t.TempDir()}
	for _, name := range append(tcpPeers, udpPeers...) {
		o.addr[name], o.contacts[name] = harness.FreeAddr(t, "127.0.0.1"), new(atomic.Int64)
	}
	must(t, os.Mkdir(o.path("repo"), 0o700))
	must(t, os.WriteFile(o.path("token"), []byte("a-token-of-the-destination\n"), 0o600))
	return o
}

func (o *outside) path(name string) string { return filepath.Join(o.dir, name) }

// listen makes the peers count connections and datagrams.
func (o *outside) listen(t *testing.T) {
	for _, name := range tcpPeers {
		l, err := net.Listen("tcp", o.addr[name])
		must(t, err)
		t.Cleanup(func() { l.Close() })
		go func() {
			for c, err := l.Accept(); err == nil; c, err = l.Accept() {
				o.contacts[name].Add(1)
				c.Close()
			}
		}()
	}
	for _, name := range udpPeers {
		c, err := net.ListenPacket("udp", o.addr[name])
		must(t, err)
		t.Cleanup(func() { c.Close() })
		go func() {
			for _, _, err := c.ReadFrom(make([]byte, 1)); err == nil; _, _, err = c.ReadFrom(make([]byte, 1)) {
				o.contacts[name].Add(1)
			}
		}()
	}
}

// files returns the modification time of each file and directory.
func (o *outside) files(t *testing.T) map[string]int64 {
	files := map[string]int64{}
	must(t, filepath.Walk(o.dir, func(name string, info fs.FileInfo, err error) error {
		if err == nil {
			files[name] = info.ModTime().UnixNano()
		}
		return err
	}))
	return files
}

func (o *outside) settings(t *testing.T) harness.Settings {
	const secret = "0123456789abcdef0123456789abcdef"
	resolver := []string{harness.FreeAddr(t, "127.0.0.1")}
	return harness.Settings{
		"delivery.resolver": resolver, "filter.lookups.resolver": resolver,
		"backup.repo": o.path("repo"), "backup.keep.last": 1, "relay.pickup.dir": o.path("pickup"), "login.files.dir": o.path("logins"),
		"delivery.smarthost": o.addr["smarthost"], "events.networks": []string{"127.0.0.1/32"},
		"acme.directory": "https://" + o.addr["ACME"] + "/dir", "acme.listen": []string{harness.FreeAddr(t, "127.0.0.1")},
		"auth.radius.servers": []map[string]string{{"address": o.addr["RADIUS"], "secret": secret}}, "auth.radius.timeout": "1s",
		"port25.radius.filter": "closed", "port25.radius.servers": []map[string]string{{"name": "nas1", "address": o.addr["NAS"], "secret": secret}},
		"objects.bucket": "mail", "objects.endpoint": "http://" + o.addr["object store"], "objects.access_key": "key", "objects.secret_key": secret,
		"mailbox.pop3.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "node.cluster.listen": harness.FreeAddr(t, "127.0.0.1"),
	}
}

// provocations returns commands that make a server contact its peers.
func (o *outside) provocations() [][]string {
	return [][]string{
		{"delivery", "resume", "all"},
		{"queue", "retry", "ALL"},
		{"webhook", "test", "jansen", "1"},
		{"recipients", "ldap", "sync", "jansen.example"},
		{"port25", "disconnect", "jansen", "--reason", "test"},
		{"objects", "enable"},
		{"account", "move", "jansen", "--to", "http://" + o.addr["move destination"], "--to-token-file", o.path("token"), "--dry-run"},
		{"domain", "check", "jansen.example"},
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

const annaPassword = "a password of a user"

// backUpProduction makes a backup with queued inbound and outbound mail, a mailbox, a webhook, an LDAP source and a
// session. It leaves a file in each drop directory.
func backUpProduction(t *testing.T, o *outside, settings harness.Settings) {
	s := newServer(t, settings.With(harness.Settings{"acme.directory": ""})) // smtp.SendMail would reject its certificate
	s.ExpectFaults = true
	s.InitCluster()
	s.Start()
	s.AddAccount(wire.Account{Login: "jansen", Route: o.addr["route"], Quota: 1 << 30})
	s.CLI("delivery", "suspend", "all")
	_, err := s.API.AddUserMailbox(t.Context(), "jansen", wire.AddUserMailbox{Address: "anna@jansen.example", Password: &wire.SetPassword{Password: annaPassword}})
	must(t, err)
	s.CLI("webhook", "add", "jansen", "https://"+o.addr["webhook"]+"/events")
	s.CLI("forward", "add", "away@jansen.example", "--to", "someone@remote.example")
	must(t, smtp.SendMail(s.SMTP(), nil, "a@sender.example", []string{"anna@jansen.example", "info@jansen.example", "away@jansen.example"}, []byte("Subject: kept\r\n\r\n")))
	s.Try("recipients", "ldap", "set", "jansen.example", "--url", "ldap://"+o.addr["LDAP"], "--no-tls", "--base-dn", "dc=jansen") // the first sync fails
	_, err = s.API.SendLogin(t.Context(), wire.LoginEvent{Login: "jansen", Address: "127.0.0.1", NAS: "nas1", Session: "s1"})
	must(t, err)
	create(t, s)
	s.Stop()
	must(t, os.WriteFile(o.path("logins/jansen"), nil, 0o600))
	sendmail := filepath.Join(t.TempDir(), "sendmail")
	must(t, os.Symlink(harness.Program(t), sendmail))
	must(t, harness.Run(t, "Subject: local\n\n", "env", "BSMTPD_RELAY_PICKUP_DIR="+o.path("pickup"), sendmail, "info@jansen.example").Err())
}

// Guarantee C24.
func TestATestCopyIsSilent(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o := newOutside(t)
	settings := o.settings(t)
	backUpProduction(t, o, settings)
	o.listen(t)
	files := o.files(t)

	s := newServer(t, settings.With(harness.Settings{"backup.interval": "1s"}))
	expectFailure(t, s.Try("backup", "restore", "--config", s.Config, "--test", "--objects"), "writes nothing outside")
	expectOutput(t, s.Try("backup", "restore", "--config", s.Config, "--test"), wire.TestCopyNotice)
	s.Start()
	queued := s.Queued()
	s.Restart()
	for _, args := range o.provocations() {
		if r := s.Try(args...); r.Err() != nil {
			expectFailure(t, r, "test copy")
		}
	}
	harness.DialPOP3(s.Addr("mailbox.pop3.listen"), "jansen", "for RADIUS", harness.Timeout).Close()
	checkReadOnlyUse(t, s, o)
	if n := s.Queued(); n != queued || n != 3 {
		t.Errorf("the copy had %d messages and now has %d, want 3", queued, n)
	}
	s.Stop()
	for name, n := range o.contacts {
		if n.Load() > 0 {
			t.Errorf("the copy has contacted: %s", name)
		}
	}
	if now := o.files(t); !maps.Equal(files, now) {
		t.Errorf("the copy has changed files from\n%v to\n%v", files, now)
	}

	// A live server that gets the same treatment contacts every peer.
	live := newServer(t, settings)
	live.ExpectFaults = true
	live.CLI("backup", "restore", "--config", live.Config)
	live.Start()
	for _, args := range o.provocations() {
		p, err := harness.Start(append([]string{harness.Program(t), "--data", live.Data}, args...))
		must(t, err)
		t.Cleanup(p.Kill)
	}
	harness.DialPOP3(live.Addr("mailbox.pop3.listen"), "jansen", "for RADIUS", harness.Timeout).Close()
	for name, n := range o.contacts {
		harness.Until(t, "the live server contacts: "+name, func() bool { return n.Load() > 0 })
	}
}

// checkReadOnlyUse checks what an operator can and cannot do with a running test copy.
func checkReadOnlyUse(t *testing.T, s *harness.Server, o *outside) {
	expectOutput(t, s.Try("status"), wire.TestCopyNotice)
	expectOutput(t, s.Try("status", "--all"), "test copy")
	sender, err := smtp.Dial(s.SMTP())
	must(t, err)
	defer sender.Close()
	if err := sender.Mail("a@sender.example"); err == nil || !strings.HasPrefix(err.Error(), "421") {
		t.Errorf("inbound mail got %v, want 421", err)
	}
	c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), "anna@jansen.example", annaPassword, harness.Timeout)
	if !strings.Contains(string(c.Retrieve(1)), "Subject: kept") {
		t.Errorf("cannot read the mailbox: %v", c.Err)
	}
	c.Close()
	s.CLI("mailbox", "export", "anna@jansen.example", "--mbox", filepath.Join(t.TempDir(), "anna"))
	s.CLI("backup", "verify")
	s.CLI("backup", "restore", "--account", "jansen")
	id := waitForBackups(t, s, "the copy lists the repository", func([]wire.Backup) bool { return true })[0].ID
	for _, args := range [][]string{
		{"backup", "create"}, {"backup", "create", "--repo", o.path("repo") + "/"}, {"backup", "prune", id, "--yes"},
		{"backup", "prune", id, "--yes", "--config", s.Config}, {"backup", "prune", id, "--yes", "--repo", o.path("repo") + "/"}, {"cluster", "token"},
	} {
		expectFailure(t, s.Try(args...), "test copy")
	}
	own := t.TempDir()
	create(t, s, "--repo", own)
	create(t, s, "--repo", own)
	if !strings.Contains(s.FullLog(), "this server is a test copy") {
		t.Error("the log does not say that the server is a test copy")
	}
}

func expectOutput(t *testing.T, r harness.Result, want string) {
	t.Helper()
	if r.Err() != nil || !strings.Contains(r.Output(), want) {
		t.Fatalf("got %q (%v), want %q", r.Output(), r.Err(), want)
	}
}

func TestATestCopyStaysOne(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	file, origin := filepath.Join(t.TempDir(), "backup"), newServer(t, nil)
	origin.Start()
	addCustomer(origin)
	origin.CLI("cluster", "backup", file)
	expectOutput(t, origin.Try("status"), "if you still have it")

	s := newServer(t, nil)
	expectTestCopy := func() {
		t.Helper()
		s.Start()
		expectOutput(t, s.Try("status", "-o", "json"), `"test_copy":true`)
		s.Stop()
	}
	s.CLI("cluster", "restore", file, "--config", s.Config, "--test")
	expectTestCopy()
	s.Start()
	origin.AddAccount(wire.Account{Login: "devries"})
	expectFailure(t, origin.Try("account", "move", "devries", "--yes", "--to", "http://"+s.Addr("api.address"), "--to-token-file", filepath.Join(s.Data, "api-token")), "test copy")
	s.Stop()
	must(t, os.Remove(filepath.Join(s.Data, "test-copy")))
	s.CLI("cluster", "rescue", "--config", s.Config, "--the-others-are-gone")
	expectTestCopy()
	expectFailure(t, s.Try("cluster", "resync", "--config", s.Config), "no leader to copy from")
	s.Set(harness.Settings{"node.name": "renamed", "node.cluster.listen": harness.FreeAddr(t, "127.0.0.1")})
	s.CLI("cluster", "init", "--config", s.Config)
	expectTestCopy()
	for range 2 { // the second time without an identity
		to := filepath.Join(t.TempDir(), "salvaged")
		s.CLI("spool", "salvage", "--config", s.Config, to)
		s.Set(harness.Settings{"node.data_dir": to})
		expectTestCopy()
		if id, err := os.ReadFile(filepath.Join(to, "identity.json")); !strings.Contains(string(id), `"format": 9`) {
			t.Errorf("an older build would open %s (%v)", id, err)
		}
		must(t, os.Remove(filepath.Join(to, "identity.json")))
	}
}

package interop

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// expectContains checks that message contains all the parts.
func expectContains(t *testing.T, message string, parts ...string) {
	t.Helper()
	for _, p := range parts {
		if !strings.Contains(message, p) {
			t.Errorf("the message lacks %q:\n%s", p, message)
		}
	}
}

// A node never writes to a data directory that is not its own (guarantee C14).
func TestAForeignDataDirectoryIsRefused(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, nil)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Mkdir(s.Data, 0o700))
	expectContains(t, s.expectStartFailure(), "data directory "+s.Data+" exists but is empty", "check that its disk is mounted", "--init")
	writeFile(t, filepath.Join(s.Data, "letter.doc"), "dear all")
	expectContains(t, s.expectStartFailure(), "has no identity.json but contains other files (letter.doc)", "--data")
	expectContains(t, s.expectStartFailure("--init"), "has no identity.json but contains other files (letter.doc)")
	must(os.Remove(filepath.Join(s.Data, "letter.doc")))
	if !s.TryStart("--init") {
		t.Fatalf("--init does not make an empty directory ours:\n%s", s.Log())
	}
	s.Restart()
	s.addCustomer("jansen", "127.0.0.1:1")
	expectQueued(t, s.send(newMessage("kept", "info@jansen.example")))
	s.WaitDeferred("jansen", 1)
	s.Stop()

	if !s.TryStart("--set", "node.name=node7") {
		t.Fatalf("a node without peers does not start under a new name:\n%s", s.Log())
	}
	s.Stop()
	moved := filepath.Join(filepath.Dir(s.Data), "log-elsewhere")
	must(os.Rename(filepath.Join(s.Data, "log"), moved))
	expectContains(t, s.expectStartFailure(), "lacks the subdirectory log", "restore it from a backup")
	must(os.Rename(moved, filepath.Join(s.Data, "log")))
	identity, err := os.ReadFile(filepath.Join(s.Data, "identity.json"))
	must(err)
	must(os.WriteFile(filepath.Join(s.Data, "identity.json"), identity[:len(identity)/2], 0o600))
	expectContains(t, s.expectStartFailure(), "identity.json is damaged", "backup")
	must(os.WriteFile(filepath.Join(s.Data, "identity.json"), identity, 0o600))

	s.Start()
	if got := s.body(s.queuedMessages("jansen")[0].QueueID); !strings.Contains(got, "Subject: kept\r\n") {
		t.Errorf("after all that the mail is %q", got)
	}
	s.checkHealthy()
}

func TestTwoServersDoNotShareADataDirectory(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, nil)
	second := newServer(t, s.Settings)
	expectContains(t, second.expectStartFailure(), s.Data, "is in use by another bsmtpd")
	s.checkHealthy()
}

func TestAPortInUseIsNamed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	u, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer u.Close()
	tcp, udp := l.Addr().String(), u.LocalAddr().String()
	s := newServer(t, nil)
	expectContains(t, s.expectStartFailure("--set", "smtpd.listen="+tcp), tcp, "in use", "smtpd.listen")
	expectContains(t, s.expectStartFailure("--set", "api.address="+tcp), tcp, "in use", "api.address")
	expectContains(t, s.expectStartFailure("--set", "login.radius.listen="+udp), udp, "in use", "login.radius.listen")
	// All errors are reported together, and a failed start leaves nothing behind.
	expectContains(t, s.expectStartFailure("--set", "smtpd.listen="+tcp, "--set", "login.radius.listen="+udp), "smtpd.listen", "login.radius.listen")
	expectContains(t, s.expectStartFailure("--set", "smtpd.listen=192.0.2.1:25"), "192.0.2.1:25", "smtpd.listen")
	s.Start()
	s.checkHealthy()
}

func TestMistakesInTheConfigurationAreNamed(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := newServer(t, nil)
	for _, c := range []struct {
		file string
		want []string
	}{
		{"smtpd:\n  lisen: 127.0.0.1:0\n", []string{s.Config + ":2", "smtpd.lisen: unknown key", `did you mean "listen"`}},
		{"delivery:\n  sessions: many\n", []string{s.Config + ":2", "delivery.sessions", "integer"}},
		{"spool:\n  retry_interval: 20\n", []string{s.Config + ":2", "spool.retry_interval", "not a duration", "20m"}},
		{"smtpd:\n  max_message: 50 pigs\n", []string{s.Config + ":2", "smtpd.max_message", "not a size"}},
		{"smtpd:\n  max_recipients: 5\n", []string{"smtpd.max_recipients", "100 to "}},
		{"login:\n  radius:\n    clients:\n    - network: 192.0.2.0/99\n      secret: x\n", []string{"login.radius.clients", "192.0.2.0/99"}},
		{"smtpd:\n  tls_cert: /does/not/exist\n  tls_key: /does/not/exist\n", []string{"smtpd", "/does/not/exist"}},
		{"smtpd: [\n", []string{s.Config}},
		{"one: 1\ntwo: 2\nnode:\n  log: {level: loud}\n", []string{s.Config + ":1", "one: unknown key", s.Config + ":2", "two: unknown key", "node.log.level", "debug, info, warn"}},
	} {
		writeFile(t, s.Config, c.file)
		expectContains(t, s.expectStartFailure("--data", s.Data), c.want...)
		if strings.Contains(c.file, "/does/not/exist") {
			continue // the missing certificate is tested only at startup
		}
		r := s.Try("check-config", "--config", s.Config)
		if r.Code != 1 {
			t.Errorf("check-config of %q: exit code %d", c.file, r.Code)
		}
		expectContains(t, r.Output(), c.want...)
	}
	if _, err := os.Stat(s.Data); err == nil {
		t.Errorf("%s was made for a configuration that is wrong", s.Data)
	}
	r := s.Try("serve", "--config", filepath.Join(s.Data, "nowhere.yaml"))
	if r.Code != 1 || !strings.Contains(r.Stderr, "nowhere.yaml") {
		t.Errorf("a file that is not there: %+v", r)
	}
	if r := s.Try("serve", "--set", "smtpd.listen"); r.Code != 2 {
		t.Errorf("--set without a value: %+v", r)
	}
}

// An invalid change to the configuration file does not affect a running server.
func TestAMistakeWhileRunningIsLogged(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startServer(t, nil)
	s.Expected = []string{"configuration is invalid"}
	valid, err := os.ReadFile(s.Config)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, s.Config, strings.Replace(string(valid), `"listen"`, `"lisen"`, 1))
	harness.Until(t, "the mistake is in the log", func() bool { return strings.Contains(s.Log().String(), "unknown key") })
	s.checkHealthy()
	writeFile(t, s.Config, strings.Replace(string(valid), `"smtpd": {`, `"smtpd": {"max_message": "1MB",`, 1))
	harness.Until(t, "the new limit counts", func() bool {
		return strings.Contains(connect(t, s.SMTP()).command("EHLO sender.example")+"\n", "SIZE 1000000\n")
	})
}

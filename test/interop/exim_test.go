package interop

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/external"
	"bsmtpd/test/harness"
)

// exim is an Exim instance that acts as a customer's mail server. It runs from an unpacked package that is not
// installed. It delivers all mail to one maildir, with the recipient in the Envelope-to header.
type exim struct {
	t     *testing.T
	dir   string
	ports map[string]string // "bdat", "data"

	seen     map[string]bool     // maildir files already read
	messages map[string][]string // by local part
}

const eximConfig = `exim_path = BINARY
primary_hostname = exim.example
spool_directory = DIR/spool
log_file_path = DIR/log/%slog
pid_file_path = DIR/pid
exim_user = Debian-exim
exim_group = Debian-exim
trusted_users = root
deliver_drop_privilege = true
keep_environment =
add_environment = PATH=/usr/bin
local_interfaces = 127.0.0.1
daemon_smtp_ports = BDAT : DATA
chunking_advertise_hosts = ${if eq{$received_port}{BDAT}{*}{}}
smtputf8_advertise_hosts = *
tls_advertise_hosts =
# Without this setting, Exim generates an RSA key before it serves the first connection.
tls_certificate = /dev/null
host_lookup =
rfc1413_hosts =
dns_dnssec_ok = 0
smtp_accept_max = 100
smtp_accept_queue_per_connection = 0
smtp_accept_max_nonmail = 1000
remote_max_parallel = 10
message_size_limit = 100M
header_maxsize = 2M
accept_8bitmime = true
return_path_remove = false
envelope_to_remove = false
delivery_date_remove = false
strip_trailing_dot = false
check_spool_space = 0
check_log_space = 0
check_spool_inodes = 0
check_log_inodes = 0
acl_smtp_rcpt = everything
acl_smtp_data = everything

begin acl
everything:
  accept

begin routers
all:
  driver = accept
  transport = file

begin transports
file:
  driver = appendfile
  directory = DIR/box
  maildir_format
  envelope_to_add
  return_path_add
  delivery_date_add
  message_prefix =
  message_suffix =
  check_string =
  escape_string =
`

// newExim starts an Exim instance. The replacements are old, new string pairs to apply to eximConfig.
func newExim(t *testing.T, replacements ...string) *exim {
	t.Helper()
	binary := external.Path(t, "exim")
	if err := exec.Command(binary, "-C", "/dev/null", "-bV").Run(); err != nil {
		t.Skipf("the Exim at %s does not run (%v): run test/scripts/peers.sh", binary, err)
	}
	harness.NeedRoot(t, "Exim")
	e := &exim{t: t, dir: publicTempDir(t), ports: map[string]string{"bdat": harness.FreePort(t), "data": harness.FreePort(t)},
		seen: map[string]bool{}, messages: map[string][]string{}}
	config := strings.NewReplacer("DIR", e.dir, "BINARY", binary).Replace(strings.NewReplacer(replacements...).Replace(eximConfig))
	for kind, port := range e.ports {
		config = strings.ReplaceAll(config, strings.ToUpper(kind), port)
	}
	for _, d := range []string{"spool", "log", "box"} {
		if err := os.Mkdir(filepath.Join(e.dir, d), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.Command("chown", "Debian-exim:Debian-exim", e.dir+"/spool", e.dir+"/log", e.dir+"/box").CombinedOutput(); err != nil {
		t.Fatalf("%s", out)
	}
	e.run(binary, writeFile(t, e.dir+"/exim.conf", config))
	return e
}

// run starts the daemon, which is stopped when the test ends.
func (e *exim) run(binary, config string) {
	e.t.Helper()
	daemon, err := harness.Start([]string{binary, "-C", config, "-bdf"})
	if err != nil {
		e.t.Fatal(err)
	}
	e.t.Cleanup(func() {
		daemon.Stop(harness.Timeout)
		if e.t.Failed() || harness.Verbose() {
			log, _ := os.ReadFile(e.dir + "/log/mainlog")
			panics, _ := os.ReadFile(e.dir + "/log/paniclog")
			e.t.Logf("Exim said:\n%s%s%s", &daemon.Log, harness.Tail(string(log), 40), panics)
		}
	})
	for _, port := range e.ports {
		waitGreeting(e.t, "127.0.0.1:"+port)
	}
}

func (e *exim) route(kind string) string { return "127.0.0.1:" + e.ports[kind] }

// delivered returns the messages delivered to the given local part.
func (e *exim) delivered(local string) []string {
	e.t.Helper()
	names, err := filepath.Glob(filepath.Join(e.dir, "box", "new", "*"))
	if err != nil {
		e.t.Fatal(err)
	}
	for _, name := range names {
		if e.seen[name] {
			continue
		}
		e.seen[name] = true
		b, err := os.ReadFile(name)
		if err != nil {
			e.t.Fatal(err)
		}
		_, to, _ := strings.Cut(string(b), "\nEnvelope-to: ")
		to, _, _ = strings.Cut(to, "@")
		e.messages[to] = append(e.messages[to], strings.ReplaceAll(string(b), "\n", "\r\n"))
	}
	return e.messages[local]
}

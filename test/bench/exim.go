package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

const (
	eximProgram = ".cache/exim/usr/sbin/exim4" // unpacked by test/scripts/peers.sh
	eximUser    = "Debian-exim"
)

// exim is a private Exim instance that queues all mail. Like postfix, it is tuned for speed, but uses fsync and
// writes a log.
type exim struct {
	noDelivery
	b     *bench
	dir   string // contains the configuration, spool and log
	smtp  string
	proc  *process
	procs *processGroup
}

var _ server = (*exim)(nil)

func newExim(b *bench) *exim { return &exim{b: b, procs: &processGroup{}} }

func (e *exim) name() string         { return "exim" }
func (e *exim) addr() string         { return e.smtp }
func (e *exim) group() *processGroup { return e.procs }

func (e *exim) path(name string) string { return filepath.Join(e.dir, name) }

func (e *exim) start(ctx context.Context, s serverConfig) error {
	if err := e.configure(s); err != nil {
		return err
	}
	e.procs = newProcessGroup("exim")
	cmd := e.procs.command(eximProgram, "-C", e.path("exim.conf"), "-bdf")
	var err error
	if e.proc, err = startProcess(cmd); err != nil {
		return err
	}
	e.procs.rootPID = cmd.Process.Pid
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return waitAccepting(ctx, e.smtp, "")
}

func (e *exim) configure(s serverConfig) error {
	program, err := filepath.Abs(eximProgram)
	if err != nil {
		return err
	}
	if e.dir, err = e.b.newDir("exim"); err != nil {
		return err
	}
	if e.smtp, err = freeAddr(); err != nil {
		return err
	}
	for _, d := range []string{e.path("spool"), e.path("log")} {
		if err := errors.Join(os.Mkdir(d, 0o755), chownToUser(d, eximUser)); err != nil {
			return err
		}
	}
	domains := customerDomain
	if s.accounts > 0 {
		domains = "dbm;" + e.path("domains.db")
		build := exec.Command(filepath.Join(filepath.Dir(program), "exim_dbmbuild"), "-", e.path("domains.db"))
		build.Stdin = strings.NewReader(s.domainTable())
		if err := runTool(build); err != nil {
			return err
		}
	}
	tls := "tls_advertise_hosts =\ntls_certificate = /dev/null" // without a file name, Exim generates a key
	var certs, keys []string
	for i, c := range s.certificates {
		// Exim reads the files as its own user, and reloads them after any change in their directory.
		dir := e.path(fmt.Sprint("tls", i))
		if err := runTool(exec.Command("install", "-D", "-o", eximUser, "-m", "600", "-t", dir, c.certFile, c.keyFile)); err != nil {
			return err
		}
		certs = append(certs, filepath.Join(dir, filepath.Base(c.certFile)))
		keys = append(keys, filepath.Join(dir, filepath.Base(c.keyFile)))
	}
	if len(certs) > 0 {
		tls = "tls_certificate = " + strings.Join(certs, " : ") + "\ntls_privatekey = " + strings.Join(keys, " : ")
	}
	_, port, _ := strings.Cut(e.smtp, ":")
	config := strings.NewReplacer("$PROGRAM", program, "$DIR", e.dir, "$USER", eximUser, "$PORT", port, "$TLS", tls, "$DOMAINS", domains).Replace(eximConfig)
	if err := os.WriteFile(e.path("exim.conf"), []byte(config), 0o644); err != nil {
		return err
	}
	return runTool(exec.Command(program, "-C", e.path("exim.conf"), "-bV")) // checks the configuration
}

func (e *exim) stop() {
	e.proc.stop(20 * time.Second)
	e.procs.terminate()
	e.proc = nil
}

// queued counts the header files. Exim creates one only when the message is complete.
func (e *exim) queued(context.Context) (int, error) {
	headers, err := filepath.Glob(e.path("spool/input/*/*-H"))
	return len(headers), err
}

const eximConfig = `exim_path = $PROGRAM
exim_user = $USER
exim_group = $USER
primary_hostname = bench.example
spool_directory = $DIR/spool
log_file_path = $DIR/log/%slog
pid_file_path = $DIR/spool/pid
keep_environment =
timezone = UTC
local_interfaces = 127.0.0.1
daemon_smtp_ports = $PORT
queue_only = true
split_spool_directory = true
message_logs = false
host_lookup =
rfc1413_hosts =
smtp_accept_max = 400
smtp_connect_backlog = 400
smtp_accept_max_per_connection = 0
smtp_enforce_sync = false
check_spool_space = 0
check_spool_inodes = 0
check_log_space = 0
check_log_inodes = 0
$TLS
# The default loads the system's CA certificates for every connection.
tls_verify_certificates =
acl_smtp_rcpt = recipient

begin acl
recipient:
  accept domains = $DOMAINS
         control = dkim_disable_verify
`

package harness

import (
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// DovecotPassword is the password of every user of a Dovecot.
const DovecotPassword = "old-server-password"

// Dovecot is a real Dovecot that serves IMAP and POP3 on loopback. Every user name exists.
type Dovecot struct {
	IMAP, POP3 string // listen addresses
	UID, GID   int    // the owner of all mail

	t    testing.TB
	dir  string
	proc *Process
}

// dovecotConf is formatted with the directory, the password and the two ports.
const dovecotConf = `base_dir = %[1]s/run
state_dir = %[1]s/state
log_path = %[1]s/log
protocols = imap pop3
listen = 127.0.0.1
ssl = no
disable_plaintext_auth = no
mail_location = maildir:~/Maildir
mail_fsync = never
namespace inbox {
  inbox = yes
  separator = /
}
passdb {
  driver = static
  args = password=%[2]s
}
service imap-login {
  inet_listener imap {
    port = %[3]s
  }
}
service pop3-login {
  inet_listener pop3 {
    port = %[4]s
  }
}
`

// NewDovecot prepares a Dovecot without starting it. It skips the test without root or without Dovecot.
func NewDovecot(t testing.TB) *Dovecot {
	t.Helper()
	NeedRoot(t, "Dovecot")
	Need(t, "/usr/lib/dovecot/imap", "dovecot-imapd")
	Need(t, "/usr/lib/dovecot/pop3", "dovecot-pop3d")
	d := &Dovecot{t: t, IMAP: FreeAddr(t, "127.0.0.1"), POP3: FreeAddr(t, "127.0.0.1")}
	owner, err := user.Lookup("nobody")
	d.must(err)
	d.UID, _ = strconv.Atoi(owner.Uid)
	d.GID, _ = strconv.Atoi(owner.Gid)
	d.dir, err = os.MkdirTemp(Scratch(), "dovecot-")
	d.must(err)
	d.must(os.Chmod(d.dir, 0o755))
	d.must(os.Mkdir(d.Home(""), 0o755))
	d.must(os.Chown(d.Home(""), d.UID, d.GID))
	t.Cleanup(func() {
		if d.Stop(); t.Failed() || verbose {
			log, _ := os.ReadFile(filepath.Join(d.dir, "log"))
			t.Logf("the log of Dovecot:\n%s", log[max(0, len(log)-2<<10):])
		}
	})
	return d
}

func (d *Dovecot) must(err error) {
	if d.t.Helper(); err != nil {
		d.t.Fatal(err)
	}
}

// Home returns a user's home directory. Dovecot creates it when it is first needed.
func (d *Dovecot) Home(user string) string { return filepath.Join(d.dir, "home", user) }

// Maildir returns a user's Maildir.
func (d *Dovecot) Maildir(user string) string { return filepath.Join(d.Home(user), "Maildir") }

func (d *Dovecot) confFile() string { return filepath.Join(d.dir, "dovecot.conf") }

// Start gives all home directories to the mail owner, starts Dovecot and waits until it listens. extraConf holds
// lines that override the configuration. A userdb section in it replaces the one in which every user exists.
func (d *Dovecot) Start(extraConf ...string) {
	d.t.Helper()
	port := func(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }
	conf := fmt.Sprintf(dovecotConf, d.dir, DovecotPassword, port(d.IMAP), port(d.POP3))
	if !strings.Contains(strings.Join(extraConf, "\n"), "userdb {") {
		conf += fmt.Sprintf("userdb {\n  driver = static\n  args = uid=%d gid=%d home=%s/%%u allow_all_users=yes\n}\n", d.UID, d.GID, d.Home(""))
	}
	d.must(os.WriteFile(d.confFile(), []byte(conf+strings.Join(extraConf, "\n")+"\n"), 0o644))
	MustRun(d.t, "chown", "-R", fmt.Sprintf("%d:%d", d.UID, d.GID), d.Home(""))
	var err error
	d.proc, err = Start([]string{Need(d.t, "dovecot", "dovecot-core"), "-F", "-c", d.confFile()})
	d.must(err)
	d.must(d.proc.WaitUntil(func() error { return CheckListening(d.IMAP) }))
	d.must(d.proc.WaitUntil(func() error { return CheckListening(d.POP3) }))
}

// Stop stops Dovecot if it is running. It can be started again.
func (d *Dovecot) Stop() {
	if d.proc == nil {
		return
	}
	if err := d.proc.Stop(Timeout); err != nil {
		d.t.Errorf("stop Dovecot: %v", err)
	}
	d.proc = nil
}

// Doveadm runs a doveadm command that must succeed, and returns its output. Dovecot must be running.
func (d *Dovecot) Doveadm(stdin string, args ...string) string {
	d.t.Helper()
	r := Run(d.t, stdin, append([]string{Need(d.t, "doveadm", "dovecot-core"), "-c", d.confFile()}, args...)...)
	d.must(r.Err())
	return r.Stdout
}

// Save stores a message in a user's folder, and creates the folder if necessary.
func (d *Dovecot) Save(user, folder, message string) {
	d.t.Helper()
	if folder != "INBOX" { // this fails if the folder exists
		Run(d.t, "", Need(d.t, "doveadm", "dovecot-core"), "-c", d.confFile(), "mailbox", "create", "-s", "-u", user, folder)
	}
	d.Doveadm(message, "save", "-u", user, "-m", folder)
}

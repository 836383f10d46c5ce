package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"bsmtpd/test/harness"
)

const (
	dovecotProgram = "/usr/sbin/dovecot"
	dovecotPOP3    = "/usr/lib/dovecot/pop3"
)

// dovecotConf is a configuration that favors Dovecot: it does not update message flags, and it reuses its login
// process.
const dovecotConf = `base_dir = DIR/run
state_dir = DIR/state
log_path = DIR/log
protocols = pop3
listen = 127.0.0.1
ssl = no
disable_plaintext_auth = no
mail_location = maildir:DIR/mail
pop3_no_flag_updates = yes
passdb {
  driver = static
  args = password=PASSWORD
}
userdb {
  driver = static
  args = uid=nobody gid=nogroup home=DIR/mail
}
service pop3-login {
  service_count = 0
  inet_listener pop3 {
    port = PORT
  }
}
`

// dovecot is a running Dovecot POP3 server with a Maildir for the default customer.
type dovecot struct {
	addr string
	proc *process
}

// startDovecot starts Dovecot with a Maildir that holds count messages of length bytes each.
func (b *bench) startDovecot(ctx context.Context, count, length int) (*dovecot, error) {
	dir, err := b.newDir("dovecot")
	if err != nil {
		return nil, err
	}
	d := &dovecot{}
	if d.addr, err = freeAddr(); err != nil {
		return nil, err
	}
	if err := fillMaildir(filepath.Join(dir, "mail"), count, length); err != nil {
		return nil, err
	}
	_, port, _ := net.SplitHostPort(d.addr)
	conf := filepath.Join(dir, "dovecot.conf")
	if err := os.WriteFile(conf, []byte(strings.NewReplacer("DIR", dir, "PORT", port, "PASSWORD", mailboxPassword).Replace(dovecotConf)), 0o644); err != nil {
		return nil, err
	}
	if d.proc, err = startProcess(exec.Command(dovecotProgram, "-F", "-c", conf)); err != nil {
		return nil, err
	}
	err = waitUntil(ctx, 50*time.Millisecond, "Dovecot accepts the login", func() (bool, error) {
		c := harness.DialPOP3(d.addr, customer, mailboxPassword, time.Minute)
		defer c.Close()
		c.Command("QUIT")
		return c.Err == nil, c.Err
	})
	if err != nil {
		d.stop()
	}
	return d, err
}

func (d *dovecot) stop() { d.proc.stop(20 * time.Second) }

// fillMaildir writes messages as Dovecot's delivery agent does: with LF line endings, and with the file size (S)
// and the size with CRLF (W) in the file name.
func fillMaildir(dir string, count, length int) error {
	for _, sub := range []string{"cur", "new", "tmp"} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o700); err != nil {
			return err
		}
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for i := range count {
		msg := strings.ReplaceAll(randomMessage(rng, length), "\r\n", "\n")
		name := fmt.Sprintf("%d.M%d.bench,S=%d,W=%d:2,", 1_700_000_000+i, i, len(msg), len(msg)+strings.Count(msg, "\n"))
		if err := os.WriteFile(filepath.Join(dir, "cur", name), []byte(msg), 0o600); err != nil {
			return err
		}
	}
	return exec.Command("chown", "-R", "nobody:nogroup", dir).Run()
}

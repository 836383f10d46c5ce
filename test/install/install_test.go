// Package install tests "make install" and the Debian package. The package is tested from first installation to
// purge in a Debian chroot.
package install

import (
	"debug/elf"
	"net"
	"net/smtp"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/manual"
	"bsmtpd/test/tier"
)

// startCustomer starts a customer server that accepts all mail.
func startCustomer(t *testing.T) (address string, received chan harness.ReceivedMessage) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	received = make(chan harness.ReceivedMessage, 10)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				(&harness.SMTPSink{OnMessage: func(msg harness.ReceivedMessage) { received <- msg }}).Serve(c)
			}()
		}
	}()
	return l.Addr().String(), received
}

func expectMessage(t *testing.T, received chan harness.ReceivedMessage, text string) {
	t.Helper()
	select {
	case msg := <-received:
		if !strings.Contains(string(msg.Body), text) {
			t.Errorf("%q came instead of %q", msg.Body, text)
		}
	case <-time.After(harness.Timeout):
		t.Fatalf("%q does not arrive", text)
	}
}

func send(t *testing.T, server, to, text string) {
	t.Helper()
	if err := smtp.SendMail(server, nil, "anna@example.net", []string{to}, []byte("Subject: "+text+"\r\n\r\n"+text+"\r\n")); err != nil {
		t.Fatal(err)
	}
}

// TestPackageLifecycle installs the package, delivers mail, upgrades the package and finally purges it. Purging
// must not delete queued mail.
func TestPackageLifecycle(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := newChroot(t)
	binary := harness.Program(t)
	first, second := c.buildDeb(binary, "v1.0.0-rc1"), c.buildDeb(binary, "v1.0.0")

	c.install(first)
	c.expectExists(true, "/etc/systemd/system/multi-user.target.wants/bsmtpd.service", "/usr/share/man/man1/bsmtpd-queue-hold.1.gz",
		"/usr/share/bash-completion/completions/bsmtpd", "/usr/share/doc/bsmtpd/doc/howto/install.md", "/usr/share/doc/bsmtpd/copyright")
	c.expectOutput("bsmtpd:bsmtpd 750", "stat -c %U:%G' '%a /var/lib/bsmtpd")
	c.expectOutput("root:bsmtpd 640", "stat -c %U:%G' '%a /etc/bsmtpd/bsmtpd.yaml")
	c.expectOutput("/usr/bin/bsmtpd", "readlink -f /usr/sbin/sendmail")
	verifyUnit(t, c)
	if out, err := c.try("bsmtpd status"); err == nil || !strings.Contains(out, "systemctl start bsmtpd") {
		t.Errorf("before the service runs: %v, %s", err, out)
	}

	c.expectOutput("data_dir: /var/lib/bsmtpd/data", "bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml --print")

	// The server delivers mail when started as in its unit. Commands find the server from any working directory.
	server, mx := c.serve()
	route, received := startCustomer(t)
	c.run("bsmtpd account add jansen --route " + route + " && bsmtpd domain add jansen.example --account jansen")
	send(t, mx, "info@jansen.example", "the first")
	expectMessage(t, received, "the first")
	c.run("bsmtpd account add away --route 127.0.0.1:1 && bsmtpd domain add away.example --account away")
	send(t, mx, "info@away.example", "patience")
	c.expectOutput("account/away", "mailq -v; bsmtpd queue list")

	// An upgrade preserves the operator's configuration and the queued mail.
	c.run("echo '# mine' >> /etc/bsmtpd/bsmtpd.yaml")
	// The chroot has no systemd, so install a fake systemctl that logs its arguments.
	c.run(`mkdir -p /run/systemd/system && printf '#!/bin/sh\necho "$@" >> /tmp/told\n[ "$2" != is-enabled ] || echo enabled\n' > /usr/bin/systemctl && chmod 755 /usr/bin/systemctl`)
	c.install(second)
	c.expectOutput("restart bsmtpd.service", "cat told; rm told")
	c.expectOutput("# mine", "tail -n 1 /etc/bsmtpd/bsmtpd.yaml")
	c.expectOutput("root:bsmtpd 640", "stat -c %U:%G' '%a /etc/bsmtpd/bsmtpd.yaml")
	if err := server.Stop(harness.Timeout); err != nil {
		t.Fatal(err)
	}

	c.expectOutput("/var/lib/bsmtpd/data is intact", "bsmtpd spool verify --config /etc/bsmtpd/bsmtpd.yaml")

	// Queued mail survives removing and purging the package.
	c.run("dpkg -r bsmtpd")
	c.expectOutput("stop bsmtpd.service", "cat told; rm told")
	c.expectExists(false, "/usr/bin/bsmtpd", "/usr/sbin/sendmail", "/usr/bin/mailq", "/etc/alternatives/sendmail")
	c.expectExists(true, "/etc/bsmtpd/bsmtpd.yaml", "/var/lib/bsmtpd/data/identity.json")
	c.expectOutput("/var/lib/bsmtpd/data may contain mail", "dpkg -P bsmtpd")
	c.expectOutput("# mine", "tail -n 1 /etc/bsmtpd/bsmtpd.yaml")
	c.expectExists(true, "/var/lib/bsmtpd/data/identity.json")
	c.run("getent passwd bsmtpd")

	// After reinstallation the mail is delivered, so nothing prevents a complete purge.
	c.install(second)
	server, _ = c.serve()
	c.run("bsmtpd account set away --route " + route)
	expectMessage(t, received, "patience")
	harness.Until(t, "the queue is empty", func() bool { return !strings.Contains(c.run("bsmtpd queue list"), "away") })
	if err := server.Stop(harness.Timeout); err != nil {
		t.Fatal(err)
	}

	// The data directory is kept if it changed between removal and purge, because another build may have accepted
	// mail into it.
	c.run("dpkg -r bsmtpd && sleep 0.1 && touch /var/lib/bsmtpd/data/later")
	c.expectOutput("has changed since the package was removed", "dpkg -P bsmtpd")
	c.run("rm /var/lib/bsmtpd/data/later")
	c.install(second)

	// The data is also kept if an older server's unreadable data directory lies next to the empty one.
	c.run("mkdir /var/lib/bsmtpd/old && echo '{}' > /var/lib/bsmtpd/old/identity.json && dpkg -r bsmtpd")
	c.expectOutput("/var/lib/bsmtpd/old could not be verified", "dpkg -P bsmtpd")
	c.run("rm -r /var/lib/bsmtpd/old")
	c.install(second)

	c.run("dpkg -P bsmtpd")
	c.expectExists(false, "/etc/bsmtpd", "/var/lib/bsmtpd", "/usr/share/doc/bsmtpd", "/etc/systemd/system/multi-user.target.wants/bsmtpd.service")
	if out, err := c.try("getent passwd bsmtpd"); err == nil {
		t.Errorf("the user is left: %s", out)
	}
}

// verifyUnit checks the installed systemd unit. It uses the host's systemd-analyze, because the chroot has no
// systemd.
func verifyUnit(t *testing.T, c *chroot) {
	t.Helper()
	unit := strings.ReplaceAll(c.read("/usr/lib/systemd/system/bsmtpd.service"), "=/usr/bin/bsmtpd", "="+c.root+"/usr/bin/bsmtpd")
	file := filepath.Join(t.TempDir(), "bsmtpd.service")
	if err := os.WriteFile(file, []byte(unit), 0o644); err != nil {
		t.Fatal(err)
	}
	// systemd-analyze also reports problems in the host's other units, which are ignored.
	out := mustRun(t, "", "sh", "-c", `command -v systemd-analyze >/dev/null || exit 0; systemd-analyze verify --man=no "$1" 2>&1`, "-", file)
	for line := range strings.Lines(out) {
		if strings.Contains(line, "bsmtpd") {
			t.Error(line)
		}
	}
}

// TestOtherPackagesKeepTheirSendmail checks that another package's /usr/sbin/sendmail is preserved, in either
// installation order and after bsmtpd is removed. Postfix installs it as a file, and Exim as a symbolic link.
func TestOtherPackagesKeepTheirSendmail(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := newChroot(t)
	ourDeb := c.buildDeb(harness.Program(t), "v1.0.0")
	for kind, createCmd := range map[string]string{
		"a file": "echo theirs > o/usr/sbin/sendmail",
		"a link": "ln -s theirs o/usr/sbin/sendmail",
	} {
		c.run("rm -rf o && mkdir -p o/DEBIAN o/usr/sbin && echo theirs > o/usr/sbin/theirs && " + createCmd +
			" && printf 'Package: other\nVersion: 1\nArchitecture: all\nMaintainer: nobody <n@localhost>\nDescription: another mail server\n' > o/DEBIAN/control" +
			" && dpkg-deb -b o other.deb")
		for _, order := range [][]string{{"other.deb", ourDeb}, {ourDeb, "other.deb"}} {
			for _, deb := range order {
				c.install(deb)
			}
			c.expectOutput("theirs", "cat /usr/sbin/sendmail")
			c.expectOutput("/usr/bin/bsmtpd", "readlink -f /usr/bin/mailq") // no other package provides mailq
			c.install(ourDeb)
			c.expectOutput("theirs", "cat /usr/sbin/sendmail")
			c.run("dpkg -r bsmtpd")
			if out, err := c.try("cat /usr/sbin/sendmail"); err != nil || !strings.Contains(out, "theirs") {
				t.Errorf("%s, %q: after our package has gone: %s", kind, order, out)
			}
			c.expectOutput("", "dpkg --verify other")
			c.run("dpkg -P bsmtpd other")
			c.expectExists(false, "/usr/sbin/sendmail", "/usr/bin/mailq")
		}
	}
}

// The package has the program, its unit and the example files, and depends on the C library if the program does.
func TestMakeDeb(t *testing.T) {
	tier.Integration(t)
	harness.Need(t, "dpkg-deb", "dpkg")
	t.Parallel()
	binary := harness.Program(t)
	deb := strings.TrimSpace(mustRun(t, "../..", "env", "DPKG_DEB_COMPRESSOR_TYPE=none", "make", "-s", "deb", "PROGRAM="+binary, "VERSION=v1.0.0", "OUT="+t.TempDir()))
	files := mustRun(t, "", "dpkg-deb", "--contents", deb)
	for _, want := range []string{
		"bin/bsmtpd", "lib/systemd/system/bsmtpd.service", "share/doc/bsmtpd/copyright",
		"share/doc/bsmtpd/README.md", "share/doc/bsmtpd/bsmtpd.cdx.json",
		"share/doc/bsmtpd/deploy/nftables/port25.nft", "share/doc/bsmtpd/contrib/nftables/port25.nft",
	} {
		if !strings.Contains(files, "./usr/"+want+"\n") {
			t.Errorf("the package lacks /usr/%s", want)
		}
	}
	program, err := elf.Open(binary)
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	dynamic := program.Section(".interp") != nil
	if depends := mustRun(t, "", "dpkg-deb", "--field", deb, "Depends"); strings.Contains(depends, "libc6 (>= 2.") != dynamic {
		t.Errorf("dynamically linked: %v; the package depends on %s", dynamic, depends)
	}
}

// TestMakeInstall checks that "make install" installs the package's files on any system, and that reinstalling and
// uninstalling preserve the operator's configuration.
func TestMakeInstall(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	binary, destDir := harness.Program(t), t.TempDir()
	install := func(target string) {
		mustRun(t, "../..", "make", "-s", target, "PROGRAM="+binary, "DESTDIR="+destDir, "PREFIX=/opt/mail")
	}
	install("install")
	manual.CheckLinks(t, destDir+"/opt/mail/share/doc/bsmtpd")
	if out := mustRun(t, "/", destDir+"/opt/mail/bin/bsmtpd", "check-config", "--config", destDir+"/opt/mail/etc/bsmtpd/bsmtpd.yaml"); out == "" {
		t.Error("check-config says nothing")
	}
	unit, err := os.ReadFile(destDir + "/opt/mail/lib/systemd/system/bsmtpd.service")
	if err != nil || !regexp.MustCompile(`(?m)^ExecStart=/opt/mail/bin/bsmtpd serve --config /opt/mail/etc/bsmtpd/bsmtpd.yaml$`).Match(unit) {
		t.Errorf("the unit starts something else: %v\n%s", err, unit)
	}
	config := destDir + "/opt/mail/etc/bsmtpd/bsmtpd.yaml"
	if err := os.WriteFile(config, []byte("# mine\n"), 0o640); err != nil {
		t.Fatal(err)
	}
	install("install")
	install("uninstall")
	remaining := mustRun(t, "", "find", destDir, "-type", "f")
	if text, err := os.ReadFile(config); strings.TrimSpace(remaining) != config || err != nil || string(text) != "# mine\n" {
		t.Errorf("what is left:\n%s%s: %q, %v", remaining, config, text, err)
	}
}

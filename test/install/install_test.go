// Package install tests what is installed: the Debian package from the first installation to the end, in a
// Debian of its own, and "make install".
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

// customer is a mail server that takes all.
func customer(t *testing.T) (address string, came chan harness.Taken) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	came = make(chan harness.Taken, 10)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				(&harness.Dialogue{Take: func(m harness.Taken) { came <- m }}).Hold(c)
			}()
		}
	}()
	return l.Addr().String(), came
}

func arrives(t *testing.T, came chan harness.Taken, text string) {
	t.Helper()
	select {
	case m := <-came:
		if !strings.Contains(string(m.Body), text) {
			t.Errorf("%q came instead of %q", m.Body, text)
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

// TestThePackageFromItsFirstDayToItsLast: an operator installs it, customers get mail, a new version comes,
// and in the end the package goes; mail that waits does not go with it.
func TestThePackageFromItsFirstDayToItsLast(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	m := newMachine(t)
	built := harness.Program(t)
	first, second := m.deb(built, "v1.0.0-rc1"), m.deb(built, "v1.0.0")

	m.install(first)
	m.there(true, "/etc/systemd/system/multi-user.target.wants/bsmtpd.service", "/usr/share/man/man1/bsmtpd-queue-hold.1.gz",
		"/usr/share/bash-completion/completions/bsmtpd", "/usr/share/doc/bsmtpd/doc/howto/install.md", "/usr/share/doc/bsmtpd/copyright")
	m.says("bsmtpd:bsmtpd 750", "stat -c %U:%G' '%a /var/lib/bsmtpd")
	m.says("root:bsmtpd 640", "stat -c %U:%G' '%a /etc/bsmtpd/bsmtpd.yaml")
	m.says("/usr/bin/bsmtpd", "readlink -f /usr/sbin/sendmail")
	verifyUnit(t, m)
	if out, err := m.try("bsmtpd status"); err == nil || !strings.Contains(out, "systemctl start bsmtpd") {
		t.Errorf("before the service runs: %v, %s", err, out)
	}

	m.says("data_dir: /var/lib/bsmtpd/data", "bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml --dump")

	// Its main job, as the unit starts it. Commands find it from any folder.
	server, mx := m.serve()
	route, came := customer(t)
	m.run("bsmtpd account add jansen --route " + route + " && bsmtpd domain add jansen.example --account jansen")
	send(t, mx, "info@jansen.example", "the first")
	arrives(t, came, "the first")
	m.run("bsmtpd account add away --route 127.0.0.1:1 && bsmtpd domain add away.example --account away")
	send(t, mx, "info@away.example", "patience")
	m.says("account/away", "mailq -v; bsmtpd queue list")

	// The new version keeps what is the operator's, and what customers wait for.
	m.run("echo '# mine' >> /etc/bsmtpd/bsmtpd.yaml")
	// There is no systemd in the machine; this one only writes down what it is told.
	m.run(`mkdir -p /run/systemd/system && printf '#!/bin/sh\necho "$@" >> /tmp/told\n[ "$2" != is-enabled ] || echo enabled\n' > /usr/bin/systemctl && chmod 755 /usr/bin/systemctl`)
	m.install(second)
	m.says("restart bsmtpd.service", "cat told; rm told")
	m.says("# mine", "tail -n 1 /etc/bsmtpd/bsmtpd.yaml")
	m.says("root:bsmtpd 640", "stat -c %U:%G' '%a /etc/bsmtpd/bsmtpd.yaml")
	if err := server.Stop(harness.Timeout); err != nil {
		t.Fatal(err)
	}

	m.says("/var/lib/bsmtpd/data is intact", "bsmtpd spool verify --config /etc/bsmtpd/bsmtpd.yaml")

	// Mail waits: that survives the package.
	m.run("dpkg -r bsmtpd")
	m.says("stop bsmtpd.service", "cat told; rm told")
	m.there(false, "/usr/bin/bsmtpd", "/usr/sbin/sendmail", "/usr/bin/mailq", "/etc/alternatives/sendmail")
	m.there(true, "/etc/bsmtpd/bsmtpd.yaml", "/var/lib/bsmtpd/data/identity.json")
	m.says("keeping /var/lib/bsmtpd because it may contain mail", "dpkg -P bsmtpd")
	m.there(false, "/etc/bsmtpd")
	m.there(true, "/var/lib/bsmtpd/data/identity.json")
	m.run("getent passwd bsmtpd")

	// So it can be delivered, and then nothing holds the package any more.
	m.install(second)
	server, _ = m.serve()
	m.run("bsmtpd account set away --route " + route)
	arrives(t, came, "patience")
	harness.Until(t, "the queue is empty", func() bool { return !strings.Contains(m.run("bsmtpd queue list"), "away") })
	if err := server.Stop(harness.Timeout); err != nil {
		t.Fatal(err)
	}

	// It goes, another build takes mail in there, and months later somebody tidies up.
	m.run("dpkg -r bsmtpd && sleep 0.1 && touch /var/lib/bsmtpd/data/later")
	m.says("keeping /var/lib/bsmtpd because it may contain mail", "dpkg -P bsmtpd")
	m.run("rm /var/lib/bsmtpd/data/later")
	m.install(second)

	// Beside the empty data lies that of an older server, which nobody can read.
	m.run("mkdir /var/lib/bsmtpd/old && echo '{}' > /var/lib/bsmtpd/old/identity.json && dpkg -r bsmtpd")
	m.says("keeping /var/lib/bsmtpd because it may contain mail", "dpkg -P bsmtpd")
	m.run("rm -r /var/lib/bsmtpd/old")
	m.install(second)

	m.run("dpkg -P bsmtpd")
	m.there(false, "/etc/bsmtpd", "/var/lib/bsmtpd", "/usr/share/doc/bsmtpd", "/etc/systemd/system/multi-user.target.wants/bsmtpd.service")
	if out, err := m.try("getent passwd bsmtpd"); err == nil {
		t.Errorf("the user is left: %s", out)
	}
}

// verifyUnit lets systemd read the unit. The machine has no systemd, so it is this one's that looks.
func verifyUnit(t *testing.T, m *machine) {
	t.Helper()
	unit := strings.ReplaceAll(m.read("/usr/lib/systemd/system/bsmtpd.service"), "=/usr/bin/bsmtpd", "="+m.root+"/usr/bin/bsmtpd")
	file := filepath.Join(t.TempDir(), "bsmtpd.service")
	if err := os.WriteFile(file, []byte(unit), 0o644); err != nil {
		t.Fatal(err)
	}
	// It complains about other units of this machine, too.
	out := must(t, "", "sh", "-c", `command -v systemd-analyze >/dev/null || exit 0; systemd-analyze verify --man=no "$1" 2>&1`, "-", file)
	for line := range strings.Lines(out) {
		if strings.Contains(line, "bsmtpd") {
			t.Error(line)
		}
	}
}

// TestOtherMailServersKeepTheirNames: Postfix has a file sendmail, Exim a link. Whoever comes first, and
// whoever goes, theirs stays as it was.
func TestOtherMailServersKeepTheirNames(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	m := newMachine(t)
	ours := m.deb(harness.Program(t), "v1.0.0")
	for kind, make := range map[string]string{
		"a file": "echo theirs > o/usr/sbin/sendmail",
		"a link": "ln -s theirs o/usr/sbin/sendmail",
	} {
		m.run("rm -rf o && mkdir -p o/DEBIAN o/usr/sbin && echo theirs > o/usr/sbin/theirs && " + make +
			" && printf 'Package: other\nVersion: 1\nArchitecture: all\nMaintainer: nobody <n@localhost>\nDescription: another mail server\n' > o/DEBIAN/control" +
			" && dpkg-deb -b o other.deb")
		for _, order := range [][]string{{"other.deb", ours}, {ours, "other.deb"}} {
			for _, deb := range order {
				m.install(deb)
			}
			m.says("theirs", "cat /usr/sbin/sendmail")
			m.says("/usr/bin/bsmtpd", "readlink -f /usr/bin/mailq") // nobody else has that name
			m.install(ours)
			m.says("theirs", "cat /usr/sbin/sendmail")
			m.run("dpkg -r bsmtpd")
			if out, err := m.try("cat /usr/sbin/sendmail"); err != nil || !strings.Contains(out, "theirs") {
				t.Errorf("%s, %q: after our package has gone: %s", kind, order, out)
			}
			m.says("", "dpkg --verify other")
			m.run("dpkg -P bsmtpd other")
			m.there(false, "/usr/sbin/sendmail", "/usr/bin/mailq")
		}
	}
}

// The package has the program, its unit and the example files, and depends on the C library if the program does.
func TestMakeDeb(t *testing.T) {
	tier.Integration(t)
	harness.Need(t, "dpkg-deb", "dpkg")
	t.Parallel()
	built := harness.Program(t)
	deb := strings.TrimSpace(must(t, "../..", "env", "DPKG_DEB_COMPRESSOR_TYPE=none", "make", "-s", "deb", "PROGRAM="+built, "VERSION=v1.0.0", "OUT="+t.TempDir()))
	files := must(t, "", "dpkg-deb", "--contents", deb)
	for _, want := range []string{
		"bin/bsmtpd", "lib/systemd/system/bsmtpd.service", "share/doc/bsmtpd/copyright",
		"share/doc/bsmtpd/deploy/nftables/port25.nft", "share/doc/bsmtpd/contrib/nftables/port25.nft",
	} {
		if !strings.Contains(files, "./usr/"+want+"\n") {
			t.Errorf("the package lacks /usr/%s", want)
		}
	}
	program, err := elf.Open(built)
	if err != nil {
		t.Fatal(err)
	}
	defer program.Close()
	dynamic := program.Section(".interp") != nil
	if depends := must(t, "", "dpkg-deb", "--field", deb, "Depends"); strings.Contains(depends, "libc6 (>= 2.") != dynamic {
		t.Errorf("dynamically linked: %v; the package depends on %s", dynamic, depends)
	}
}

// TestMakeInstall: the same files for any other system, and what an operator wrote stays.
func TestMakeInstall(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	built, to := harness.Program(t), t.TempDir()
	install := func(what string) {
		must(t, "../..", "make", "-s", what, "PROGRAM="+built, "DESTDIR="+to, "PREFIX=/opt/mail")
	}
	install("install")
	manual.CheckLinks(t, to+"/opt/mail/share/doc/bsmtpd")
	if out := must(t, "/", to+"/opt/mail/bin/bsmtpd", "check-config", "--config", to+"/opt/mail/etc/bsmtpd/bsmtpd.yaml"); out == "" {
		t.Error("check-config says nothing")
	}
	unit, err := os.ReadFile(to + "/opt/mail/lib/systemd/system/bsmtpd.service")
	if err != nil || !regexp.MustCompile(`(?m)^ExecStart=/opt/mail/bin/bsmtpd serve --config /opt/mail/etc/bsmtpd/bsmtpd.yaml$`).Match(unit) {
		t.Errorf("the unit starts something else: %v\n%s", err, unit)
	}
	config := to + "/opt/mail/etc/bsmtpd/bsmtpd.yaml"
	if err := os.WriteFile(config, []byte("# mine\n"), 0o640); err != nil {
		t.Fatal(err)
	}
	install("install")
	install("uninstall")
	left := must(t, "", "find", to, "-type", "f")
	if text, err := os.ReadFile(config); strings.TrimSpace(left) != config || err != nil || string(text) != "# mine\n" {
		t.Errorf("what is left:\n%s%s: %q, %v", left, config, text, err)
	}
}

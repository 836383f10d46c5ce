package install

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const (
	conffileRelease = "d16fd1eb" // the last release whose configuration was a conffile
	previousRelease = "cef093c9"
	configFile      = "/etc/bsmtpd/bsmtpd.yaml"

	// quickstartOnLoopback sets up the first node of a cluster, for chroot.serve.
	quickstartOnLoopback = "bsmtpd quickstart mx1.example.net --postmaster postmaster@example.net --ip 192.0.2.1 --cluster mx2.example.net,mx3.example.net" +
		" --set relay.listen_tls= --set mailbox.pop3.listen= --set mailbox.pop3.listen_tls= --set mailbox.imap.listen= --set mailbox.imap.listen_tls=" +
		" --set filter.rspamd.address= --set filter.clamd.address="
)

func (c *chroot) buildConffileDeb() string { return c.buildReleaseDeb(conffileRelease, "v0.9.0") }

// buildReleaseDeb builds the package of an earlier release. To save time, it has the current program and no manual,
// except for the previous release in the long tier.
func (c *chroot) buildReleaseDeb(commit, version string) string {
	c.t.Helper()
	sources, program := c.t.TempDir(), harness.Program(c.t)
	args := []string{"-C", "../..", "archive", "--output", sources + "/sources.tar", commit}
	isComplete := commit == previousRelease && tier.Pick(false, false, true)
	if !isComplete {
		args = append(args, "Makefile", "deploy")
	}
	if out, err := exec.Command("git", args...).CombinedOutput(); err != nil {
		c.t.Skipf("the sources of older releases are not here: %s", out)
	}
	mustRun(c.t, sources, "tar", "-xf", "sources.tar")
	if isComplete {
		var err error
		if program, err = harness.Build(sources, filepath.Join(sources, "bsmtpd"), "-ldflags=-w"); err != nil {
			c.t.Fatal(err)
		}
	} else {
		mustRun(c.t, sources, "sed", "-i", "/for page in/,/done/d; /find README.md/,/done/d", "deploy/scripts/install.sh")
	}
	mustRun(c.t, sources, "ln", "-sf", "/bin/true", "deploy/scripts/notices.sh") // its go.mod lacks newer libraries
	return c.buildDebFrom(sources, program, version)
}

// watchConfig returns a function that checks that the configuration still has its current contents and permissions.
func (c *chroot) watchConfig() func(step string) {
	const describe = "cksum " + configFile + " && stat -c %N " + configFile + " && stat -Lc '%U %G %a' " + configFile
	want := c.run(describe)
	return func(step string) {
		c.t.Helper()
		if got, _ := c.try(describe); got != want {
			c.t.Fatalf("after %s, the configuration is\n%sinstead of\n%s", step, got, want)
		}
	}
}

// dpkg has no standard input here, so a conffile prompt makes it fail.
func TestUpgradeNeverTouchesTheConfiguration(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := newChroot(t)
	old, current := c.buildConffileDeb(), c.buildDeb(harness.Program(t), "v1.0.0")
	c.run("dpkg-deb -R " + current + " next && sed -i 's/^Version:.*/Version: 2/' next/DEBIAN/control" +
		" && find next -name bsmtpd.yaml | xargs sed -i '1i # a new setting' && dpkg-deb -Znone -b next next.deb && head -c -100000 next.deb > truncated.deb")
	for name, edit := range map[string]string{
		"untouched":  "true",
		"quickstart": quickstartOnLoopback,
		"edited":     "sed -i 's/#locale: en/locale: nl/; 1i # mine' " + configFile + " && chmod 440 " + configFile,
		"linked":     "mv " + configFile + " /srv && ln -s /srv/bsmtpd.yaml " + configFile + " && echo '# mine' >> " + configFile,
	} {
		c.install(old)
		c.run(edit)
		unchanged := c.watchConfig()
		for _, step := range []string{
			"! dpkg --force-unsafe-io -i truncated.deb",
			"dpkg --force-unsafe-io --unpack " + current, "dpkg --configure bsmtpd",
			"dpkg --force-unsafe-io -i " + old, // a rollback
			"dpkg --force-unsafe-io -i " + current, "dpkg --force-unsafe-io -i next.deb", checkConfig,
			"mkdir -p /var/spool/bsmtpd && touch /var/spool/bsmtpd/1.mail && dpkg -P bsmtpd",
		} {
			c.run(step)
			unchanged(name + ", " + step)
		}
		c.run("rm -r /etc/bsmtpd /var/lib/bsmtpd /var/spool/bsmtpd")
	}
}

// The packages restart the service, so the steps of doc/howto/upgrade.md need only dpkg.
func TestPackageUpgradeIsRolledBackAndFinalized(t *testing.T) {
	tier.Long(t)
	harness.Need(t, "systemd-nspawn", "systemd-container")
	t.Parallel()
	c := newChroot(t, "systemd")
	c.boot() // empties /tmp
	previous, current := c.buildReleaseDeb(previousRelease, ""), c.buildDeb(harness.Program(t), "")
	c.install(previous)
	c.run("install -d -o bsmtpd -g bsmtpd -m 1733 /var/spool/bsmtpd")
	c.configure("node: {data_dir: /var/lib/bsmtpd/data}\nrelay: {pickup: {dir: /var/spool/bsmtpd}}\n")
	messages := 0
	installAndSend := func(deb string) {
		t.Helper()
		c.install(deb)
		harness.Until(t, "the server is ready", func() bool { return strings.Contains(c.run(unitState), "StatusText=ready") })
		if messages == 0 {
			c.run("bsmtpd account add away --route 127.0.0.1:1 && bsmtpd domain add away.example --account away")
		}
		c.run("echo patience | sendmail -f anna@sender.example info@away.example")
		messages++
		harness.Until(t, "all messages are queued", func() bool {
			return strings.Count(c.run("bsmtpd queue list"), "info@away.example") == messages
		})
	}
	installAndSend(previous)
	unchanged := c.watchConfig()
	installAndSend(current)
	c.expectOutput("bsmtpd cluster finalize", "bsmtpd status")
	installAndSend(previous)
	c.expectOutput("1.2.0", "bsmtpd status")
	installAndSend(current)
	c.expectOutput("the upgrade is finalized", "bsmtpd cluster finalize")

	c.install(previous)
	c.expectOutput("older than the build that wrote the data", "journalctl --sync && journalctl -u bsmtpd")
	installAndSend(current)
	unchanged("the upgrades and rollbacks")
}

// An encrypted cluster node is upgraded from conffileRelease, and then purged with and without mail.
func TestPurgeKeepsMailDeliverableAndKeepsKeys(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	c := newChroot(t)
	current := c.buildDeb(harness.Program(t), "v1.0.0")
	c.install(c.buildConffileDeb())
	c.run(`cd /etc/bsmtpd && mkdir old && bsmtpd key new 'at rest' && bsmtpd key new old/2025 && bsmtpd key new /var/lib/bsmtpd/spare && echo wrapped > old/2024.gpg` +
		` && echo '# none' > 'api tokens' && chgrp bsmtpd a* && chmod 640 a*`)
	c.run(quickstartOnLoopback + " --set 'node.encryption.key_file=/etc/bsmtpd/at rest' --set 'api.token_file=/etc/bsmtpd/api tokens'")
	c.run(`echo "# $(bsmtpd key new)" > /etc/bsmtpd/acme-ca.pem`) // a key under a name that a purge deletes
	keys := []string{"/etc/bsmtpd/at rest", "/etc/bsmtpd/old/2025", "/etc/bsmtpd/old/2024.gpg", "/etc/bsmtpd/acme-ca.pem", "/var/lib/bsmtpd/spare"}
	unchanged := c.watchConfig()
	c.install(current)
	unchanged("the upgrade")
	c.expectOutput("obsolete", "dpkg-query -W -f '${Conffiles}' bsmtpd")
	c.checkPermissionAdvice("/etc/bsmtpd/api tokens", "/etc/bsmtpd/at rest", "/etc/bsmtpd/radius.secret", "/etc/bsmtpd/mx1.example.net.self-signed.pem")

	settings := []string{"node.cluster.listen=127.0.0.1:0", "smtpd.tls_cert=", "smtpd.tls_key="}
	server, mx := c.serve(settings...)
	c.run("bsmtpd account add away --route 127.0.0.1:1 && bsmtpd domain add away.example --account away")
	send(t, mx, "info@away.example", "patience")
	purge := func() string {
		if err := server.Stop(harness.Timeout); err != nil {
			t.Fatal(err)
		}
		out := c.run("dpkg -P bsmtpd")
		t.Log(out)
		return out
	}
	if !strings.Contains(purge(), "/var/lib/bsmtpd/data may contain mail") {
		t.Error("the purge does not say why it keeps the data")
	}
	c.install(current)
	unchanged("a purge and a reinstall")
	server, _ = c.serve(settings...)
	route, received := startCustomer(t)
	c.run("bsmtpd account set away --route " + route)
	expectMessage(t, received, "patience")
	harness.Until(t, "the queue is empty", func() bool { return !strings.Contains(c.run("bsmtpd queue list"), "away") })

	out := purge()
	c.expectExists(true, keys...)
	for _, key := range keys {
		if !strings.Contains(out, "keeping "+key+": ") {
			t.Errorf("the purge does not mention %s", key)
		}
	}
	if left := c.run("find /etc/bsmtpd /var/lib/bsmtpd -type f"); strings.Count(left, "\n") != len(keys) {
		t.Errorf("the purge left more than the keys:\n%s", left)
	}
}

func TestPurgeKeepsEverythingInDoubt(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	c := newChroot(t)
	deb := c.buildDeb(harness.Program(t), "v1.0.0")
	for reason, change := range map[string]string{
		"is invalid":                        "echo nonsense >> " + configFile,
		"/srv/mail is not":                  "sed -i s,/var/lib/bsmtpd/data,/srv/mail, " + configFile,
		"uses a symbolic link":              "mv /var/lib/bsmtpd/data /srv && ln -s /srv/data /var/lib/bsmtpd",
		"has a former state":                "mkdir /var/lib/bsmtpd/data/diverged-1",
		"could not be verified":             "rm /var/lib/bsmtpd/data/identity.json",
		"is not mounted":                    "rm -r /var/lib/bsmtpd/data && echo '/dev/sdb /var/lib/bsmtpd ext4 defaults 0 0' > /etc/fstab",
		"/var/spool/bsmtpd contains mail":   "echo 'Subject: from cron' | sendmail root",
		"data/old may be an encryption key": "bsmtpd key new /var/lib/bsmtpd/data/old",
		"key_command may need it":           "bsmtpd key new /srv/key && sed -i '/^node:/a\\  encryption: {key_command: cat /srv/key}' " + configFile,
		"bsmtpd.yaml has changed":           "dpkg -r bsmtpd && echo '# mine' >> " + configFile,
		"was not checked":                   "dpkg -r bsmtpd && sed -i '$d' /etc/bsmtpd/.removed/plan",
	} {
		c.install(deb)
		c.run(quickstartOnLoopback + " && " + change)
		c.expectOutput(reason, "dpkg -P bsmtpd")
		c.expectExists(true, configFile, "/etc/bsmtpd/radius.secret")
		c.run("rm -rf /etc/bsmtpd /var/lib/bsmtpd /var/spool/bsmtpd /etc/fstab")
	}
}

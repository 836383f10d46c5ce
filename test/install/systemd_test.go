package install

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// containerMu lets one container run at a time. With --keep-unit they would share a cgroup, and remove each other's units.
var containerMu sync.Mutex

// boot starts systemd in the chroot's directory, as a container with a private network. Later commands run inside the
// container. It skips the test if this machine cannot run containers.
func (c *chroot) boot() {
	c.t.Helper()
	containerMu.Lock()
	c.t.Cleanup(containerMu.Unlock)
	options := []string{"--quiet", "--directory", c.root, "--private-network", "--register=no", "--keep-unit", "--console=pipe"}
	if out, err := exec.Command("systemd-nspawn", append(options, "/bin/true")...).CombinedOutput(); err != nil {
		c.t.Skipf("systemd-nspawn cannot run a container here: %v %s", err, out)
	}
	nspawn := exec.Command("systemd-nspawn", append(options, "--boot")...)
	nspawn.Env = append(os.Environ(), "SYSTEMD_NSPAWN_TMPFS_TMP=0") // /tmp holds the package
	if err := nspawn.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() {
		nspawn.Process.Signal(syscall.SIGTERM) // an orderly shutdown
		nspawn.Wait()
	})
	harness.Retry(c.t, "systemd has booted", func() error {
		children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", nspawn.Process.Pid))
		if c.initPID = strings.TrimSpace(string(children)); err != nil || c.initPID == "" {
			return fmt.Errorf("the container has no init process: %v", err)
		}
		// Until then, the process may still share the host's namespaces.
		if name, _ := os.ReadFile("/proc/" + c.initPID + "/comm"); string(name) != "systemd\n" {
			return fmt.Errorf("the init process is %q", name)
		}
		if out, _ := c.try("systemctl is-system-running"); out != "running\n" && out != "degraded\n" {
			return fmt.Errorf("the system is %s", out)
		}
		return nil
	})
}

// configure replaces the installed configuration.
func (c *chroot) configure(yaml string) {
	c.t.Helper()
	if err := os.WriteFile(c.root+"/etc/bsmtpd/bsmtpd.yaml", []byte(yaml), 0o640); err != nil {
		c.t.Fatal(err)
	}
}

// expectFailure runs a shell command that must fail, and checks that its output contains want.
func (c *chroot) expectFailure(want, line string) {
	c.t.Helper()
	if out, err := c.try(line); err == nil || !strings.Contains(out, want) {
		c.t.Errorf("%s: error %v, want a failure with %q in:\n%s", line, err, want, out)
	}
}

const (
	checkConfig = "bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml"
	unitState   = "systemctl show bsmtpd -p ActiveState -p StatusText"
)

// TestServiceUnderSystemd installs the package on a running systemd and configures it as the manual says.
func TestServiceUnderSystemd(t *testing.T) {
	tier.Long(t)
	harness.Need(t, "systemd-nspawn", "systemd-container")
	t.Parallel()
	c := newChroot(t, "systemd")
	c.boot() // empties /tmp
	deb := c.buildDeb(harness.Program(t), "v1.0.0")
	c.install(deb)
	c.expectOutput("ActiveState=active", unitState)
	harness.Until(t, "the server is ready", func() bool { return strings.Contains(c.run(unitState), "StatusText=ready") })
	c.run("bsmtpd account add jansen")

	// The example configuration renames the node. Its secret is at first readable only by root.
	c.run("cp /usr/share/doc/bsmtpd/deploy/bsmtpd.yaml /etc/bsmtpd/ && echo 0123456789abcdef | install -m 600 /dev/stdin /etc/bsmtpd/radius.secret")
	c.expectFailure("checked as user bsmtpd", checkConfig)
	c.expectFailure("failed", "systemctl restart bsmtpd")
	c.expectOutput("ActiveState=failed", unitState)
	c.followAdvice("journalctl --sync && journalctl -u bsmtpd")
	c.expectOutput(`renames node "node1" to "mx1"`, checkConfig)
	c.run("systemctl restart bsmtpd")
	harness.Until(t, "the renamed server has the account", func() bool {
		out, _ := c.try("bsmtpd account list")
		return strings.Contains(out, "jansen")
	})
	c.expectOutput(`"node": "mx1"`, "cat /var/lib/bsmtpd/data/identity.json")

	c.expectExists(false, "/bin/kill")
	c.run("systemctl reload bsmtpd")
	harness.Until(t, "the server has reloaded", func() bool { return strings.Contains(c.run("journalctl -u bsmtpd"), "configuration reloaded") })

	// A reload finds a secret that was replaced with the usual permissions.
	c.run("echo 0123456789abcdef | install -m 644 /dev/stdin /etc/bsmtpd/radius.secret && systemctl reload bsmtpd")
	const status = "bsmtpd status --all || true"
	harness.Until(t, "the reload has failed", func() bool { return strings.Contains(c.run(status), "chgrp") })
	c.followAdvice(status)
	c.run("systemctl reload bsmtpd")
	harness.Until(t, "the reload has succeeded", func() bool { return !strings.Contains(c.run(status), "radius.secret") })

	// The node becomes the first of two. Without the second it has no quorum, but its start succeeds.
	c.configure("node: {name: mx1, cluster: {listen: '127.0.0.1:2600'}}\n")
	c.run("bsmtpd cluster init --config /etc/bsmtpd/bsmtpd.yaml && systemctl restart bsmtpd")
	harness.Until(t, "there is a join token", func() bool { _, err := c.try("bsmtpd cluster token > token"); return err == nil })
	const second = "bsmtpd serve --data /srv/second --join 127.0.0.1:2600 --token-file /tmp/token --set node.name=mx2 --set node.cluster.listen=127.0.0.1:2601" +
		" --set smtpd.listen=127.0.0.1:0 --set relay.listen=127.0.0.1:0 --set api.address= --set login.radius.listen= --set mailbox.pop3.listen= --set mailbox.imap.listen="
	c.run("systemd-run --unit second " + second)
	harness.Until(t, "the second node votes", func() bool {
		out, _ := c.try("bsmtpd cluster status")
		return strings.Contains(out, "voter")
	})
	c.run("systemctl stop second && systemctl restart bsmtpd")
	c.expectOutput("ActiveState=active", unitState)
	c.expectOutput("StatusText=not ready", unitState)

	// A purge keeps what a member needs to return to its cluster.
	c.run("systemd-run --unit second-again " + second)
	harness.Retry(t, "the cluster has a quorum", func() error { _, err := c.try("bsmtpd domain add jansen.example --account jansen"); return err })
	c.run(`bash -c 'exec 3<>/dev/tcp/127.0.0.1/2525; for line in "HELO a.example" "MAIL FROM:<>" "RCPT TO:<info@jansen.example>" DATA "Subject: x\r\n\r\nx\r\n." QUIT; do read <&3; printf "$line\r\n" >&3; done'`)
	c.expectOutput("may contain mail", "dpkg -P bsmtpd")
	c.install(deb)
	harness.Retry(t, "the member is back", func() error { _, err := c.try("bsmtpd account add pietersen"); return err })
	c.expectOutput("info@jansen.example", "bsmtpd queue list")

	// A member cannot be renamed.
	c.configure("node: {name: mx3, cluster: {listen: '127.0.0.1:2600'}}\n")
	c.expectFailure(`belongs to node "mx1"`, checkConfig)
	c.expectFailure("failed", "systemctl restart bsmtpd")
	c.expectOutput("ActiveState=failed", unitState)
}

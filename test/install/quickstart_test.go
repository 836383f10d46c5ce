package install

import (
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// TestQuickstartUnderSystemd runs the README's three commands with the real package and the real systemctl. Package
// test/quickstart covers ACME and further nodes.
func TestQuickstartUnderSystemd(t *testing.T) {
	tier.Long(t)
	harness.Need(t, "systemd-nspawn", "systemd-container")
	t.Parallel()
	c := newChroot(t, "systemd")
	c.boot()
	c.install(c.buildDeb(harness.Program(t), "v1.0.0"))
	const quickstart = "bsmtpd quickstart mx1.example.net --postmaster postmaster@example.net --cluster mx2.example.net,mx3.example.net"
	c.expectOutput("stopped for the setup", quickstart)
	c.expectOutput("ActiveState=inactive", unitState)
	c.run("systemctl restart bsmtpd")

	harness.Until(t, "the server is ready", func() bool { _, err := c.try("bsmtpd status"); return err == nil })
	c.expectOutput("220 mx1.example.net", `bash -c 'head -1 </dev/tcp/127.0.0.1/25'`)
	c.expectOutput("admin", "bsmtpd user list")
	c.expectOutput("is valid", checkConfig)
	c.run("echo 'Subject: from cron' | sendmail postmaster@example.net")
	harness.Until(t, "the local mail has arrived", func() bool { return strings.Contains(c.run("bsmtpd history search"), "postmaster@example.net") })
	c.run("echo 'bounce: {locale: nl}' >> /etc/bsmtpd/bsmtpd.yaml")
	c.expectOutput("--join bsmtpd1_", quickstart)
	c.expectOutput("ActiveState=active", unitState)
}

package install

import (
	"regexp"
	"strings"
)

var advicePattern = regexp.MustCompile(`run\s+"(ch[^"]+)"`)

// followAdvice runs a shell command, and then the permission changes that its output suggests.
func (c *chroot) followAdvice(line string) {
	c.t.Helper()
	out, _ := c.try(line)
	matches := advicePattern.FindAllStringSubmatch(out, -1)
	if len(matches) == 0 {
		c.t.Fatalf("%s gives no advice:\n%s", line, out)
	}
	for _, m := range matches {
		c.run(m[1])
	}
}

// checkPermissionAdvice breaks the permissions of the given secret files and of the configuration, and checks that
// one round of advice repairs them.
func (c *chroot) checkPermissionAdvice(secrets ...string) {
	c.t.Helper()
	const serve = "timeout 60 bsmtpd serve --config " + configFile
	files := "'" + strings.Join(secrets, "' '") + "'"
	for _, mistake := range []struct{ files, mode, command string }{
		{files, "644", checkConfig}, {files, "600", checkConfig}, {files, "600", serve},
		{configFile, "600", serve}, {"/etc/bsmtpd", "700", checkConfig},
	} {
		c.run("chgrp root " + mistake.files + " && chmod " + mistake.mode + " " + mistake.files)
		c.followAdvice(mistake.command)
		c.expectOutput("is valid", checkConfig)
	}
}

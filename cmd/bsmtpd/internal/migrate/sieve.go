package migrate

import (
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
)

// reportSieve reports a user who has a Sieve script. maildirs are the possible paths of their mailbox, which Dovecot
// has not created if the script redirects all mail.
func (p *planner) reportSieve(m *Mailbox, maildirs []string) {
	local, _, _ := postfix.SplitAddress(m.Address)
	for _, dir := range maildirs {
		script := p.findSieveScript(m, dir)
		parent := path.Dir(path.Clean(dir))
		isInHome := path.Base(dir) == "Maildir" || path.Base(parent) == local || path.Base(parent) == m.Address
		if script == "" && isInHome {
			script = p.findSieveScript(m, parent)
		}
		if script != "" {
			p.cfg.Problemf(m.source, "sieve:"+m.Address, "%s has a Sieve script (%s), whose filters, redirects and vacation replies stop; "+
				"to leave the mailboxes in Dovecot, add --mailbox-route lmtp://HOST", m.Address, script)
			return
		}
	}
}

// findSieveScript returns a script at Dovecot's usual places in a home directory, or "". It lists the directory,
// because the link to the active script may be broken in a copy.
func (p *planner) findSieveScript(m *Mailbox, home string) string {
	for _, dir := range []string{home, path.Join(home, "sieve")} {
		names, err := p.opts.FS.List(dir) // most users have no such directory
		if errors.Is(err, fs.ErrPermission) {
			p.cfg.Notef(m.source, "%s may have a Sieve script: %v", m.Address, err)
			break
		}
		slices.Sort(names)
		for _, name := range names {
			if !strings.HasSuffix(name, ".sieve") {
				continue
			}
			if _, err := p.opts.FS.Stat(path.Join(dir, name, "cur")); err != nil { // not a mail folder
				return path.Join(dir, name)
			}
		}
	}
	return ""
}

package migrate

import (
	"path"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// DefaultHeadroom is the default of Options.Headroom.
const DefaultHeadroom = 1 << 30

// headerBytes allows for the headers that bsmtpd adds to a message that it takes over.
const headerBytes = 2 << 10

// planQueue adds each queued message to the accounts that will receive it.
func (p *planner) planQueue() error {
	if p.opts.Queue == nil {
		return nil
	}
	var held, remote int
	var listing postfix.Position
	forwards := p.forwardsByAddress()
	for m, err := range p.opts.Queue {
		if err != nil {
			return err
		}
		listing.File, p.largestMessage = m.File, max(p.largestMessage, m.Size+headerBytes)
		logins, hasRemote := map[mail.Login]bool{}, false
		for _, to := range m.Recipients {
			d := p.domainOf(to)
			if hasRemote = hasRemote || d == nil; d != nil {
				p.Takeover = true
				p.acceptQueued(d, to, listing, forwards)
				p.findAccounts(to, forwards, logins, map[string]bool{})
			}
		}
		for login := range logins {
			p.Accounts[login].QueuedBytes += m.Size + headerBytes
		}
		if m.Held {
			held++
		}
		if hasRemote {
			remote++
		}
	}
	if held > 0 {
		p.cfg.Notef(listing, "messages on hold: %d; Postfix hands them over only after postsuper -H", held)
	}
	if remote > 0 {
		p.cfg.Notef(listing, "messages with recipients in other domains: %d; keep Postfix running until it has delivered them", remote)
	}
	return nil
}

func (p *planner) forwardsByAddress() map[string]*Forward {
	forwards := map[string]*Forward{}
	for _, d := range p.Domains {
		for i := range d.Forwards {
			forwards[d.Forwards[i].From] = &d.Forwards[i]
		}
	}
	return forwards
}

// domainOf returns the planned domain that accepts an address, or nil if there is none.
func (p *planner) domainOf(address string) *Domain {
	_, name, _ := postfix.SplitAddress(address)
	if d := p.domains[name]; d != nil {
		return d
	}
	return p.parentWithSubdomains(name)
}

// baseOnServer is like base, but also applies the delimiters that only the server has.
func (p *planner) baseOnServer(local string) string {
	return p.server.delimiters.Base(mail.Address(p.base(local) + "@x"))
}

// forwardOf returns the forward for an address, or nil if there is none.
func (p *planner) forwardOf(address string, forwards map[string]*Forward) *Forward {
	local, domain, _ := postfix.SplitAddress(address)
	base := p.baseOnServer(local)
	for _, name := range []string{local, base, ""} {
		if f := forwards[name+"@"+domain]; f != nil {
			return f
		}
	}
	return nil
}

// accepts reports whether a domain has a place for the mail of one of its addresses.
func (p *planner) accepts(d *Domain, to string, forwards map[string]*Forward) bool {
	local, _, _ := postfix.SplitAddress(to)
	base := p.baseOnServer(local)
	return d.Kind != directory.KindMailbox || d.users[local] != nil || d.users[base] != nil || d.AddressRoutes[base+"@"+d.Name] != nil ||
		p.forwardOf(to, forwards) != nil || slices.Contains(d.Addresses, local)
}

// acceptQueued makes a mailbox domain accept a queued recipient that Postfix's tables no longer list.
func (p *planner) acceptQueued(d *Domain, to string, at postfix.Position, forwards map[string]*Forward) {
	local, _, _ := postfix.SplitAddress(to)
	if p.accepts(d, to, forwards) || len(d.Addresses) > directory.MaxMailboxAddresses { // see limitAddresses
		return
	}
	p.cfg.Notef(at, "%s has queued mail but no mailbox; %s", to, d.fate())
	d.Addresses = append(d.Addresses, local)
}

// findAccounts adds the planned accounts that store mail for an address to logins.
func (p *planner) findAccounts(address string, forwards map[string]*Forward, logins map[mail.Login]bool, seen map[string]bool) {
	if seen[address] {
		return
	}
	seen[address] = true
	local, _, _ := postfix.SplitAddress(address)
	base := p.baseOnServer(local)
	var login mail.Login
	if address == p.server.mailboxAddress(mail.Login(local)) {
		login = mail.Login(base)
	} else if d := p.domainOf(address); d != nil {
		if login = d.Login; login == "" {
			login = mail.Login(base)
		}
	}
	f := p.forwardOf(address, forwards)
	if p.Accounts[login] != nil && (f == nil || f.Keep) {
		logins[login] = true
	}
	if f == nil {
		return
	}
	targets := f.To
	if f.IncludesSelf {
		targets = f.Own
	}
	for _, to := range targets {
		if strings.HasPrefix(to, "@") {
			to = local + to
		}
		p.findAccounts(to, forwards, logins, seen)
	}
}

// measureMailboxes finds each mailbox on this host and adds its size to its account.
func (p *planner) measureMailboxes() {
	byPath := map[string][]*Mailbox{}
	for _, m := range p.Mailboxes {
		local, domain, _ := postfix.SplitAddress(m.Address)
		if strings.Contains(m.Address, "/") || strings.HasPrefix(local, ".") {
			p.cfg.Problemf(m.source, "mailbox:"+m.Address, "%s could name another user's folder in a path, so its mailbox is not listed for import; import it yourself", m.Address)
			continue
		}
		var candidates []string
		for _, pattern := range p.opts.Maildirs {
			if local != "" {
				candidates = append(candidates, strings.NewReplacer("%u", m.Address, "%n", local, "%d", domain).Replace(pattern))
			}
		}
		if m.configured != "" {
			candidates = append(candidates, path.Join(m.configured, "Maildir"), m.configured)
		}
		p.reportSieve(m, candidates)
		for _, name := range candidates {
			if size, err := p.mailboxSize(name); err == nil {
				m.Path, m.Bytes = name, size
				byPath[path.Clean(name)] = append(byPath[path.Clean(name)], m)
				break
			}
		}
	}
	for _, m := range p.Mailboxes {
		if users := byPath[path.Clean(m.Path)]; len(users) > 1 { // importing it would give one user's mail to another
			p.cfg.Problemf(users[1].source, "mailbox:"+users[1].Address, "%s would be the mailbox of both %s and %s, so it is not listed for import; correct --maildirs, or make one address an alias", m.Path, users[0].Address, users[1].Address)
			m.Path, m.Bytes = "", 0
			continue
		}
		p.Accounts[m.Login].MailboxBytes += m.Bytes
		if m.Path == "" {
			p.cfg.Notef(m.source, "the mailbox of %s was not found on this host (see --maildirs), so its quota does not include it", m.Address)
		}
	}
}

// mailboxSize estimates the bytes that a Maildir++ directory or an mbox file needs in bsmtpd.
func (p *planner) mailboxSize(name string) (int64, error) {
	info, err := p.opts.FS.Stat(name)
	if err != nil {
		return 0, err
	}
	if info.Mode().IsRegular() {
		return withCRLF(info.Size()), nil
	}
	if _, err := p.opts.FS.Stat(path.Join(name, "new")); err != nil {
		return 0, err
	}
	entries, err := p.opts.FS.List(name)
	total := p.folderSize(name)
	for _, entry := range entries {
		if strings.HasPrefix(entry, ".") {
			total += p.folderSize(path.Join(name, entry))
		}
	}
	return total, err
}

// folderSize skips what it cannot read, because Dovecot may be moving the files. The mailbox import checks the
// quota again.
func (p *planner) folderSize(dir string) (total int64) {
	for _, sub := range []string{"cur", "new"} {
		names, _ := p.opts.FS.List(path.Join(dir, sub))
		for _, name := range names {
			_, w, _ := strings.Cut(name, ",W=") // Dovecot's size with CRLF line endings
			w = w[:strings.IndexAny(w+",", ",:")]
			if n, err := strconv.ParseUint(w, 10, 32); err == nil {
				total += int64(n)
			} else if info, err := p.opts.FS.Stat(path.Join(dir, sub, name)); err == nil {
				total += withCRLF(info.Size())
			}
		}
	}
	return total
}

// withCRLF estimates the size of a file after its line endings become CRLF.
func withCRLF(size int64) int64 { return size + size/20 }

// quotaFor returns the quota for an account that already stores used bytes, rounded up to whole MiB. pending
// reports whether mail from the old server is still to come.
func (p *Plan) quotaFor(a *Account, used int64) (quota int64, pending bool) {
	const mib = 1 << 20
	need := max(used, a.MailboxBytes) + a.QueuedBytes + p.headroom
	isPushed := func(d *Domain) bool { return d.Kind == directory.KindPush && p.Accounts[d.Login] == a }
	if a.MailboxBytes > 0 && a.Owner == "" && slices.ContainsFunc(p.Domains, isPushed) {
		need += need / 9 // the mailbox leaves a tenth to pushed mail
	}
	return min((need+mib-1)/mib*mib, directory.MaxQuota), a.QueuedBytes > 0 || a.MailboxBytes > used
}

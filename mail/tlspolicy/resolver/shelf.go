package resolver

import (
	"encoding/json"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail/tlspolicy"
)

// A policy that a restart forgets is a chance for whoever waits for one: he takes away the domain's
// record, and nobody asks for its policy. So each is a file, named by its domain. See
// doc/design/delivery.md for why it is no row.

const (
	maxFileBytes = 4 * tlspolicy.MaxPolicyBytes // as JSON
	maxFileName  = 200                          // longer domains are not kept
)

// shelf is the folder of the policies.
func (b *Book) shelf() string { return b.deps.Host.FS.PathJoin(b.deps.Dir, "policies") }

// readShelf takes what stands in the folder.
func (b *Book) readShelf() {
	if b.deps.Dir == "" {
		return
	}
	fs, dir := b.deps.Host.FS, b.shelf()
	names, err := fs.List(dir)
	if err != nil {
		return // nobody has made it yet; put says what is wrong otherwise
	}
	var gone []string
	for _, name := range names {
		p := &page{}
		text, err := host.ReadFile(fs, fs.PathJoin(dir, name), maxFileBytes)
		if err == nil {
			err = json.Unmarshal(text, p)
		}
		if err == nil {
			p.policy, err = tlspolicy.ParsePolicy(p.Text)
		}
		if err != nil || p.Domain != name || !p.holds(time.Now()) {
			gone = append(gone, name)
			continue
		}
		b.held[name] = p
	}
	b.drop(append(gone, b.thin()...))
}

// put writes a policy down.
func (b *Book) put(p *page) {
	if b.deps.Dir == "" || len(p.Domain) > maxFileName || strings.HasPrefix(p.Domain, ".") {
		return
	}
	fs, dir := b.deps.Host.FS, b.shelf()
	text, err := json.Marshal(p)
	if err == nil {
		err = fs.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = host.WriteFile(fs, fs.PathJoin(dir, p.Domain), text)
	}
	if err != nil {
		b.deps.Log.Warn("cannot save MTA-STS policy; it will be lost on restart", "domain", p.Domain, "folder", dir, "error", err)
	}
}

// drop removes the files of policies that have ended.
func (b *Book) drop(domains []string) {
	if b.deps.Dir == "" {
		return
	}
	for _, d := range domains {
		b.deps.Host.FS.Remove(b.deps.Host.FS.PathJoin(b.shelf(), d))
	}
}

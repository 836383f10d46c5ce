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

// cacheDir is the folder of the policies.
func (r *Resolver) cacheDir() string { return r.deps.Host.FS.PathJoin(r.deps.Dir, "policies") }

// loadPolicies takes what stands in the folder.
func (r *Resolver) loadPolicies() {
	if r.deps.Dir == "" {
		return
	}
	fs, dir := r.deps.Host.FS, r.cacheDir()
	names, err := fs.List(dir)
	if err != nil {
		return // nobody has made it yet; put says what is wrong otherwise
	}
	var stale []string
	for _, name := range names {
		e := &cacheEntry{}
		data, err := host.ReadFile(fs, fs.PathJoin(dir, name), maxFileBytes)
		if err == nil {
			err = json.Unmarshal(data, e)
		}
		if err == nil {
			e.policy, err = tlspolicy.ParseSTSPolicy(e.Text)
		}
		if err != nil || e.Domain != name || !e.isValid(time.Now()) {
			stale = append(stale, name)
			continue
		}
		r.cache[name] = e
	}
	r.removePolicyFiles(append(stale, r.evict()...))
}

// savePolicy writes a policy down.
func (r *Resolver) savePolicy(e *cacheEntry) {
	if r.deps.Dir == "" || len(e.Domain) > maxFileName || strings.HasPrefix(e.Domain, ".") {
		return
	}
	fs, dir := r.deps.Host.FS, r.cacheDir()
	data, err := json.Marshal(e)
	if err == nil {
		err = fs.MkdirAll(dir, 0o700)
	}
	if err == nil {
		err = host.WriteFile(fs, fs.PathJoin(dir, e.Domain), data)
	}
	if err != nil {
		r.deps.Log.Warn("cannot save MTA-STS policy; it will be lost on restart", "domain", e.Domain, "folder", dir, "error", err)
	}
}

// removePolicyFiles removes the files of policies that have ended.
func (r *Resolver) removePolicyFiles(domains []string) {
	if r.deps.Dir == "" {
		return
	}
	for _, d := range domains {
		r.deps.Host.FS.Remove(r.deps.Host.FS.PathJoin(r.cacheDir(), d))
	}
}

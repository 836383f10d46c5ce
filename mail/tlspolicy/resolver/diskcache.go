package resolver

import (
	"encoding/json"
	"strings"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail/tlspolicy"
)

// Each MTA-STS policy is cached in a file named after its domain. If a restart lost the policy, an attacker could
// suppress the domain's TXT record and the policy would not be fetched again. See doc/design/delivery.md for why
// the cache is not in the state store.

const (
	maxFileBytes = 4 * tlspolicy.MaxPolicyBytes // allows for JSON encoding
	maxFileName  = 200                          // policies of longer domains are not saved
)

// cacheDir returns the directory of the policy files.
func (r *Resolver) cacheDir() string { return r.deps.Host.FS.PathJoin(r.deps.Dir, "policies") }

// loadPolicies fills the cache from disk and removes invalid or expired files.
func (r *Resolver) loadPolicies() {
	if r.deps.Dir == "" {
		return
	}
	fs, dir := r.deps.Host.FS, r.cacheDir()
	names, err := fs.List(dir)
	if err != nil {
		return // not created yet; savePolicy logs any other problem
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

// savePolicy writes a policy to the disk cache.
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

// removePolicyFiles deletes the cached policy files of the given domains.
func (r *Resolver) removePolicyFiles(domains []string) {
	if r.deps.Dir == "" {
		return
	}
	for _, d := range domains {
		r.deps.Host.FS.Remove(r.deps.Host.FS.PathJoin(r.cacheDir(), d))
	}
}

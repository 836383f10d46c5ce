package filter

import (
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxCachedRules bounds the rules that are kept: some 5 MB.
const maxCachedRules = 16384

// rulesCache are the rules of customers whose mail came since the rows last changed, and the key
// that signs summaries.
type rulesCache struct {
	mu      sync.RWMutex // guards the rest; no rows are read under it
	version uint64       // the version that they belong to
	rules   map[policy.Scope]*policy.Rules
	key     *policy.Key
}

func (c *rulesCache) invalidate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rules, c.key = nil, nil
}

// rulesFor are those by which mail for an address is judged.
func (f *Filter) rulesFor(d directory.Destination) (*policy.Rules, error) {
	scope := policy.Scope{Login: d.Account.Login}
	if d.Domain != nil {
		scope.Domain = d.Domain.Name
	}
	version, cfg, c := f.deps.Version(), f.config.Load(), &f.rulesCache // before the rows: what is read after it is of this version or newer
	c.mu.RLock()
	r := c.rules[scope]
	cached := r != nil && c.version == version
	c.mu.RUnlock()
	if cached {
		return r, nil
	}
	account, err := f.deps.Policy.Settings(policy.Scope{Login: scope.Login})
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	layers := []policy.Settings{account, cfg.defaults}
	if scope.Domain != "" {
		domain, err := f.deps.Policy.Settings(scope)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		layers = append([]policy.Settings{domain}, layers...)
	}
	rules := policy.Resolve(layers...)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resetIfStale(version)
	if c.version == version && f.config.Load() == cfg { // else forget may have been there
		c.rules[scope] = &rules
	}
	return &rules, nil
}

// DigestEnabled reports whether an account wants to hear of what is kept from it.
func (f *Filter) DigestEnabled(login mail.Login) (bool, error) {
	account, err := f.deps.Policy.Settings(policy.Scope{Login: login})
	if err != nil && mail.KindOf(err) != mail.Broken {
		return false, err
	}
	setting, err := policy.LookupSetting("digest")
	v, _ := setting.Effective(account, f.config.Load().defaults)
	return v != policy.Off, err
}

// ReleaseRestriction says whether an account may release a message from its quarantine itself.
func (f *Filter) ReleaseRestriction(m *spool.Message) (policy.Restriction, error) {
	var to []mail.Address
	for _, r := range m.To {
		to = append(to, r.Address)
	}
	return f.deps.Policy.ReleaseRestriction(m.Queue.Login(), to, m.PrependHeaders, f.Defaults())
}

// resetIfStale forgets what belongs to an older version.
func (c *rulesCache) resetIfStale(version uint64) {
	if version > c.version || c.rules == nil || len(c.rules) >= maxCachedRules {
		c.rules, c.key, c.version = map[policy.Scope]*policy.Rules{}, nil, max(c.version, version)
	}
}

// signingKey signs summaries; nil: there is none yet.
func (f *Filter) signingKey() (*policy.Key, error) {
	version, c := f.deps.Version(), &f.rulesCache
	c.mu.RLock()
	key, cached := c.key, c.version == version
	c.mu.RUnlock()
	if cached && key != nil {
		return key, nil
	}
	keys, err := f.deps.Policy.Keys()
	if err != nil || len(keys) == 0 || len(keys[0].Secret) < policy.MinSecretBytes {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.resetIfStale(version)
	if c.version == version {
		c.key = &keys[0]
	}
	return &keys[0], nil
}

// Defaults are the provider's wishes, for whoever says nothing else.
func (f *Filter) Defaults() policy.Settings { return f.config.Load().defaults }

package filter

import (
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxWishes bounds the rules that are kept: some 5 MB.
const maxWishes = 16384

// wishes are the rules of customers whose mail came since the rows last changed, and the key
// that signs summaries.
type wishes struct {
	mu    sync.RWMutex // guards the rest; no rows are read under it
	at    uint64       // the version that they belong to
	rules map[policy.Whose]*policy.Rules
	key   *policy.Key
}

func (w *wishes) forget() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.rules, w.key = nil, nil
}

// rulesOf are those by which mail for an address is judged.
func (f *Filter) rulesOf(d directory.Destination) (*policy.Rules, error) {
	whose := policy.Whose{Login: d.Account.Login}
	if d.Domain != nil {
		whose.Domain = d.Domain.Name
	}
	version, set, w := f.deps.Version(), f.set.Load(), &f.wishes // before the rows: what is read after it is of this version or newer
	w.mu.RLock()
	r := w.rules[whose]
	known := r != nil && w.at == version
	w.mu.RUnlock()
	if known {
		return r, nil
	}
	account, err := f.deps.Policy.Of(policy.Whose{Login: whose.Login})
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	layers := []policy.Settings{account, set.defaults}
	if whose.Domain != "" {
		own, err := f.deps.Policy.Of(whose)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		layers = append([]policy.Settings{own}, layers...)
	}
	rules := policy.Resolve(layers...)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fit(version)
	if w.at == version && f.set.Load() == set { // else forget may have been there
		w.rules[whose] = &rules
	}
	return &rules, nil
}

// Digests reports whether an account wants to hear of what is kept from it.
func (f *Filter) Digests(login mail.Login) (bool, error) {
	account, err := f.deps.Policy.Of(policy.Whose{Login: login})
	if err != nil && mail.KindOf(err) != mail.Broken {
		return false, err
	}
	setting, err := policy.Find("digest")
	v, _ := setting.InForce(account, f.set.Load().defaults)
	return v != policy.Off, err
}

// Barred says whether an account may release a message from its quarantine itself.
func (f *Filter) Barred(m *spool.Message) (policy.Barred, error) {
	var to []mail.Address
	for _, r := range m.To {
		to = append(to, r.Address)
	}
	return f.deps.Policy.Barred(m.Queue.Login(), to, m.PrependHeaders, f.Defaults())
}

// fit forgets what belongs to an older version.
func (w *wishes) fit(version uint64) {
	if version > w.at || w.rules == nil || len(w.rules) >= maxWishes {
		w.rules, w.key, w.at = map[policy.Whose]*policy.Rules{}, nil, max(w.at, version)
	}
}

// newestKey signs summaries; nil: there is none yet.
func (f *Filter) newestKey() (*policy.Key, error) {
	version, w := f.deps.Version(), &f.wishes
	w.mu.RLock()
	key, known := w.key, w.at == version
	w.mu.RUnlock()
	if known && key != nil {
		return key, nil
	}
	keys, err := f.deps.Policy.Keys()
	if err != nil || len(keys) == 0 || len(keys[0].Secret) < policy.MinSecret {
		return nil, err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fit(version)
	if w.at == version {
		w.key = &keys[0]
	}
	return &keys[0], nil
}

// Defaults are the provider's wishes, for whoever says nothing else.
func (f *Filter) Defaults() policy.Settings { return f.set.Load().defaults }

package filter

import (
	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// maxCachedRules limits each generation of the rules cache to about 5 MB.
const maxCachedRules = 16384

// rulesFor returns the filter rules for a destination, resolved from the domain's, the account's and the default
// settings.
func (f *Filter) rulesFor(d directory.Destination) (*policy.Rules, error) {
	scope := policy.Scope{Login: d.Account.Login}
	if d.Domain != nil {
		scope.Domain = d.Domain.Name
	}
	cfg := f.config.Load()
	return cfg.rules.Load(f.deps.Version(), scope, func() (*policy.Rules, bool, error) {
		layers, err := f.deps.Policy.Layers(scope, cfg.defaults)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, false, err
		}
		rules := policy.Resolve(layers...)
		return &rules, true, nil
	})
}

// DigestEnabled reports whether an account receives the quarantine digest. A user mailbox has its owner's setting.
func (f *Filter) DigestEnabled(login mail.Login) (bool, error) {
	login, err := f.deps.Directory.Customer(login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return false, err
	}
	account, err := f.deps.Policy.Settings(policy.Scope{Login: login})
	if err != nil && mail.KindOf(err) != mail.Broken {
		return false, err
	}
	setting, err := policy.LookupSetting("digest")
	v, _ := setting.Effective(account, f.config.Load().defaults)
	return v != policy.Off, err
}

// ReleaseRestriction returns the restriction, if any, that prevents the account from releasing a quarantined
// message.
func (f *Filter) ReleaseRestriction(m *spool.Message) (policy.Restriction, error) {
	var to []mail.Address
	for _, r := range m.To {
		to = append(to, r.Address)
	}
	return f.deps.Policy.ReleaseRestriction(m.Queue.Login(), to, m.PrependHeaders, f.Defaults())
}

// signingKey returns the key that signs summary headers, or nil if there is none yet.
func (f *Filter) signingKey() (*policy.Key, error) {
	return f.summaryKey.Load(f.deps.Version(), struct{}{}, func() (*policy.Key, bool, error) {
		keys, err := f.deps.Policy.Keys()
		if err != nil || len(keys) == 0 || len(keys[0].Secret) < policy.MinSecretBytes {
			return nil, false, err
		}
		return &keys[0], true, nil
	})
}

// Signer returns the signer for mail that was stored without a summary header. If the keys cannot be read, it logs
// the error and returns nil, because mail must still be delivered.
func (f *Filter) Signer() *policy.Signer {
	signer, err := f.summarySigner.Load(f.deps.Version(), struct{}{}, func() (*policy.Signer, bool, error) {
		signer, err := f.deps.Policy.Signer()
		return signer, err == nil && signer.IsComplete(), err
	})
	if err != nil {
		f.deps.Log.Error("cannot read the filter keys; delivering mail without the "+policy.SummaryHeader+" header", "error", err)
		return nil
	}
	return signer
}

// Defaults returns the provider's default filter settings.
func (f *Filter) Defaults() policy.Settings { return f.config.Load().defaults }

package policy

import (
	"fmt"
	"maps"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

func (s Scope) key() []byte {
	key := append([]byte(settingsPrefix), s.Login...)
	if s.Domain == "" {
		return key
	}
	return append(append(key, '/'), s.Domain...) // a login has no slash
}

// Put is the command that changes the filter settings of an account or domain. It affects only the keys in Set. An
// empty value removes a setting.
type Put struct {
	Scope Scope    `cbor:"1,keyasint"`
	Set   Settings `cbor:"2,keyasint"`
	By    string   `cbor:"3,keyasint"`
}

// Result implements command.WithResult.
func (Put) Result() (_ PutResult) { return }

// MinProtocol returns the lowest protocol version that supports all settings in c.
func (c Put) MinProtocol() int { return c.Set.MinProtocol() }

// MinProtocol returns the lowest protocol version that supports all settings and account defaults in s.
func (s Settings) MinProtocol() (version int) {
	for key := range s { //deterministic: the greatest of them
		setting, _ := LookupSetting(strings.TrimPrefix(key, accountDefaultPrefix))
		version = max(version, setting.MinVersion)
	}
	return version
}

// PutResult holds the settings before and after a Put.
type PutResult struct {
	Before Settings `cbor:"1,keyasint,omitempty"`
	After  Settings `cbor:"2,keyasint,omitempty"`
}

// Apply changes the settings. The caller must check that the account or domain exists.
func (c Put) Apply(tx kv.Tx) (PutResult, error) {
	set, err := c.Set.Canonical()
	if err != nil {
		return PutResult{}, &mail.Error{Kind: mail.Invalid, Err: err}
	}
	stored, err := Reader{R: tx}.StoredSettings(c.Scope)
	if mail.IsUndecodable(err) {
		stored, err = nil, nil // overwrite the undecodable record
	}
	if err != nil {
		return PutResult{}, err
	}
	before, defaults := stored.Split()
	after := maps.Clone(before)
	if after == nil {
		after = Settings{}
	}
	maps.Copy(after, set)
	maps.DeleteFunc(after, func(_, v string) bool { return v == "" })
	return PutResult{before, after}, putSettings(tx, c.Scope, after.withDefaults(defaults))
}

func putSettings(tx kv.Tx, scope Scope, s Settings) error {
	if len(s) == 0 {
		return tx.Delete(scope.key())
	}
	return tx.Set(scope.key(), kv.Encode(s))
}

// DeleteSettings deletes the settings of a domain, or of an account and all its domains.
func DeleteSettings(tx kv.Tx, scope Scope) error {
	if scope.Domain == "" {
		if err := kv.DeletePrefix(tx, append(scope.key(), '/')); err != nil {
			return err
		}
	}
	// domains' activation records were deleted with the domains, before the account
	return kv.DeleteKeys(tx, [][]byte{scope.key(), scope.EnforcedKey()})
}

// Reader reads filter settings and signing keys from the state store.
type Reader struct{ R kv.Reader }

// Settings returns the settings stored for an account or domain, or nil if there are none.
func (r Reader) Settings(scope Scope) (Settings, error) {
	stored, err := r.StoredSettings(scope)
	own, _ := stored.Split()
	return own, err
}

// StoredSettings is like Settings, but includes the account defaults; see Settings.Split.
func (r Reader) StoredSettings(scope Scope) (Settings, error) {
	v, err := r.R.Get(scope.key())
	if err != nil || v == nil {
		return nil, err
	}
	var s Settings
	if err := kv.Decode(v, &s); err != nil {
		return nil, &mail.Error{Op: "filter", Kind: mail.Broken, Err: fmt.Errorf("the filter settings of %s are damaged: %w", scope, err)}
	}
	return s, nil
}

// String returns "domain NAME" or "account LOGIN".
func (s Scope) String() string {
	if s.Domain != "" {
		return "domain " + string(s.Domain)
	}
	return "account " + string(s.Login)
}

// String formats the settings as space-separated KEY=VALUE pairs.
func (s Settings) String() string {
	var out []string
	for _, setting := range AllSettings() {
		if v := s[setting.Key]; v != "" {
			out = append(out, setting.Key+"="+v)
		}
	}
	return strings.Join(out, " ")
}

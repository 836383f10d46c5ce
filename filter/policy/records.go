package policy

import (
	"fmt"
	"maps"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// The rows of this package.
//
//	f/<login>           Settings of an account
//	f/<login>/<domain>  Settings of one of its domains
//	fk/<number>         Key of the summary header (key.go)
//	fl/…                see recipient_list.go
const (
	settingsPrefix   = "f/"
	signingKeyPrefix = "fk/"
)

func (s Scope) key() []byte {
	key := append([]byte(settingsPrefix), s.Login...)
	if s.Domain == "" {
		return key
	}
	return append(append(key, '/'), s.Domain...) // a login has no slash
}

// Put changes the settings of an account or domain: those that it names, and no others. An
// empty value takes a setting back.
type Put struct {
	Scope Scope    `cbor:"1,keyasint"`
	Set   Settings `cbor:"2,keyasint"`
	By    string   `cbor:"3,keyasint"`
}

// Result implements command.WithResult.
func (Put) Result() (_ PutResult) { return }

// MinProtocol is the level of the builds that know all that it names.
func (c Put) MinProtocol() (version int) {
	for key := range c.Set { //deterministic: the greatest of them
		setting, _ := LookupSetting(key)
		version = max(version, setting.MinVersion)
	}
	return version
}

// PutResult says what the settings were, and what they are.
type PutResult struct {
	Before Settings `cbor:"1,keyasint,omitempty"`
	After  Settings `cbor:"2,keyasint,omitempty"`
}

// Apply makes the change. Whether there is such an account or domain is its caller's to know.
func (c Put) Apply(tx kv.Tx) (PutResult, error) {
	set, err := c.Set.Canonical()
	if err != nil {
		return PutResult{}, &mail.Error{Kind: mail.Invalid, Err: err}
	}
	before, err := Reader{R: tx}.Settings(c.Scope)
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		before, err = nil, nil // made anew
	}
	if err != nil {
		return PutResult{}, err
	}
	after := maps.Clone(before)
	if after == nil {
		after = Settings{}
	}
	maps.Copy(after, set)
	maps.DeleteFunc(after, func(_, v string) bool { return v == "" })
	return PutResult{before, after}, putSettings(tx, c.Scope, after)
}

func putSettings(tx kv.Tx, scope Scope, s Settings) error {
	if len(s) == 0 {
		return tx.Delete(scope.key())
	}
	return tx.Set(scope.key(), kv.Encode(s))
}

// DeleteSettings removes the settings of a domain, or of an account with all its domains.
func DeleteSettings(tx kv.Tx, scope Scope) error {
	if scope.Domain == "" {
		if err := kv.DeletePrefix(tx, append(scope.key(), '/')); err != nil {
			return err
		}
	}
	return kv.DeleteKeys(tx, [][]byte{scope.key(), scope.EnforcedKey()}) // an account's domains have left before it
}

// Reader reads settings.
type Reader struct{ R kv.Reader }

// Settings are the wishes of an account or domain; nil: it has none.
func (r Reader) Settings(scope Scope) (Settings, error) {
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

// String names whose settings they are.
func (s Scope) String() string {
	if s.Domain != "" {
		return "domain " + string(s.Domain)
	}
	return "account " + string(s.Login)
}

// String is the settings as a person types them.
func (s Settings) String() string {
	var out []string
	for _, setting := range AllSettings() {
		if v := s[setting.Key]; v != "" {
			out = append(out, setting.Key+"="+v)
		}
	}
	return strings.Join(out, " ")
}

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
//	fl/…                see listed.go
const (
	settingsRows = "f/"
	keyRows      = "fk/"
)

func (w Whose) key() []byte {
	key := append([]byte(settingsRows), w.Login...)
	if w.Domain == "" {
		return key
	}
	return append(append(key, '/'), w.Domain...) // a login has no slash
}

// Put changes the settings of an account or domain: those that it names, and no others. An
// empty value takes a setting back.
type Put struct {
	Whose Whose    `cbor:"1,keyasint"`
	Set   Settings `cbor:"2,keyasint"`
	By    string   `cbor:"3,keyasint"`
}

// Result implements command.WithResult.
func (Put) Result() (_ Changed) { return }

// MinProtocol is the level of the builds that know all that it names.
func (c Put) MinProtocol() (level int) {
	for key := range c.Set { //deterministic: the greatest of them
		setting, _ := Find(key)
		level = max(level, setting.Since)
	}
	return level
}

// Changed says what the settings were, and what they are.
type Changed struct {
	Before Settings `cbor:"1,keyasint,omitempty"`
	After  Settings `cbor:"2,keyasint,omitempty"`
}

// Apply makes the change. Whether there is such an account or domain is its caller's to know.
func (c Put) Apply(tx kv.Tx) (Changed, error) {
	set, err := c.Set.Canonical()
	if err != nil {
		return Changed{}, &mail.Error{Kind: mail.Invalid, Err: err}
	}
	before, err := Reader{R: tx}.Of(c.Whose)
	if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		before, err = nil, nil // made anew
	}
	if err != nil {
		return Changed{}, err
	}
	after := maps.Clone(before)
	if after == nil {
		after = Settings{}
	}
	maps.Copy(after, set)
	maps.DeleteFunc(after, func(_, v string) bool { return v == "" })
	return Changed{before, after}, put(tx, c.Whose, after)
}

func put(tx kv.Tx, w Whose, s Settings) error {
	if len(s) == 0 {
		return tx.Delete(w.key())
	}
	return tx.Set(w.key(), kv.Encode(s))
}

// Forget removes the settings of a domain, or of an account with all its domains.
func Forget(tx kv.Tx, w Whose) error {
	if w.Domain == "" {
		if err := kv.DeletePrefix(tx, append(w.key(), '/')); err != nil {
			return err
		}
	}
	return kv.DeleteKeys(tx, [][]byte{w.key(), w.EnforcedKey()}) // an account's domains have left before it
}

// Reader reads settings.
type Reader struct{ R kv.Reader }

// Of are the wishes of an account or domain; nil: it has none.
func (r Reader) Of(w Whose) (Settings, error) {
	v, err := r.R.Get(w.key())
	if err != nil || v == nil {
		return nil, err
	}
	var s Settings
	if err := kv.Decode(v, &s); err != nil {
		return nil, &mail.Error{Op: "filter", Kind: mail.Broken, Err: fmt.Errorf("the filter settings of %s are damaged: %w", w, err)}
	}
	return s, nil
}

// String names whose settings they are.
func (w Whose) String() string {
	if w.Domain != "" {
		return "domain " + string(w.Domain)
	}
	return "account " + string(w.Login)
}

// String is the settings as a person types them.
func (s Settings) String() string {
	var out []string
	for _, setting := range All() {
		if v := s[setting.Key]; v != "" {
			out = append(out, setting.Key+"="+v)
		}
	}
	return strings.Join(out, " ")
}

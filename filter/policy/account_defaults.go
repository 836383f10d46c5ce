package policy

import (
	"cmp"
	"maps"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// A release may give new accounts a better default than existing ones, which must not change. Such account defaults
// rank below the provider's filter.defaults. They are stored with the account's settings, so moves and backups include
// them, but they are not settings: nobody can change them, and resetting a setting returns to them.
// A domain that becomes a backup MX gets defaults in the same way.

// AccountDefaultsVersion is the protocol version from which new accounts get account defaults.
const AccountDefaultsVersion = 23

// accountDefaultPrefix precedes the key of an account default in the stored settings.
const accountDefaultPrefix = "default:"

// NewAccountDefaults returns the account defaults of an account that is created now.
func NewAccountDefaults() Settings { return Settings{KeyJunk: On} }

// BackupMXDefaults returns the defaults of a domain that becomes a backup MX now. Its server has no login events, so
// WhenOnline would never verify a recipient.
func BackupMXDefaults() Settings { return Settings{KeyRecipients: WhenReachable} }

// Split separates the result of Reader.StoredSettings into the settings and the account defaults. Each is nil if empty.
func (s Settings) Split() (own, defaults Settings) {
	for stored, value := range s { //deterministic: each by itself
		key, isDefault := strings.CutPrefix(stored, accountDefaultPrefix)
		part := &own
		if isDefault {
			part = &defaults
		}
		if *part == nil {
			*part = Settings{}
		}
		(*part)[key] = value
	}
	return own, defaults
}

// withDefaults reverses Split.
func (s Settings) withDefaults(defaults Settings) Settings {
	stored := Settings{}
	maps.Copy(stored, s)
	for key, value := range defaults { //deterministic: each by itself
		stored[accountDefaultPrefix+key] = value
	}
	return stored
}

// InitAccount stores the account defaults of an account that has just been created, and so has no settings.
func InitAccount(tx kv.Tx, login mail.Login, defaults Settings) error {
	return putSettings(tx, Scope{Login: login}, Settings{}.withDefaults(defaults))
}

// SetDefaults replaces the stored defaults of a scope, and keeps its settings.
func SetDefaults(tx kv.Tx, scope Scope, defaults Settings) error {
	own, err := Reader{R: tx}.Settings(scope)
	if err != nil {
		return err
	}
	return putSettings(tx, scope, own.withDefaults(defaults))
}

// Layers returns the settings that apply to a scope, in order of decreasing precedence: the domain's if it has one, the
// account's, and the provider's defaults on top of the stored ones. After an error of kind mail.Broken, the layers are
// valid except that the damaged one is empty.
func (r Reader) Layers(scope Scope, provider Settings) (layers []Settings, damage error) {
	scopes := []Scope{scope}
	if scope.Domain != "" {
		scopes = append(scopes, Scope{Login: scope.Login})
	}
	defaults, damage := r.clusterDefaults()
	if damage != nil && mail.KindOf(damage) != mail.Broken {
		return nil, damage
	}
	for _, s := range scopes {
		stored, err := r.StoredSettings(s)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		damage = cmp.Or(damage, err)
		own, storedDefaults := stored.Split()
		layers = append(layers, own)
		maps.Copy(defaults, storedDefaults) // those of clusters, accounts and domains have different keys
	}
	for key, value := range provider { //deterministic: each by itself
		if value != "" {
			defaults[key] = value
		}
	}
	return append(layers, defaults), damage
}

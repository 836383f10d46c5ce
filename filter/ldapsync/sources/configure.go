package sources

import (
	"encoding/json"
	"errors"

	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Configure is the command that sets a domain's source. The addresses that are already listed when a domain gets a
// source become its manual entries. A sync in progress is discarded.
type Configure struct {
	Key      Key      `cbor:"1,keyasint"`
	Settings Settings `cbor:"2,keyasint"` // with a BindDN and no Password, the stored password is kept if that is safe
	By       string   `cbor:"3,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Configure) NoResult() {}

// Apply stores the source.
func (c Configure) Apply(tx kv.Tx, now mail.Time) error {
	d, err := directory.Reader{R: tx}.Domain(c.Key.Domain)
	if err != nil {
		return err
	}
	if d == nil || d.Login != c.Key.Login {
		return mail.Failf(mail.NotFound, "there is no domain %s", c.Key.Domain)
	}
	old, err := Reader{tx}.Source(c.Key)
	if err != nil {
		return err
	}
	if old == nil {
		old = new(Source)
		listed, err := learned.Reader{R: tx}.ListedRecipients(c.Key.Login, c.Key.Domain)
		if err := errors.Join(err, Delete(tx, c.Key), putLocals(tx, c.Key.at(manualPrefix), listed)); err != nil {
			return err
		}
	}
	s := Source{Key: c.Key, Settings: c.Settings, Status: old.Status}
	s.Status.Started, s.Status.Finished, s.Status.Reconfigured = 0, 0, true
	// The password stays with its server. A customer or partner also cannot run other searches with a password that
	// somebody else has entered. An operator who only adjusts a customer's source does not lift its restrictions.
	sameServer := s.Settings.Server == old.Settings.Server
	if s.Settings.Password == "" && sameServer && (s.Settings.SetBy == old.Settings.SetBy || s.Settings.SetBy == directory.RouteByOperator) {
		s.Settings.Password, s.Settings.SetBy = old.Settings.Password, old.Settings.SetBy
	}
	if s.Settings.Server.BindDN != "" && s.Settings.Password == "" {
		return mail.InvalidField("password", "enter the bind password; a stored one is kept only if you entered it, and the URL, TLS settings and bind DN are unchanged")
	}
	if err := table.Put(tx, c.Key.at(sourcePrefix), s); err != nil {
		return err
	}
	server := s.Settings.Server
	return audit(tx, now, c.By, "ldap set", c.Key, map[string]any{"url": server.URL, "no_tls": server.NoTLS, "login_address": server.LoginAddress,
		"ca": server.CA != "", "fingerprint": server.Fingerprint, "bind_dn": server.BindDN, "password_set": c.Settings.Password != "",
		"base_dn": s.Settings.BaseDN, "filter": s.Settings.Filter, "attributes": s.Settings.Attributes, "interval": s.Settings.Interval.String()})
}

// Remove is the command that deletes a domain's source. The recipient list stays as it is.
type Remove struct {
	Key Key    `cbor:"1,keyasint"`
	By  string `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Remove) NoResult() {}

// Apply deletes the source.
func (c Remove) Apply(tx kv.Tx, now mail.Time) error {
	s, err := Reader{tx}.Require(c.Key)
	if err != nil {
		return err
	}
	return errors.Join(Delete(tx, c.Key), audit(tx, now, c.By, "ldap remove", c.Key, map[string]any{"url": s.Settings.Server.URL}))
}

// Require is Source, but returns mail.NotFound if the domain has no source.
func (r Reader) Require(k Key) (*Source, error) {
	s, err := r.Source(k)
	if s == nil && err == nil {
		err = mail.Failf(mail.NotFound, "the recipient list of %s is not synced from LDAP; to set that up: bsmtpd recipients ldap set %[1]s", k.Domain)
	}
	return s, err
}

func audit(tx kv.Tx, now mail.Time, by, action string, k Key, details map[string]any) error {
	after, _ := json.Marshal(details) // cannot fail for these types
	return directory.AuditRecord{At: now, By: by, Action: action, Object: "domain/" + string(k.Domain), After: string(after)}.Apply(tx, now)
}

// MergeChange records a user's change of a recipient list in the manual entries, and returns the change to apply to
// the list. That change never removes an address that is in the directory. It is c itself if the domain has no source.
func MergeChange(tx kv.Tx, login mail.Login, c learned.ChangeRecipients) (learned.ChangeRecipients, error) {
	r, k := Reader{tx}, Key{login, c.Domain}
	if s, err := r.Source(k); s == nil || !c.Replace && len(c.Add)+len(c.Remove) == 0 {
		return c, err
	}
	synced, err1 := r.Synced(k)
	manual, err2 := r.Manual(k)
	if err := errors.Join(err1, err2); err != nil {
		return c, err
	}
	if c.Replace {
		manual, c.Add = union(c.Add, nil), union(c.Add, synced)
		return c, putLocals(tx, k.at(manualPrefix), manual)
	}
	removed := union(c.Remove, nil)
	c.Remove = without(removed, synced)
	if onlySynced := without(without(removed, c.Remove), manual); len(onlySynced) > 0 {
		return c, mail.Failf(mail.Conflict, "%s comes from the LDAP directory; remove it there, or exclude it with the search filter", learned.AddressOf(onlySynced[0], c.Domain))
	}
	return c, putLocals(tx, k.at(manualPrefix), without(union(manual, c.Add), removed))
}

// Backup holds a source for the restore of an account.
type Backup struct {
	Settings Settings `cbor:"1,keyasint"`
	Manual   []string `cbor:"2,keyasint,omitempty"`
}

// Backup returns a domain's source, or nil if it has none.
func (r Reader) Backup(k Key) (*Backup, error) {
	s, err := r.Source(k)
	if s == nil {
		return nil, err
	}
	manual, err := r.Manual(k)
	return &Backup{Settings: s.Settings, Manual: manual}, err
}

// Restore stores the source of a domain whose recipient list has been restored. Its next sync is due immediately.
func (b Backup) Restore(tx kv.Tx, k Key) error {
	listed, err := learned.Reader{R: tx}.ListedRecipients(k.Login, k.Domain)
	manual := union(b.Manual, nil)
	synced := without(listed, manual)
	return errors.Join(err, putLocals(tx, k.at(manualPrefix), manual), putLocals(tx, k.at(syncedPrefix), synced),
		table.Put(tx, k.at(sourcePrefix), Source{Key: k, Settings: b.Settings, Status: Status{Addresses: len(synced)}}))
}

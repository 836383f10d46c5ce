package wire

import (
	"time"

	"bsmtpd/mail"
)

// LDAPSettings describes the LDAP directory from which a domain's recipient list is synced.
type LDAPSettings struct {
	URL          string   `json:"url" example:"ldaps://dc1.jansen.example" doc:"ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS"`
	LoginAddress bool     `json:"login_address,omitempty" doc:"connect to the IP address of the customer's current login, or else to a fixed address; HOST then only names the certificate"`
	CA           string   `json:"ca,omitempty" doc:"PEM certificates to trust instead of the system's CAs"`
	Fingerprint  string   `json:"fingerprint,omitempty" doc:"SHA-256 fingerprint of the only certificate to accept"`
	NoTLS        bool     `json:"no_tls,omitempty" doc:"skip StartTLS, which sends the password unencrypted"`
	BindDN       string   `json:"bind_dn,omitempty" example:"bsmtpd@jansen.example" doc:"empty for an anonymous search"`
	BaseDN       string   `json:"base_dn" example:"dc=jansen,dc=example"`
	Filter       string   `json:"filter,omitempty" doc:"search filter (RFC 4515); by default, all entries that have one of the attributes"`
	Attributes   []string `json:"attributes,omitempty" doc:"attributes that hold addresses or local parts; by default mail, proxyAddresses and the usual alias attributes"`

	IntervalMinutes int `json:"interval_minutes,omitempty" minimum:"0" maximum:"1440" doc:"time between scheduled syncs; 60 by default"`
}

// PutLDAP is a request to set a domain's LDAP source. It replaces all settings.
type PutLDAP struct {
	LDAPSettings
	Password string `json:"password,omitempty" doc:"the bind password, which is never returned. If omitted, the stored one is kept, unless url, login_address, ca, fingerprint, no_tls or bind_dn changes, or the caller is a customer or partner who did not enter it"`
}

// SyncLDAP is a request to sync a domain's recipient list now.
type SyncLDAP struct {
	AcceptShrink bool `json:"accept_shrink,omitempty" doc:"accept a much smaller result, but none that lacks more addresses than the last sync has reported as missing"`
}

// LDAPSource is a domain's LDAP source and the outcome of its syncs.
type LDAPSource struct {
	Domain mail.Domain `json:"domain"`
	LDAPSettings

	Running   bool      `json:"running,omitempty" doc:"a sync is in progress or about to start"`
	Attempted time.Time `json:"attempted,omitzero" doc:"when the last sync began"`
	Synced    time.Time `json:"synced,omitzero" doc:"when the last successful sync began"`
	Addresses int       `json:"addresses" doc:"number of addresses that it found"`
	Problem   string    `json:"problem,omitempty" enum:"offline,internal,unreachable,tls,bind,search,truncated,too-large,catch-all,empty,shrunk" doc:"why the last finished sync kept the previous list; omitted if it succeeded"`
	Reason    string    `json:"reason,omitempty" doc:"the problem in detail, and the fix"`
	Missing   int       `json:"missing,omitempty" doc:"with the problem shrunk: number of addresses that are no longer in the directory"`

	NoEffect string `json:"no_effect,omitempty" doc:"why unlisted addresses are not rejected, and the fix"`
}

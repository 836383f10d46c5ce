// Package directory is the customer database. It stores each [Account] and [Domain] with its addresses and [Route],
// the [Presence] that login events report, and the audit log ([AuditRecord]). [Reader] queries the records and
// resolves an address to a [Destination]. The package also imports and exports accounts as CSV and JSON.
//
// The package is deterministic. Package cluster applies its commands, and package api authorizes them.
package directory

import (
	"net/netip"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// Plan is an account's subscription plan.
type Plan string

// The plans.
const (
	PlanFree Plan = "free"
	PlanPaid Plan = "paid"
)

// Access is the technology of the customer's access line.
type Access string

// The access technologies.
const (
	AccessDialup Access = "dialup"
	AccessISDN   Access = "isdn"
	AccessADSL   Access = "adsl"
)

// Locale is the language of notices to the customer.
type Locale string

// The languages.
const (
	LocaleEN Locale = "en"
	LocaleNL Locale = "nl"
)

// Account is one customer subscription, or a user mailbox that belongs to one. Its JSON form is used in the audit log and in JSON Lines files
// (import_export.go).
type Account struct {
	Login     mail.Login    `cbor:"1,keyasint" json:"login"`
	Addresses []netip.Addr  `cbor:"2,keyasint,omitempty" json:"addresses,omitempty"` // fixed IP addresses, unique across accounts
	Plan      Plan          `cbor:"3,keyasint,omitempty" json:"plan,omitempty"`
	Quota     int64         `cbor:"4,keyasint,omitempty" json:"quota,omitempty"` // bytes; 0 for the default in Limits
	Contact   mail.Address  `cbor:"5,keyasint,omitempty" json:"contact,omitempty"`
	Locale    Locale        `cbor:"6,keyasint,omitempty" json:"locale,omitempty"`
	Inactive  string        `cbor:"7,keyasint,omitempty" json:"inactive,omitempty"` // why the account is disabled; empty if active
	Access    Access        `cbor:"8,keyasint,omitempty" json:"access,omitempty"`
	Route     nexthop.Route `cbor:"9,keyasint,omitempty" json:"route,omitzero"`      // if zero, the first fixed address on port 25
	Aliases   []string      `cbor:"10,keyasint,omitempty" json:"aliases,omitempty"`  // additional local parts at the provider's domains
	Filtered  bool          `cbor:"11,keyasint,omitempty" json:"filtered,omitempty"` // the spam filter is on
	Created   mail.Time     `cbor:"12,keyasint,omitempty" json:"-"`
	Changed   mail.Time     `cbor:"13,keyasint,omitempty" json:"-"`
	Version   uint64        `cbor:"14,keyasint,omitempty" json:"version,omitempty"` // starts at 1 and increases with every change

	CustomerRoute bool `cbor:"20,keyasint,omitempty" json:"customer_route,omitempty"` // a customer or partner set Route; see RouteSetter
	PartnerRoute  bool `cbor:"21,keyasint,omitempty" json:"-"`                        // a partner set Route; implies CustomerRoute

	FallbackRoute nexthop.Route  `cbor:"22,keyasint,omitzero" json:"fallback_route,omitzero"`   // see FallbackOf
	RelayNetworks []netip.Prefix `cbor:"23,keyasint,omitempty" json:"relay_networks,omitempty"` // clients that may relay without AUTH

	MovedIn mail.Time `cbor:"24,keyasint,omitempty" json:"-"` // see LocalSince; 0 if the account was created in this cluster

	RADIUSNames []string `cbor:"25,keyasint,omitempty" json:"radius_names,omitempty"` // user names in login events, besides Login

	// These are set for a user mailbox; see user_mailbox.go.
	Owner         mail.Login     `cbor:"26,keyasint,omitempty" json:"owner,omitempty"`
	MailAddresses []mail.Address `cbor:"27,keyasint,omitempty" json:"mail_addresses,omitempty"` // its address, and then its aliases, in the owner's domains
	Removed       mail.Time      `cbor:"28,keyasint,omitempty" json:"removed,omitempty"`        // since when it has been removed but recoverable; PutAccounts sets the time

	// RemovedWithDomain is set for a mailbox that returns with the domain of its address. The state machine sets it.
	RemovedWithDomain bool `cbor:"40,keyasint,omitempty" json:"-"`

	Allowance      *Allowance `cbor:"29,keyasint,omitempty" json:"allowance,omitempty"`        // nil for the default
	NoLoginAddress bool       `cbor:"30,keyasint,omitempty" json:"no_login_address,omitempty"` // SMTP rejects Login at the provider's domains

	// SendAs lists further sender addresses: addresses, "@domain" or SendAsAny. Only an operator sets it for an
	// account. A user mailbox gets it from its owner, and only for addresses that the owner may use.
	SendAs []string `cbor:"31,keyasint,omitempty" json:"send_as,omitempty"`

	WhenFull     WhenFull    `cbor:"34,keyasint,omitempty" json:"when_full,omitempty"` // empty for the default; see Limits.DefersWhenFull
	OutageNotice OutageDelay `cbor:"32,keyasint,omitempty" json:"outage_notice,omitempty"`

	// These describe the customer, and do not affect mail.
	Name      string `cbor:"35,keyasint,omitempty" json:"name,omitempty"`
	Reference string `cbor:"36,keyasint,omitempty" json:"reference,omitempty"` // the customer number in the billing system
	Note      string `cbor:"37,keyasint,omitempty" json:"note,omitempty"`      // for staff only; see endpoint.Caller.VisibleAccount
}

// Domain is a mail domain that belongs to one account.
type Domain struct {
	Name    mail.Domain   `cbor:"1,keyasint" json:"domain"`
	Login   mail.Login    `cbor:"2,keyasint" json:"account"`
	Route   nexthop.Route `cbor:"3,keyasint,omitempty" json:"route,omitzero"` // if zero, the account's route
	Created mail.Time     `cbor:"4,keyasint,omitempty" json:"-"`
	Changed mail.Time     `cbor:"5,keyasint,omitempty" json:"-"`
	Version uint64        `cbor:"6,keyasint,omitempty" json:"version,omitempty"`

	Kind      DomainKind `cbor:"7,keyasint,omitempty" json:"kind,omitempty"`
	Addresses []string   `cbor:"8,keyasint,omitempty" json:"addresses,omitempty"` // local parts that a KindMailbox domain accepts

	CustomerRoute bool `cbor:"20,keyasint,omitempty" json:"customer_route,omitempty"` // as in Account
	PartnerRoute  bool `cbor:"21,keyasint,omitempty" json:"-"`                        // as in Account

	FallbackRoute nexthop.Route `cbor:"22,keyasint,omitzero" json:"fallback_route,omitzero"` // see FallbackOf
	Subdomains    bool          `cbor:"23,keyasint,omitempty" json:"subdomains,omitempty"`   // see Reader.DomainFor

	BackupMX bool `cbor:"24,keyasint,omitempty" json:"backup_mx,omitempty"` // MX records may prefer the customer's own server

	AddressRoutes []AddressRoute `cbor:"25,keyasint,omitempty" json:"address_routes,omitempty"`
}

// Limits holds the replicated settings that apply to accounts.
type Limits struct {
	Quota         int64 `cbor:"1,keyasint"` // default quota in bytes
	QuotaFiltered int64 `cbor:"2,keyasint"` // default quota in bytes for accounts with the spam filter on

	DeferWhenFull bool `cbor:"6,keyasint,omitempty"` // applies to accounts without an Account.WhenFull

	// SessionLifetime is how long a session stays online without any event. If it is 0, a session lasts until its
	// Stop or a restart of its access server. Settings written by builds without this field decode as 0.
	SessionLifetime time.Duration `cbor:"3,keyasint,omitempty"`

	OutageDelay time.Duration `cbor:"4,keyasint,omitempty"` // default time before an outage notice; 0 for none

	// DeletedOffset is the difference between DeletedLimit and its default. The default settings therefore omit it, and
	// need no finalized upgrade.
	DeletedOffset int64 `cbor:"7,keyasint,omitempty"`
}

// defaultDeletedLimit is the limit that a zero Limits.DeletedOffset stands for. It must never change.
const defaultDeletedLimit = 1 << 30

// SetDeletedLimit sets how many bytes of deleted mail are kept for each account.
func (l *Limits) SetDeletedLimit(bytes int64) { l.DeletedOffset = bytes - defaultDeletedLimit }

// DeletedLimit returns how many bytes of deleted mail are kept for each account.
func (l Limits) DeletedLimit() int64 { return l.DeletedOffset + defaultDeletedLimit }

// QuotaOf returns the account's effective quota in bytes.
func (l Limits) QuotaOf(a *Account) int64 {
	switch {
	case a.Quota > 0:
		return a.Quota
	case a.Filtered:
		return l.QuotaFiltered
	}
	return l.Quota
}

package wire

import (
	"time"

	"bsmtpd/mail"
)

// KnownRecipient is the verification status of an address in a customer's domain.
type KnownRecipient struct {
	Address  mail.Address `json:"address" example:"piet@jansen.example"`
	Standing string       `json:"standing" enum:"known,unknown,unasked" doc:"verification status. known: valid recipient; unknown: the customer's server reported no such user; unasked: not verified"`
	Listed   bool         `json:"listed" doc:"the address is on the customer's recipient list, which overrides callouts"`
	LDAP     bool         `json:"ldap,omitempty" doc:"the address is listed because it is in the customer's LDAP directory"`
	Since    time.Time    `json:"since,omitzero" doc:"when the customer's server first gave this result"`
	Until    time.Time    `json:"until,omitzero" doc:"when the result is due to be rechecked"`
	Words    string       `json:"words,omitempty" doc:"the server's response"`
}

// Recipients summarizes a domain's recipient list and callout results.
type Recipients struct {
	Domain  mail.Domain `json:"domain"`
	Login   mail.Login  `json:"account"`
	Listed  int         `json:"listed" doc:"number of addresses on the recipient list; 0 if there is no list"`
	Changed time.Time   `json:"changed,omitzero" doc:"when the list was last changed"`
	By      string      `json:"by,omitempty" doc:"who last changed the list"`
	Server  string      `json:"server" enum:"answers,takes-all,silent" doc:"how the customer's server responds to callouts. answers: verifies recipients; takes-all: also accepts nonexistent addresses; silent: refuses verification"`
	Since   time.Time   `json:"since,omitzero" doc:"when this behavior was first seen"`
	Until   time.Time   `json:"until,omitzero" doc:"when the server is due to be rechecked"`
	Words   string      `json:"words,omitempty" doc:"the server's response"`

	HarvestProtection bool `json:"harvest_protection,omitempty" doc:"the domain is under a directory harvest attack, so recipients that are not known to exist are deferred"`

	LDAP *LDAPSource `json:"ldap,omitempty" doc:"the directory from which the list is synced, if any"`
}

// RecipientsPatch is a request to edit a recipient list or to clear cached callout results. Addresses may be bare
// local parts.
type RecipientsPatch struct {
	Add      []string `json:"add,omitempty" maxItems:"100000"`
	Remove   []string `json:"remove,omitempty" maxItems:"100000"`
	Reset    []string `json:"reset,omitempty" maxItems:"100000" doc:"clear the cached callout results for these addresses"`
	ResetAll bool     `json:"reset_all,omitempty" doc:"clear all cached callout results"`
}

// RecipientsList is a request to replace a domain's recipient list.
type RecipientsList struct {
	Addresses []string `json:"addresses" doc:"addresses or local parts; empty for no list"`
	DryRun    bool     `json:"dry_run,omitempty" doc:"report the result without changing the list"`
}

// RecipientsChanged is the response to RecipientsPatch and RecipientsList.
type RecipientsChanged struct {
	Added   int `json:"added"`
	Removed int `json:"removed"`
	Reset   int `json:"reset"`
	Listed  int `json:"listed" doc:"number of addresses now on the list"`

	NoEffect string `json:"no_effect,omitempty" doc:"after an addition: why the list has no effect, and the fix"`
}

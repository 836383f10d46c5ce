package wire

import (
	"time"

	"bsmtpd/mail"
)

// Values of ListEntry.List.
const (
	ListBlock = "block"
	ListAllow = "allow"
)

// ListEntry is a blocklist or allowlist entry. Its JSON names are also the column names for import and export.
type ListEntry struct {
	Whom    string      `json:"whom" maxLength:"1000" doc:"a sender address, a domain (including subdomains), or a client IP address or network" example:"spammer@example.net"`
	List    string      `json:"list,omitempty" enum:"block,allow" doc:"defaults to block. An allowed sender matches only if its domain is authenticated by SPF or DKIM"`
	Account mail.Login  `json:"account,omitempty" doc:"account that the entry applies to; if empty, all accounts, or the caller's own account if it has one"`
	Domain  mail.Domain `json:"domain,omitempty" doc:"restrict the entry to this customer domain"`
	Final   bool        `json:"final,omitempty" doc:"customers cannot override the entry; only for provider-wide entries"`
	Reason  string      `json:"reason,omitempty" maxLength:"500"`
	Until   time.Time   `json:"until,omitzero"`
	By      string      `json:"by,omitempty" doc:"set by the server"`
	At      time.Time   `json:"at,omitzero" doc:"set by the server"`
}

// ListPut is a request to add or replace a blocklist or allowlist entry.
type ListPut struct {
	ListEntry
	Sure   bool `json:"sure,omitempty" doc:"force: add the entry even if it blocks a customer or is very broad"`
	DryRun bool `json:"dry_run,omitempty" doc:"validate the entry without saving it"`
}

// ListResult is the result of adding or removing a blocklist or allowlist entry.
type ListResult struct {
	Entry ListEntry  `json:"entry" doc:"the entry as stored"`
	Was   *ListEntry `json:"was,omitempty" doc:"the entry that was replaced"`
}

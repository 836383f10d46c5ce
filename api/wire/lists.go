package wire

import (
	"slices"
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
	Reason  string      `json:"reason,omitempty" maxLength:"500" doc:"visible to the customer if the entry is on their list"`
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

	Warnings []ListWarning `json:"warnings,omitempty" doc:"why the change has no effect or only a partial one"`
}

// HasWarning reports whether the result has a warning with the given code.
func (r *ListResult) HasWarning(code ListWarningCode) bool {
	return slices.ContainsFunc(r.Warnings, func(w ListWarning) bool { return w.Code == code })
}

// ListWarning explains why adding or removing a list entry has no effect, or less than it seems to have.
type ListWarning struct {
	Code ListWarningCode `json:"code"`
	Text string          `json:"text" doc:"the cause, and what to do instead"`
}

// ListWarningCode is the cause of a ListWarning.
type ListWarningCode string

// Values of ListWarningCode.
const (
	ListUnchanged           ListWarningCode = "unchanged"            // the same entry existed
	ListOverridden          ListWarningCode = "overridden"           // an entry of the opposite list decides about all of its mail
	ListException           ListWarningCode = "exception"            // an entry of the opposite list decides about some of its mail
	ListRule                ListWarningCode = "rule"                 // an operator rule applies to the allowed mail
	ListNeedsAuthentication ListWarningCode = "needs-authentication" // an allowed sender must pass SPF or DKIM
	ListOwnDomain           ListWarningCode = "own-domain"           // likewise, and the sender is in the customer's own domain
	ListFilterOff           ListWarningCode = "filter-off"           // there is no spam filter that an allowed sender could bypass
	ListEnvelopeOnly        ListWarningCode = "envelope-only"        // without the spam filter, a block does not match the From header
	ListInboundOnly         ListWarningCode = "inbound-only"         // a block does not stop the customer's outbound mail
	ListStillBlocked        ListWarningCode = "still-blocked"        // after a removal, another entry blocks the mail
	ListStillAllowed        ListWarningCode = "still-allowed"        // after a removal, another entry allows the mail
)

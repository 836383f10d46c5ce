package endpoint

import (
	"regexp"
	"strings"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/spool"
)

// This file keeps the reasons and notes that staff enter from customers and partners. Only a reason whose field says
// that the customer sees it may be returned without these checks.

// SocketName is the caller name on the admin socket. It follows "USER@" if the system user is known.
const SocketName = "admin.sock"

// WithheldReason replaces the reason of a disabled account, because an empty one means that the account is active.
const WithheldReason = "reason withheld"

// IsProvider reports whether the caller is one of the provider's staff or programs, and does not view the portal as a
// customer.
func (c Caller) IsProvider() bool { return c.Account == "" && c.Partner == "" }

// ReasonForCustomer returns a reason that was recorded with the actor by, or "" if staff may have entered it. The name
// of an actor does not distinguish staff from partners, or the provider's tokens from an account's.
func ReasonForCustomer(by, reason string) string {
	principal := users.Principal(by)
	isUser := principal.User() != "" || principal.OIDCDigest() != ""
	if isUser || strings.HasPrefix(by, "token:") || strings.HasSuffix(by, SocketName) {
		return ""
	}
	return reason
}

// VisibleReason is ReasonForCustomer, except that the provider sees all reasons, and other callers also their own.
func (c Caller) VisibleReason(by, reason string) string {
	viewsAsCustomer := c.OnBehalfOf != "" && c.Partner == ""
	isOwn := by == c.Name && !viewsAsCustomer
	if c.IsProvider() || isOwn {
		return reason
	}
	return ReasonForCustomer(by, reason)
}

// VisibleHold returns a copy of a hold with its VisibleReason, or nil if h is nil.
func (c Caller) VisibleHold(h *spool.Hold) *spool.Hold {
	if h == nil {
		return nil
	}
	visible := *h
	visible.Reason = c.VisibleReason(h.By, h.Reason)
	return &visible
}

// VisibleInactive returns the value of Account.Inactive that the caller may see.
func (c Caller) VisibleInactive(reason string) string {
	if c.IsProvider() || reason == "" || reason == directory.RemovedReason {
		return reason
	}
	return WithheldReason
}

// VisibleAccount returns a copy of an account without the text that the caller may not see.
func (c Caller) VisibleAccount(a directory.Account) directory.Account {
	a.Inactive = c.VisibleInactive(a.Inactive)
	if !c.IsProvider() {
		a.Note = ""
	}
	return a
}

// These match Account.Inactive and Account.Note in the JSON of an audit record.
var (
	auditedInactive = regexp.MustCompile(`"inactive":"(?:[^"\\]|\\.)+"`)
	auditedNote     = regexp.MustCompile(`,"note":"(?:[^"\\]|\\.)+"`)
)

// VisibleAuditValue is like VisibleAccount, for the Before or After of an audit record with the given action.
func (c Caller) VisibleAuditValue(action, value string) string {
	if c.IsProvider() {
		return value
	}
	if strings.HasPrefix(action, "account ") { // other objects have notes that customers write
		value = auditedNote.ReplaceAllLiteralString(value, "")
	}
	return auditedInactive.ReplaceAllLiteralString(value, `"inactive":"`+WithheldReason+`"`)
}

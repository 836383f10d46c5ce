package endpoint

import (
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// ContentSource is where a view finds the content of a message.
type ContentSource int

// The sources.
const (
	InHistory    ContentSource = iota
	InQuarantine               // only the messages that the caller can list
)

// CanReadContent reports whether the caller may see and search the content of a login's messages: subjects, From
// addresses, previews, and the quotes that mail.MarkContent has marked.
func (c Caller) CanReadContent(login mail.Login, source ContentSource) bool {
	switch {
	case !c.CanSee(login): // an owner sees the history of its user mailboxes, but not their content
		return false
	case c.Scope == ScopeQuarantine:
		return source == InQuarantine
	case c.Partner != "" && source == InHistory: // the history also covers outbound mail and mail for mailboxes
		return false
	}
	return c.Scope.Allows(ScopeAdmin)
}

// CanReadHistoryOf is CanReadContent for the history; see history.Reader.ShowingContent.
func (c Caller) CanReadHistoryOf(login mail.Login) bool { return c.CanReadContent(login, InHistory) }

// HistoryFromAccess returns what the caller may do with the From addresses in the history. recorded is the setting
// history.subjects. From follows the rules for subjects, except that the help desk and support may match a complete
// address. They cannot while they view the portal as a customer.
func (c Caller) HistoryFromAccess(recorded bool) wire.FromAccess {
	switch {
	case !recorded:
		return wire.FromOff
	case c.CanReadHistoryOf(c.Account):
		return wire.FromFull
	case c.HasHelpdeskRole() && c.Account == "":
		return wire.FromAddress
	}
	return wire.FromHidden
}

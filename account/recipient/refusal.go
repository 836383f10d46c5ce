package recipient

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Refusal is the code of a reason for which the MX listener rejects or defers a recipient, whichever client sends the
// mail. The API returns these values, so they must not change.
type Refusal string

// The refusals that follow from the directory and the forwards; see Result.Admit.
const (
	ForwardPaused      Refusal = "forward-paused"
	BeingMoved         Refusal = "being-moved"
	NoCustomers        Refusal = "no-customers"
	RelayDenied        Refusal = "relay-denied"
	NoMailbox          Refusal = "no-mailbox" // at one of the provider's domains
	Disabled           Refusal = "disabled"
	NoMembers          Refusal = "no-members"
	NotInMailboxDomain Refusal = "not-in-mailbox-domain"
)

// The refusals that follow from recipient verification in the filter.
const (
	NotListed    Refusal = "not-listed"
	ListOutdated Refusal = "list-outdated"
	UnknownUser  Refusal = "unknown-user"
	Harvest      Refusal = "harvest"
)

// ByRule is the refusal by an operator's rule.
const ByRule Refusal = "rule"

// Admit decides whether the MX listener accepts new mail for the address, apart from the quota and the filter. It returns
// the result without the targets of paused forwards, and the reason for a refusal or "".
func (r Result) Admit() (Result, Refusal) {
	r, isActive := r.WithoutPaused()
	switch {
	case !isActive:
		return r, ForwardPaused
	case r.Returned:
		return r, ""
	case r.Move == directory.MoveClosed:
		return r, BeingMoved
	case r.DirectoryEmpty:
		return r, NoCustomers
	case r.Kind == directory.Unknown:
		return r, RelayDenied
	case r.Kind != directory.Customer && !r.Exists():
		return r, NoMailbox
	case r.IsDisabled():
		return r, Disabled
	case r.NoMembers:
		return r, NoMembers
	case !r.Exists():
		return r, NotInMailboxDomain
	}
	return r, ""
}

// Verification is the result of recipient verification without a callout.
type Verification struct {
	Refusal   Refusal      // empty if the stored data gives no reason for one
	Address   mail.Address // the address that must exist, which for an alias is its target
	Reply     mail.Reply   // the reply to RCPT, if Refusal is set
	CheckedAt mail.Time    // for UnknownUser, the time of the server's reply
}

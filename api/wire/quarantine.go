package wire

import "bsmtpd/mail"

// MaxAllowIDs limits the IDs of an Action with AllowSender.
const MaxAllowIDs = 100

// Values of SenderResult.Result.
const (
	SenderAllowed         = "allowed"
	SenderUnsafe          = "unsafe"
	SenderNoAddress       = "no-address"
	SenderUnauthenticated = "unauthenticated"
	SenderBlocked         = "blocked"
	SenderListFull        = "list-full"
)

// SenderResult is the result of Action.AllowSender for one sender and account.
type SenderResult struct {
	Account mail.Login `json:"account" doc:"owner of the allowlist"`
	Address string     `json:"address,omitempty" doc:"the address in the From header"`
	Result  string     `json:"result" doc:"allowed, or why not: unsafe (not quarantined as spam), no-address (a bounce, or no single From address), unauthenticated, blocked or list-full"`
}

// Describe explains the result to an operator.
func (r SenderResult) Describe(dryRun bool) string {
	list := " the allowlist of " + string(r.Account)
	switch {
	case r.Result == SenderAllowed && dryRun:
		return r.Address + " will be on" + list
	case r.Result == SenderAllowed:
		return r.Address + " is now on" + list
	case r.Result == SenderNoAddress:
		return "bounces and messages without a single From address add nothing to" + list
	}
	return r.Address + " is not added to" + list + ": " + map[string]string{
		SenderUnsafe:          "the allowlist does not bypass virus, attachment or scanner checks",
		SenderUnauthenticated: "neither SPF nor DKIM passed for this address, so it may be forged and an entry would have no effect",
		SenderBlocked:         "a blocklist entry matches; remove it first",
		SenderListFull:        "the list is full; remove some entries",
	}[r.Result]
}

// Ref identifies this account's copy of the message, as a cursor or in Action.IDs.
func (q Quarantined) Ref() string { return "quarantine/" + string(q.Account) + ":" + q.QueueID }

package wire

import (
	"strings"
	"time"

	"bsmtpd/mail"
)

// Forward redirects the mail for a customer's address or domain to other addresses.
type Forward struct {
	Account mail.Login     `json:"account"`
	From    mail.Address   `json:"from" doc:"the forwarded address, or @domain for all addresses in the domain without their own forward"`
	To      []mail.Address `json:"to" doc:"destination addresses; @domain keeps the local part"`
	Keep    bool           `json:"keep,omitempty" doc:"also deliver a copy to the customer"`
	Added   time.Time      `json:"added,omitzero"`
	By      string         `json:"by,omitempty"`

	Kind    string         `json:"kind,omitempty" doc:"provider, group (the account's owner manages it) or user (a user mailbox's own forward)"`
	Stopped []mail.Address `json:"stopped,omitempty" doc:"destinations without mail, as the mailbox or member is disabled or removed"`

	Skipped     []mail.Address `json:"skipped,omitempty" doc:"destinations skipped until resumed, as their mailbox lost the address"`
	Orphaned    []mail.Address `json:"orphaned,omitempty" doc:"destinations that an export omits, because a mailbox has lost an address"`
	KeepStopped bool           `json:"keep_stopped,omitempty" doc:"no copy is kept, because its mailbox has lost the address"`

	PausedMailbox string `json:"paused_mailbox,omitempty" doc:"set while new mail is deferred: the user or account whose returned mail exceeds the quota"`
}

// The kinds of forward. The address of a user mailbox can have both the provider's forward and the user's.
const (
	ForwardProvider = "provider" // only operators can change it
	ForwardGroup    = "group"    // the account's owner can also change it
	ForwardUser     = "user"     // the user of the mailbox can also change it, and the owner can remove it
)

// Describe says in English where the forward leads, who set it and whether it is stopped or paused.
func (f Forward) Describe() string { return f.Description(true).String() }

// Description is Describe for any language. Unless forProvider is set, it does not name the provider's programs and operators.
func (f Forward) Description(forProvider bool) CodedText {
	var own, keepsCopy CodedText
	var by any = f.By
	isByProvider := f.Kind == ForwardProvider || !strings.Contains(f.By, "/") // a user's name has a prefix, such as account/
	if isByProvider && !forProvider {
		by = Coded("forward-provider")
	}
	if f.Kind == ForwardUser {
		own = Coded("forward-own")
	}
	if f.Keep && !f.KeepStopped {
		keepsCopy = Coded("forward-copy")
	}
	state := f.PauseState()
	if len(f.Stopped) > 0 {
		stoppedFor := "" // all destinations
		if len(f.Stopped) < len(f.To) {
			stoppedFor = JoinAddresses(f.Stopped)
		}
		state = Coded("forward-stopped", "to", stoppedFor, "pause", f.pause())
	}
	return Coded("forward", "from", f.From, "to", JoinAddresses(f.To), "own", own, "copy", keepsCopy, "by", by, "state", state)
}

// DescribePause says in English why the forward is paused and what resumes it. It returns "" if it is not paused.
func (f Forward) DescribePause() string { return f.pause().String() }

// PauseState says that the forward is in effect, or why it is paused.
func (f Forward) PauseState() CodedText {
	if pause := f.pause(); !pause.IsZero() {
		return pause
	}
	return Coded("forward-active")
}

func (f Forward) pause() CodedText {
	if f.PausedMailbox == "" {
		return CodedText{}
	}
	return Coded("forward-paused", "mailbox", f.PausedMailbox)
}

// JoinAddresses separates addresses by commas.
func JoinAddresses(list []mail.Address) string {
	words := make([]string, len(list))
	for i, a := range list {
		words[i] = string(a)
	}
	return strings.Join(words, ", ")
}

// PutForward is a request to add or replace a forward.
type PutForward struct {
	To   []mail.Address `json:"to" minItems:"1"`
	Keep bool           `json:"keep,omitempty"`
	Kind string         `json:"kind,omitempty" doc:"provider, group or user; the default depends on the caller, and only operators can choose"`

	Account      mail.Login `json:"account,omitempty" doc:"refuse an address that does not belong to this account"`
	UnlessExists bool       `json:"unless_exists,omitempty" doc:"refuse to replace a forward; the problem's value is then its address"`
}

// ResumeForward is a request to deliver to a forward's skipped destinations again, under their new owners.
type ResumeForward struct {
	To   []mail.Address `json:"to" minItems:"1" maxItems:"510" doc:"destinations that the forward already has"`
	Kind string         `json:"kind,omitempty" doc:"as in PutForward; by default, that of the forward that skips them"`
}

// ResumeForwardResult is the response to ResumeForward.
type ResumeForwardResult struct {
	Resumed   []mail.Address `json:"resumed,omitempty" doc:"the destinations that get mail again"`
	Unchanged []mail.Address `json:"unchanged,omitempty" doc:"the destinations that were not skipped"`
}

// Membership is a group, or another forward of the account, that names an address of a user mailbox.
type Membership struct {
	From    mail.Address `json:"from" doc:"the group's address"`
	Kind    string       `json:"kind" doc:"group or provider"`
	To      mail.Address `json:"to" doc:"the mailbox's address in the group"`
	Skipped bool         `json:"skipped,omitempty" doc:"the group skips the address, because the mailbox that was added has lost it"`
}

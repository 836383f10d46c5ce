package relay

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Expansion is the result of following all local forwards for an address.
type Expansion struct {
	Via     []mail.Address // the forwarded addresses, normalized; used to detect loops
	Targets []Target       // empty if no destination can receive mail
	Users   []Target       // the user mailboxes whose own forwards were followed; for a member, any forward is its own
	Skipped []mail.Address // destinations that get no copy, such as disabled and removed ones

	SkippedVia map[mail.Address][]mail.Address // the part of Via that leads to each of Skipped
	Steps      map[mail.Address]Step           // for each of Via

	// IsAlias is set if the address exists only through forwards of whole domains, each to one other domain.
	IsAlias bool

	loop mail.Address // an address that forwards back to itself, if any
}

// Step is a forwarded address in an Expansion.
type Step struct {
	Address mail.Address // not normalized
	Account mail.Login
}

// Target is a final recipient of an Expansion.
type Target struct {
	To          mail.Address
	Destination directory.Destination // its Kind is Unknown for a remote address

	Via       []mail.Address // the part of Expansion.Via that leads to it
	Forwarder mail.Login     // the last user mailbox of the original account in Via, if any

	// Source gets the message back if it is undeliverable. It is zero for the original address in Expansion.Users, and
	// while the cluster's protocol version cannot store it.
	Source   mail.ForwardSource
	IsPaused bool           // Source takes no new mail; see quota.Overflow
	KeptFor  []mail.Address // as in mail.Forwarding

	OtherSources []mail.ForwardSource // of the later branches that lead to the same address

	sourceOwner mail.Login // the account of Source, if that is a user mailbox
}

// Skip records a destination that gets no copy, and the forwarded addresses that lead to it.
func (x *Expansion) Skip(a mail.Address, via []mail.Address) {
	if x.SkippedVia == nil {
		x.SkippedVia = map[mail.Address][]mail.Address{}
	}
	x.Skipped = append(x.Skipped, a)
	x.SkippedVia[a] = via
}

// HasRemoteTarget reports whether any target is a remote address.
func (x *Expansion) HasRemoteTarget() bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool { return t.Destination.Kind == directory.Unknown })
}

// DeliveredToHeaders returns a Delivered-To header for each forwarded address that leads to the target. They reveal a
// loop if the message comes back.
func (t Target) DeliveredToHeaders() string {
	var b strings.Builder
	for _, a := range t.Via {
		fmt.Fprintf(&b, "Delivered-To: %s\r\n", a.Wire())
	}
	return b.String()
}

// ForwardSender describes the envelope sender of a message that is forwarded to a remote domain.
type ForwardSender struct {
	From        mail.Address // new envelope sender; empty to keep the original
	Original    mail.Address // the original sender, if From does not encode it
	SuppressDSN bool         // a DSN could not reach the sender
	Unverified  bool         // bounces go to the customer, because the sender may be forged

	// NoSender is set if the message must not leave, because every available sender domain would
	// authenticate an unproven author.
	NoSender bool
}

// Recipient returns a remote target with the DSN parameters that suit this sender. The sender's request is kept unless
// DSNs are suppressed. Success is never reported, because the forwarding target is private to the customer.
func (s ForwardSender) Recipient(r mail.Recipient) mail.Recipient {
	if s.SuppressDSN || r.Notify == mail.NotifySuccess {
		r.Notify = mail.NotifyNever
	}
	r.Notify &^= mail.NotifySuccess
	if s.Unverified && r.Forwarding != nil {
		f := *r.Forwarding
		f.Unverified = true
		r.Forwarding = &f
	}
	return r
}

// DeliversTo reports whether any target belongs to the given account or user mailbox.
func (x *Expansion) DeliversTo(login mail.Login) bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool {
		if t.Destination.Account == nil {
			return false
		}
		return t.Destination.Account.Login == login || t.Destination.Holder().Login == login
	})
}

// Includes reports whether an address is one of the targets.
func (x *Expansion) Includes(a mail.Address) bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool { return t.To == a })
}

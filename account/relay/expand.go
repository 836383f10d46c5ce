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
	Targets []Target
	Users   []Target // the user mailboxes whose own forwards were followed

	loop mail.Address // an address that forwards back to itself, if any
}

// Target is a final recipient of an Expansion.
type Target struct {
	To          mail.Address
	Destination directory.Destination // its Kind is Unknown for a remote address
}

// HasRemoteTarget reports whether any target is a remote address.
func (x *Expansion) HasRemoteTarget() bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool { return t.Destination.Kind == directory.Unknown })
}

// DeliveredToHeaders returns a Delivered-To header for each forwarded address. They reveal a loop if the message
// comes back.
func (x *Expansion) DeliveredToHeaders() string {
	var b strings.Builder
	for _, a := range x.Via {
		fmt.Fprintf(&b, "Delivered-To: %s\r\n", a.Wire())
	}
	return b.String()
}

// ForwardSender describes the envelope sender of a message that is forwarded to a remote domain.
type ForwardSender struct {
	From        mail.Address // new envelope sender; empty to keep the original
	Original    mail.Address // the original sender, if From does not encode it
	SuppressDSN bool         // a DSN could not reach the sender

	// NoSender is set if the message must not leave, because every available sender domain would
	// authenticate an unproven author.
	NoSender bool
}

// Notify returns the NOTIFY value for a remote target. The sender's request is kept unless DSNs are suppressed.
// Success is never reported, because the forwarding target is private to the customer.
func (s ForwardSender) Notify(requested mail.Notify) mail.Notify {
	if s.SuppressDSN || requested == mail.NotifySuccess {
		return mail.NotifyNever
	}
	return requested &^ mail.NotifySuccess
}

// Limits of one expansion. If they are exceeded, the mail is delivered to the forwarding address instead of to the
// remaining targets.
const (
	MaxExpansionTargets = 50
	MaxExpansionSteps   = 200
)

// Expand follows the forwards for the address to, whose directory entry is d. It returns nil if the address is not
// forwarded.
//
// Expansion never loses mail. If a forward leads to a loop, a disabled account or a nonexistent mailbox, the mail
// is delivered to the customer who owns that forward.
func (r Reader) Expand(dir directory.Reader, to mail.Address, d directory.Destination) (*Expansion, error) {
	x := expander{dir: dir, state: r}
	f, err := x.lookupForward(to, d)
	if f == nil || err != nil {
		return nil, err
	}
	return &x.result, x.expand(to, d, f)
}

// DeliversTo reports whether any target belongs to the given account or user mailbox.
func (x *Expansion) DeliversTo(login mail.Login) bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool {
		return t.Destination.Account != nil && (t.Destination.Account.Login == login || t.Destination.Holder().Login == login)
	})
}

// Stores reports whether any target counts toward the quota of the given account or user mailbox.
func (x *Expansion) Stores(login mail.Login) bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool { return t.Destination.Account != nil && t.Destination.Holder().Login == login })
}

// Includes reports whether an address is one of the targets.
func (x *Expansion) Includes(a mail.Address) bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool { return t.To == a })
}

// expander holds the state of one forward expansion.
type expander struct {
	dir      directory.Reader
	state    Reader
	proposed *Forward // a forward being validated, treated as if stored; may be nil

	result Expansion
	path   []mail.Address // from the original address to the current one
	steps  int
}

// lookupForward returns the forward that applies to an address, or nil if there is none. The forward of the address,
// with or without its tags, comes first. Then comes that of its mailbox, or that of the whole domain if the address has
// no mailbox or route of its own.
func (x *expander) lookupForward(to mail.Address, d directory.Destination) (*Forward, error) {
	if d.Kind == directory.Customer {
		for local := range d.Candidates(to) {
			if f, err := x.forward(d.Account.Login, mail.Address(local+"@"+string(to.Domain()))); f != nil || err != nil {
				return f, err
			}
			if x.proposed != nil { // every build must apply PutForward alike; Expand breaks the loops that it misses
				break
			}
		}
		if !d.IsKnown() {
			return x.forward(d.Account.Login, mail.Address("@"+to.Domain()))
		}
	}
	return x.mailboxForward(d)
}

// mailboxForward returns the forward of the mailbox that d names directly, or nil if there is none.
func (x *expander) mailboxForward(d directory.Destination) (*Forward, error) {
	if d.User == nil && d.Kind != directory.Mailbox || d.User != nil && d.User.Inactive != "" {
		return nil, nil
	}
	return x.forward(d.Holder().Login, "")
}

func (x *expander) forward(login mail.Login, from mail.Address) (*Forward, error) {
	if x.proposed != nil && x.proposed.Login == login && x.proposed.From == from {
		return x.proposed, nil
	}
	return x.state.forward(login, from)
}

// expand applies the forward f to the address a and expands each of its targets.
func (x *expander) expand(a mail.Address, d directory.Destination, f *Forward) error {
	current := NormalizeAddress(a)
	if f.From == "" { // a mailbox has many addresses, so identify it by login
		current = mail.Address(f.Login)
	}
	x.path = append(x.path, current)
	defer func() { x.path = x.path[:len(x.path)-1] }()
	if !slices.Contains(x.result.Via, NormalizeAddress(a)) {
		x.result.Via = append(x.result.Via, NormalizeAddress(a))
	}
	if f.From == "" && d.User != nil {
		x.result.Users = append(x.result.Users, Target{a, d})
	}
	keepCopy := f.KeepCopy
	for _, to := range f.Targets(a) {
		deliverable, err := x.expandTarget(to)
		if err != nil {
			return err
		}
		keepCopy = keepCopy || !deliverable
	}
	if !keepCopy {
		return nil
	}
	if f.From != "" && d.User != nil && !slices.Contains(x.path, mail.Address(d.User.Login)) { // the user may forward the copy
		if own, err := x.mailboxForward(d); err != nil {
			return err
		} else if own != nil {
			return x.expand(a, d, own)
		}
	}
	x.addTarget(a, d)
	return nil
}

// expandTarget expands one target of a forward and reports whether mail can be delivered to it.
func (x *expander) expandTarget(a mail.Address) (deliverable bool, err error) {
	if x.steps++; x.steps > MaxExpansionSteps || len(x.result.Targets) >= MaxExpansionTargets {
		return false, nil
	}
	d, err := x.dir.Lookup(a)
	if err != nil {
		return false, err
	}
	switch {
	case x.proposed == nil && d.Move == directory.MoveClosed && d.Kind != directory.Unknown:
		return false, d.Move.Err("")
	case d.Kind == directory.NoSuchMailbox, d.Account != nil && d.Account.Inactive != "":
		return false, nil
	case slices.Contains(x.path, NormalizeAddress(a)), (d.Kind == directory.Mailbox || d.User != nil) && slices.Contains(x.path, mail.Address(d.Holder().Login)):
		x.result.loop = NormalizeAddress(a)
		return false, nil
	case slices.Contains(x.result.Via, NormalizeAddress(a)):
		return true, nil // already expanded on another branch
	}
	if d.Kind == directory.Mailbox && !d.Accepts(a) {
		return false, nil
	}
	f, err := x.lookupForward(a, d)
	if err != nil {
		return false, err
	}
	switch {
	case f != nil:
		return true, x.expand(a, d, f)
	case d.User != nil && d.User.Inactive != "":
		return false, nil
	case x.proposed == nil && !d.Accepts(a): // checkLoop needs the target's domain even if the address is rejected
		return false, nil
	}
	x.addTarget(a, d)
	return true, nil
}

func (x *expander) addTarget(a mail.Address, d directory.Destination) {
	if !x.result.Includes(a) {
		x.result.Targets = append(x.result.Targets, Target{a, d})
	}
}

// wildcardLocalPart represents any local part that has no forward of its own.
const wildcardLocalPart = "*"

// checkLoop returns an error if the proposed forward would create a loop. A domain-wide forward is also tested with
// each local part that has its own forward in a domain along the path.
func checkLoop(x expander, from mail.Address) error {
	names := []mail.Address{from}
	if isDomain(from) {
		names[0] = wildcardLocalPart + from
	}
	for i := 0; i < len(names) && i < MaxExpansionSteps; i++ {
		probe := expander{dir: x.dir, state: x.state, proposed: x.proposed}
		d, err := probe.dir.Lookup(names[i])
		if err != nil {
			return err
		}
		f, err := probe.lookupForward(names[i], d)
		if f == nil || err != nil {
			return err
		}
		if err := probe.expand(names[i], d, f); err != nil {
			return err
		}
		if probe.result.loop != "" {
			return mail.Fail(mail.Conflict, fmt.Sprintf("forwarding loop: mail for %s would reach %s twice; change that forward first, or use --keep to keep a local copy", from, probe.result.loop))
		}
		if i > 0 || !isDomain(from) {
			continue
		}
		hops := probe.result.Via
		for _, target := range probe.result.Targets {
			hops = append(hops, target.To)
		}
		for _, hop := range hops {
			localParts, err := probe.forwardedLocalParts(hop)
			if err != nil {
				return err
			}
			for _, name := range localParts {
				if a := mail.Address(name) + from; !slices.Contains(names, a) {
					names = append(names, a)
				}
			}
		}
	}
	return nil
}

// forwardedLocalParts returns the local parts in a's domain that have their own forward.
func (x *expander) forwardedLocalParts(a mail.Address) (names []string, err error) {
	d, err := x.dir.Lookup(a)
	if err != nil || d.Kind != directory.Customer {
		return nil, err
	}
	for f := range x.state.Forwards(d.Account.Login, &err) {
		if f.From.Domain() == a.Domain() && !isDomain(f.From) {
			names = append(names, f.From.Local())
		}
	}
	if isDecodeError(err) {
		err = nil
	}
	return names, err
}

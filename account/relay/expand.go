package relay

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Expansion is where mail for an address goes, behind all the forwards that it meets here.
type Expansion struct {
	Via     []mail.Address // whose mail is forwarded on it, as plain addresses: who meets one again has a circle
	Targets []Target

	loop mail.Address // that leads back to itself
}

// Target is one place where it arrives.
type Target struct {
	To          mail.Address
	Destination directory.Destination // Unknown: it leaves for the world
}

// HasRemoteTarget reports whether the way ends at a remote address.
func (x *Expansion) HasRemoteTarget() bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool { return t.Destination.Kind == directory.Unknown })
}

// DeliveredToHeaders are the fields by which a server that gets the message again sees that it has had it.
func (x *Expansion) DeliveredToHeaders() string {
	var b strings.Builder
	for _, a := range x.Via {
		fmt.Fprintf(&b, "Delivered-To: %s\r\n", a.Wire())
	}
	return b.String()
}

// ForwardSender is how a message leaves that is forwarded to the world.
type ForwardSender struct {
	From        mail.Address // of its envelope; empty: as it came
	Original    mail.Address // whom From stands for, if it does not say so itself
	SuppressDSN bool         // nobody can be told when it fails

	// NoSender is set if the message must not leave, because every available sender domain would
	// authenticate an unproven author.
	NoSender bool
}

// Notify is what is asked for a recipient in the world. What the sender has asked for counts as long
// as somebody would hear of it. Nobody hears of success: where the mail goes is the customer's business.
func (s ForwardSender) Notify(requested mail.Notify) mail.Notify {
	if s.SuppressDSN || requested == mail.NotifySuccess {
		return mail.NotifyNever
	}
	return requested &^ mail.NotifySuccess
}

// Bounds of one way. What would go beyond stays where it is.
const (
	maxExpansionTargets = 50
	maxExpansionSteps   = 200
)

// Expand says where mail for an address goes; nil: it stays. d is whose it is.
//
// No mail is lost on it: what leads in a circle, to a closed account or to a mailbox that is not
// there stays with the customer who forwards it there.
func (r Reader) Expand(dir directory.Reader, to mail.Address, d directory.Destination) (*Expansion, error) {
	x := expander{dir: dir, state: r}
	f, err := x.lookupForward(to, d)
	if f == nil || err != nil {
		return nil, err
	}
	return &x.result, x.expand(to, d, f)
}

// DeliversTo reports whether a customer whose mail goes this way gets it himself, too.
func (x *Expansion) DeliversTo(login mail.Login) bool {
	return slices.ContainsFunc(x.Targets, func(t Target) bool { return t.Destination.Account != nil && t.Destination.Account.Login == login })
}

// expander follows forwards.
type expander struct {
	dir      directory.Reader
	state    Reader
	proposed *Forward // that is to be made, as if it were there; nil: none

	result Expansion
	path   []mail.Address // from the first one to here
	steps  int
}

// lookupForward is what is to be done with mail for an address; nil: it stays.
func (x *expander) lookupForward(to mail.Address, d directory.Destination) (*Forward, error) {
	names := []mail.Address{""}
	switch d.Kind {
	case directory.Mailbox:
	case directory.Customer:
		names = []mail.Address{NormalizeAddress(to), mail.Address("@" + to.Domain())}
	default:
		return nil, nil
	}
	for _, name := range names {
		if x.proposed != nil && x.proposed.Login == d.Account.Login && x.proposed.From == name {
			return x.proposed, nil
		}
		if f, err := x.state.forward(d.Account.Login, name); f != nil || err != nil {
			return f, err
		}
	}
	return nil, nil
}

// expand goes on from an address whose mail is forwarded.
func (x *expander) expand(a mail.Address, d directory.Destination, f *Forward) error {
	current := NormalizeAddress(a)
	if f.From == "" { // a mailbox has many names
		current = mail.Address(f.Login)
	}
	x.path = append(x.path, current)
	defer func() { x.path = x.path[:len(x.path)-1] }()
	x.result.Via = append(x.result.Via, NormalizeAddress(a))
	keepCopy := f.KeepCopy
	for _, to := range f.Targets(a) {
		deliverable, err := x.expandTarget(to)
		if err != nil {
			return err
		}
		keepCopy = keepCopy || !deliverable
	}
	if keepCopy {
		x.addTarget(a, d)
	}
	return nil
}

// expandTarget goes to one target, and says whether mail can go there.
func (x *expander) expandTarget(a mail.Address) (deliverable bool, err error) {
	if x.steps++; x.steps > maxExpansionSteps || len(x.result.Targets) >= maxExpansionTargets {
		return false, nil
	}
	d, err := x.dir.Lookup(a)
	if err != nil {
		return false, err
	}
	switch {
	case d.Kind == directory.NoSuchMailbox, d.Account != nil && d.Account.Inactive != "":
		return false, nil
	case slices.Contains(x.path, NormalizeAddress(a)), d.Kind == directory.Mailbox && slices.Contains(x.path, mail.Address(d.Account.Login)):
		x.result.loop = NormalizeAddress(a)
		return false, nil
	case slices.Contains(x.result.Via, NormalizeAddress(a)):
		return true, nil // by another branch
	}
	f, err := x.lookupForward(a, d)
	if err != nil {
		return false, err
	}
	switch {
	case f != nil:
		return true, x.expand(a, d, f)
	case x.proposed == nil && !d.Accepts(a): // who looks for circles wants to know of the domain all the same
		return false, nil
	}
	x.addTarget(a, d)
	return true, nil
}

func (x *expander) addTarget(a mail.Address, d directory.Destination) {
	if !slices.ContainsFunc(x.result.Targets, func(t Target) bool { return t.To == a }) {
		x.result.Targets = append(x.result.Targets, Target{a, d})
	}
}

// wildcardLocalPart is a name that has no forward of its own.
const wildcardLocalPart = "*"

// checkLoop refuses a forward by which mail for an address would come back to it. That of a
// whole domain is tried with each name that has a forward of its own somewhere on the way, too.
func checkLoop(x expander, from mail.Address) error {
	names := []mail.Address{from}
	if isDomain(from) {
		names[0] = wildcardLocalPart + from
	}
	for i := 0; i < len(names) && i < maxExpansionSteps; i++ {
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

// forwardedLocalParts are the local parts that have a forward of their own at the domain of an address.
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

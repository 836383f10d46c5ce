package relay

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Limits of checkLoop. Every build must apply PutForward alike, so neither they nor its other rules may change: it
// ignores tags, and keeps a copy for each unreachable destination. Expand breaks the loops that it misses.
const (
	maxLoopTargets = 50
	maxLoopSteps   = 200
)

// wildcardLocalPart represents any local part that has no forward of its own.
const wildcardLocalPart = "*"

// checkLoop returns an error if the proposed forward would create a loop. A domain-wide forward is also tested with
// each local part that has its own forward in a domain along the path.
func checkLoop(x expander, from mail.Address) error {
	names := []mail.Address{sampleAddress(from)}
	for i := 0; i < len(names) && i < maxLoopSteps; i++ {
		probe := expander{dir: x.dir, state: x.state, proposed: x.proposed, replicated: true}
		d, err := probe.dir.Lookup(names[i])
		if err != nil {
			return err
		}
		f, err := probe.lookupForward(names[i], d)
		if f == nil || err != nil {
			return err
		}
		if err := probe.run(names[i], d, f); err != nil {
			return err
		}
		if probe.result.loop != "" {
			return loopError(from, probe.result.loop)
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

func loopError(from, repeated mail.Address) error {
	return mail.Failf(mail.Conflict, "forwarding loop: mail for %s would reach %s twice; "+
		"change that forward first, or use --keep to keep a local copy", from, repeated).WithCode(mail.CodeForwardingLoop)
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
	if mail.IsUndecodable(err) {
		err = nil
	}
	return names, err
}

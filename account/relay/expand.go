package relay

import (
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Limits of one expansion, including the members' own forwards. Further destinations are skipped.
const (
	MaxExpansionTargets = 1000   // as many as a message can have
	MaxExpansionSteps   = 10_000 // lookups for the group, and as many for its members' forwards
)

// Expand follows the forwards for the address to, whose directory entry is d. It returns nil if the address is not
// forwarded.
//
// A destination that cannot receive mail is skipped. If none is left, a forwarded address keeps the mail only under the
// conditions of takesFallback. The result is a temporary error if the only recipients are unknown here; see Override.
func (r Reader) Expand(dir directory.Reader, to mail.Address, d directory.Destination) (*Expansion, error) {
	x := expander{dir: dir, state: r, membersOnly: true}
	f, err := x.lookupForward(to, d)
	if f == nil || err != nil {
		return nil, err
	}
	err = x.run(to, d, f)
	if err == nil && x.hasMemberForwards { // all members are admitted by now, so that one's forward cannot displace another
		x = expander{dir: dir, state: r, admitted: x.admitted, listed: x.listed}
		err = x.run(to, d, f)
	}
	if err == nil && x.hasUnknown && len(x.result.Targets) == 0 {
		return nil, directory.MoveClosed.Err("")
	}
	result := x.result
	return &result, err
}

// expander holds the state of one forward expansion. It treats the original address as a group. A destination is a
// nested group if it is a forwarded address of the same account without a mailbox, and otherwise a member.
type expander struct {
	dir      directory.Reader
	state    Reader
	proposed *Forward // a forward being validated, treated as if stored; may be nil

	membersOnly bool // members are targets even if they have forwards
	replicated  bool // use the fixed rules of checkLoop

	result            Expansion
	account           mail.Login              // of the original address
	path              []mail.Address          // from the original address to the current one
	branch            Target                  // has the Via, Forwarder and Source of the current address's targets
	expanded          map[mail.Address]bool   // for each of result.Via, whether it leads to a target
	admitted          map[mail.Address]bool   // the addresses that count toward MaxExpansionTargets
	listed            map[mail.Address]Target // the branch of each destination that the group or a nested group names
	inMember          bool                    // a member's own forward is being expanded
	hasMemberForwards bool
	hasUnknown        bool // see Override.Unknown
	steps             int
	memberSteps       int
}

// run expands the forward f of the original address a.
func (x *expander) run(a mail.Address, d directory.Destination, f *Forward) error {
	x.account = d.Account.Login
	x.result.IsAlias = true
	x.result.Steps = map[mail.Address]Step{}
	x.expanded = map[mail.Address]bool{}
	if x.admitted == nil {
		x.admitted = map[mail.Address]bool{}
		x.listed = map[mail.Address]Target{}
	}
	_, err := x.expand(a, d, f)
	return err
}

// lookupForward returns the forward that applies to an address, or nil if there is none. The forward of the address,
// with or without its tags, comes first. Then comes that of its mailbox, or that of the whole domain if the address has
// no mailbox or route of its own.
func (x *expander) lookupForward(to mail.Address, d directory.Destination) (*Forward, error) {
	if d.Kind == directory.Customer {
		for local := range d.Candidates(to) {
			f, err := x.forward(d, d.Account.Login, mail.Address(local+"@"+string(to.Domain())))
			if err == nil && x.proposed == nil {
				f, err = f.InEffect(x.dir, d)
			}
			if f != nil || err != nil {
				return f, err
			}
			if x.replicated {
				break
			}
		}
		if !d.IsKnown() {
			return x.forward(d, d.Account.Login, mail.Address("@"+to.Domain()))
		}
	}
	return x.mailboxForward(d)
}

// mailboxForward returns the forward of the mailbox that d names directly, or nil if there is none.
func (x *expander) mailboxForward(d directory.Destination) (*Forward, error) {
	if d.User == nil && d.Kind != directory.Mailbox || d.User != nil && d.User.Inactive != "" {
		return nil, nil
	}
	f, err := x.forward(d, d.Holder().Login, "")
	if mail.IsUndecodable(err) && len(x.path) > 0 && !x.replicated { // a member's damaged forward must not defer the group
		return nil, nil
	}
	return f, err
}

func (x *expander) forward(d directory.Destination, login mail.Login, from mail.Address) (*Forward, error) {
	if x.proposed != nil && x.proposed.Login == login && x.proposed.From == from {
		return x.proposed, nil
	}
	movedAway := d.Move == directory.MovedAway && !x.replicated
	current, err := x.state.current(d.Account.Login, ForwardID{login, from}, movedAway)
	return current.forExpansion(len(x.path) > 0), err
}

// expand applies the forward f to the address a, and reports whether that leads to a target.
func (x *expander) expand(a mail.Address, d directory.Destination, f *Forward) (reached bool, err error) {
	name := NormalizeAddress(a)
	current := name
	if f.From == "" { // a mailbox has many addresses, so identify it by login
		current = mail.Address(f.Login)
	}
	x.path = append(x.path, current)
	defer func(outer Target) {
		x.path = x.path[:len(x.path)-1]
		x.branch = outer
	}(x.branch)
	if !slices.Contains(x.branch.Via, name) {
		x.branch.Via = append(slices.Clip(x.branch.Via), name)
	}
	if d.User != nil && d.Account.Login == x.account {
		x.branch.Forwarder = d.User.Login
	}
	x.result.IsAlias = x.result.IsAlias && f.isDomainAlias() && !existsWithout(f, a, d)
	if _, seen := x.expanded[name]; !seen {
		x.result.Via = append(x.result.Via, name)
		x.result.Steps[name] = Step{Address: a, Account: d.Account.Login}
		x.expanded[name] = true
	}
	isUsers := f.From == "" || x.inMember
	if isUsers && d.User != nil && d.User.Inactive == "" {
		x.result.Users = append(x.result.Users, Target{To: a, Destination: d, Via: x.branch.Via, Source: x.branch.Source})
	}
	if err := x.setSource(d, f); err != nil {
		return false, err
	}
	keepCopy := f.KeepCopy
	var served []mail.Address
	for i, to := range f.Targets(a) {
		ok, err := x.expandTarget(f, to, !isDomain(f.To[i]))
		if err != nil {
			return false, err
		}
		if ok {
			reached = true
			served = append(served, to)
		} else if x.replicated {
			keepCopy = true
		}
	}
	mayDefer := len(f.unknown) > 0 && !x.inMember
	x.hasUnknown = x.hasUnknown || len(f.unknown) > 0
	if !reached && !keepCopy && !mayDefer {
		if keepCopy, err = x.takesFallback(f, a, d); err != nil {
			return false, err
		}
	}
	if keepCopy {
		x.branch.KeptFor = x.keptFor(d, f, served)
		kept, err := x.keepCopy(a, d, f)
		if err != nil {
			return false, err
		}
		reached = reached || kept
	}
	x.expanded[name] = reached
	return reached, nil
}

// takesFallback reports whether the address a keeps its mail when no destination of its forward f is left. It does if
// it has a reader, or is the original address of a loop. The customer's server counts as a reader unless f has members
// in the account.
func (x *expander) takesFallback(f *Forward, a mail.Address, d directory.Destination) (bool, error) {
	startsLoop := len(x.path) == 1 && x.result.loop != ""
	if startsLoop || existsWithout(f, a, d) {
		return true, nil
	}
	if f.Group || d.InMailbox() {
		return false, nil
	}
	for _, to := range f.Targets(a) {
		if member, err := x.dir.Lookup(to); err != nil || f.IsOwn(member) {
			return false, err
		}
	}
	return true, nil
}

// IsOwn reports whether a destination belongs to the account that has the forward f of an address.
func (f *Forward) IsOwn(d directory.Destination) bool {
	return d.Account != nil && d.Account.Login == f.Login
}

// hasLostMailbox reports whether the copy that f delivers to the address a was for a user mailbox, and would now reach a
// catch-all. A forward that was set later is for the latter, unless a is one of several members, since any edit renews
// f.Added. The provider's forwards follow a user who has moved to the customer's server.
func (f *Forward) hasLostMailbox(dir directory.Reader, a mail.Address, d directory.Destination) (bool, error) {
	if !f.Group && !d.InMailbox() {
		return false, nil
	}
	lost, err := dir.MailboxLostAt(a, d)
	if lost == 0 {
		return false, err
	}
	isOneOfSeveral := len(f.To) > 1 && slices.Contains(f.To, a)
	return f.Group || isOneOfSeveral || lost >= f.Added, nil
}

// existsWithout reports whether the address a has a reader even without its forward f.
func existsWithout(f *Forward, a mail.Address, d directory.Destination) bool {
	if d.Kind == directory.Mailbox || d.IsKnown() || a.IsOffice() {
		return true
	}
	return isDomain(f.From) && d.Domain.Kind == directory.KindMailbox && d.Accepts(a)
}

// keepCopy delivers to the address a despite its forward f, and reports whether that leads to a target.
func (x *expander) keepCopy(a mail.Address, d directory.Destination, f *Forward) (bool, error) {
	if f.isOutdated(f.From) {
		return x.skip(a), nil
	}
	if d.User != nil && !slices.Contains(x.path, mail.Address(d.User.Login)) { // the user may forward the copy
		own, err := x.mailboxForward(d)
		if err != nil {
			return false, err
		}
		if own != nil {
			return x.expand(a, d, own)
		}
	}
	if x.replicated {
		return x.addTarget(a, d), nil
	}
	removed, err := f.hasLostMailbox(x.dir, a, d)
	if err != nil {
		return false, err
	}
	if removed || d.Holder().Inactive != "" {
		return x.skip(a), nil
	}
	return x.addTarget(a, d), nil
}

// expandTarget expands one destination of the forward parent, and reports whether it leads to a target. isNamed is false
// if parent names only its domain.
func (x *expander) expandTarget(parent *Forward, a mail.Address, isNamed bool) (bool, error) {
	if !x.countStep() {
		return x.skip(a), nil
	}
	d, err := x.dir.Lookup(cmp.Or(parent.aliases[a], a))
	if err != nil {
		return false, err
	}
	var state destinationState
	if isNamed && !x.replicated && parent.aliases[a] == "" {
		if state, err = parent.readState(x.dir, a, d); err != nil {
			return false, err
		}
	}
	if state.isRemoved && !state.isLegacy {
		return x.skip(a), nil
	}
	name := NormalizeAddress(a)
	switch branch, isListed := x.listed[name]; {
	case x.membersOnly && !isListed:
		x.listed[name] = x.branch
	case x.inMember && isListed: // it gets the group's copy, although a member's forward leads to it first
		defer x.setBranch(x.branch, true)
		x.setBranch(branch, false)
	}
	isMailbox := d.Kind == directory.Mailbox || d.User != nil
	reached, seen := x.expanded[name]
	switch {
	case parent.Group && !parent.IsOwn(d) && !x.replicated: // the address has left the account
		return x.skip(a), nil
	case x.proposed == nil && d.Move == directory.MoveClosed && d.Kind != directory.Unknown:
		return false, d.Move.Err("")
	case d.Kind == directory.NoSuchMailbox, d.Account != nil && d.Account.Inactive != "":
		return x.skip(a), nil
	case slices.Contains(x.path, name), isMailbox && slices.Contains(x.path, mail.Address(d.Holder().Login)):
		x.result.loop = name
		endsHere := isMailbox || name == x.path[len(x.path)-1] // a forward that names its own address keeps a copy
		if x.replicated || !endsHere {
			return false, nil
		}
		return x.keepCopy(a, d, parent)
	case seen: // on another branch
		return reached, nil
	case d.Kind == directory.Mailbox && !d.Accepts(a):
		return x.skip(a), nil
	}
	f, err := x.lookupForward(a, d)
	if err != nil {
		return false, err
	}
	hasOwnForward := f != nil && f.From != "" && !isDomain(f.From)
	if !hasOwnForward && parent.isOutdated(a) {
		return x.skip(a), nil
	}
	switch {
	case state.isRemoved: // protocol version 24 checks moves and loops first
		return x.skip(a), nil
	case f != nil && !isMailbox && d.Account.Login == x.account:
		return x.expand(a, d, f)
	case f != nil:
		return x.expandMember(a, d, f)
	case d.User != nil && d.User.Inactive != "":
		return x.skip(a), nil
	case !x.replicated && !d.Accepts(a): // checkLoop needs the target's domain even if the address is rejected
		return x.skip(a), nil
	}
	return x.addTarget(a, d), nil
}

func (x *expander) setBranch(branch Target, inMember bool) {
	x.branch = branch
	x.inMember = inMember
}

// isCatchAll reports whether f forwards a whole domain to fixed addresses.
func (f *Forward) isCatchAll() bool { return isDomain(f.From) && !slices.ContainsFunc(f.To, isDomain) }

// isDomainAlias reports whether f only replaces the domain of every address.
func (f *Forward) isDomainAlias() bool {
	return isDomain(f.From) && len(f.To) == 1 && isDomain(f.To[0]) && !f.KeepCopy
}

// expandMember is expand for a member's own forward.
func (x *expander) expandMember(a mail.Address, d directory.Destination, f *Forward) (bool, error) {
	x.hasMemberForwards = true
	if x.membersOnly {
		return x.addTarget(a, d), nil
	}
	if !x.admit(a) {
		return x.skip(a), nil
	}
	defer x.setBranch(x.branch, x.inMember)
	x.inMember = true
	return x.expand(a, d, f)
}

// countStep counts the lookup of a destination, and reports whether the limits allow it.
func (x *expander) countStep() bool {
	if x.inMember && !x.replicated {
		x.memberSteps++
		return x.memberSteps <= MaxExpansionSteps
	}
	x.steps++
	if x.replicated {
		return x.steps <= maxLoopSteps && len(x.result.Targets) < maxLoopTargets
	}
	return x.steps <= MaxExpansionSteps
}

// admit counts an address toward MaxExpansionTargets, and reports whether it fits.
func (x *expander) admit(a mail.Address) bool {
	if len(x.admitted) < MaxExpansionTargets {
		x.admitted[a] = true
	}
	return x.admitted[a]
}

// addTarget adds a final recipient, and reports whether it fits.
func (x *expander) addTarget(a mail.Address, d directory.Destination) bool {
	if !x.admit(a) {
		return x.skip(a)
	}
	if i := slices.IndexFunc(x.result.Targets, func(t Target) bool { return t.To == a }); i >= 0 {
		x.result.Targets[i].OtherSources = append(x.result.Targets[i].OtherSources, x.branch.Source)
		return true
	}
	t := x.branch
	t.To = a
	t.Destination = d
	x.result.Targets = append(x.result.Targets, t)
	return true
}

// skip records a destination that gets no copy, and returns false.
func (x *expander) skip(a mail.Address) bool {
	if len(x.result.Skipped) < MaxExpansionTargets && !slices.Contains(x.result.Skipped, a) {
		x.result.Skip(a, x.branch.Via)
	}
	return false
}

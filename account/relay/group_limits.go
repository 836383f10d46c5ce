package relay

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Limits on the members of a group, including those of nested groups. The members' own forwards do not count.
const (
	MaxGroupMembers   = 500 // in the same account
	MaxOutsideMembers = 50
)

// LargeGroupVersion is the protocol version from which a forward may have more than MaxForwardTargets destinations.
const LargeGroupVersion = 24

// checkTargetCount limits the destinations that f names itself.
func checkTargetCount(dir directory.Reader, f *Forward) error {
	if len(f.To) <= MaxForwardTargets {
		return nil
	}
	if f.From == "" {
		return mail.Failf(mail.Invalid, "a mailbox cannot forward to %d destinations; specify 1 to %d",
			len(f.To), MaxForwardTargets)
	}
	size, err := countMembers(dir, f.Login, f.Targets(sampleAddress(f.From)))
	if err != nil {
		return err
	}
	if size.outside > MaxForwardTargets {
		return mail.Failf(mail.Invalid, "a forward cannot have %d destinations outside account %s; specify at most %d",
			size.outside, f.Login, MaxForwardTargets)
	}
	return nil
}

// Check returns an error if c would restart orphaned copies, or make its forward or an enclosing group loop or exceed
// the limits. It is too slow for the state machine, so the proposer calls it. Expand has higher limits, because a group
// can also grow in other ways.
func (c PutForward) Check(dir directory.Reader) error {
	old, updated, err := c.Plan(dir.R, 0)
	if err != nil {
		return err
	}
	if err := checkOrphans(dir, old, updated); err != nil {
		return err
	}
	groups := []mail.Address{c.From}
	if updated.From != "" {
		if groups, err = enclosingGroups(dir, updated); err != nil {
			return err
		}
	}
	for _, group := range groups {
		if err := checkGrowth(dir, group, updated); err != nil {
			return err
		}
	}
	return nil
}

// checkGrowth checks one group for PutForward.Check. A group that is already too large may shrink.
func checkGrowth(dir directory.Reader, group mail.Address, proposed *Forward) error {
	after, err := measureGroup(dir, group, proposed)
	if err != nil || after.check(group, groupSize{}) == nil {
		return err
	}
	before, err := measureGroup(dir, group, nil)
	if err != nil {
		return err
	}
	return after.check(group, before)
}

// enclosingGroups returns f.From, followed by the forwarded addresses and domains of its account that may lead to it.
func enclosingGroups(dir directory.Reader, f *Forward) (groups []mail.Address, err error) {
	others := slices.Collect(Reader{dir.R}.Forwards(f.Login, &err))
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	parents := map[mail.Address][]mail.Address{} // by destination
	parentsByDomain := map[mail.Domain][]mail.Address{}
	for _, other := range others {
		for _, to := range other.To {
			parentsByDomain[to.Domain()] = append(parentsByDomain[to.Domain()], other.From)
			if isDomain(to) {
				parents[to] = append(parents[to], other.From)
				continue
			}
			for local := range dir.Delimiters.Candidates(to) {
				name := mail.Address(local + "@" + string(to.Domain()))
				parents[name] = append(parents[name], other.From)
			}
		}
	}
	groups = []mail.Address{f.From}
	seen := map[mail.Address]bool{f.From: true, "": true} // the forward of the account's mailbox is a member's own
	for i := 0; i < len(groups); i++ {
		domain := groups[i].Domain()
		found := parentsByDomain[domain]
		if !isDomain(groups[i]) {
			found = slices.Concat(parents[groups[i]], parents[mail.Address("@"+domain)])
		}
		for _, parent := range found {
			if !seen[parent] {
				seen[parent] = true
				groups = append(groups, parent)
			}
		}
	}
	return groups, nil
}

// groupSize is what the limits on a group apply to.
type groupSize struct {
	own     int
	outside int
	steps   int

	includesItself bool // checkLoop misses this in a large group
}

// check returns an error for a limit that s exceeds by more than before did.
func (s groupSize) check(group mail.Address, before groupSize) error {
	tooMany := func(limit int, what string) error {
		return mail.Failf(mail.Limit, "%s would have more than %d %s, including nested groups; remove some", group, limit, what)
	}
	switch {
	case s.own > max(before.own, MaxGroupMembers):
		return tooMany(MaxGroupMembers, "members")
	case s.outside > max(before.outside, MaxOutsideMembers):
		return tooMany(MaxOutsideMembers, "members outside its account")
	case s.steps > max(before.steps, MaxExpansionSteps):
		return tooMany(MaxExpansionSteps, "destinations, counting duplicates")
	case s.includesItself && !before.includesItself:
		return loopError(group, group)
	}
	return nil
}

// measureGroup returns the size of a group with the proposed forward, which may be nil. Skipped members count, because
// they may come back.
func measureGroup(dir directory.Reader, group mail.Address, proposed *Forward) (groupSize, error) {
	a := sampleAddress(group)
	d, err := dir.Lookup(a)
	if err != nil {
		return groupSize{}, err
	}
	x := expander{dir: dir, state: Reader{dir.R}, proposed: proposed, membersOnly: true}
	f, err := x.lookupForward(a, d)
	if f == nil || err != nil {
		return groupSize{}, err
	}
	if err := x.run(a, d, f); err != nil {
		return groupSize{}, err
	}
	members := x.result.Skipped
	for _, t := range x.result.Targets {
		members = append(members, t.To)
	}
	size, err := countMembers(dir, x.account, members)
	size.steps = x.steps
	size.includesItself = x.result.loop == a
	return size, err
}

func countMembers(dir directory.Reader, account mail.Login, members []mail.Address) (size groupSize, err error) {
	for _, a := range members {
		d, err := dir.Lookup(a)
		switch {
		case err != nil:
			return size, err
		case d.Kind == directory.NoSuchMailbox, d.Account != nil && d.Account.Login == account:
			size.own++
		default:
			size.outside++
		}
	}
	return size, nil
}

// sampleAddress returns an address to which the forward of an address or "@domain" applies.
func sampleAddress(from mail.Address) mail.Address {
	if isDomain(from) {
		return wildcardLocalPart + from
	}
	return from
}

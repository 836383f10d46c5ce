package recipient

import (
	"slices"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// Record returns the history record of a forwarded address.
func (r *Result) Record() history.Forward {
	record := history.Forward{Login: r.Holder().Login, From: r.Address, Skipped: r.Expansion.Skipped}
	for _, t := range r.Expansion.Targets {
		if t.To == r.Address {
			record.KeepCopy = true
		} else {
			record.To = append(record.To, t.To)
		}
	}
	hasSource := func(t relay.Target) bool { return t.Source.Login != "" }
	if slices.ContainsFunc(r.Expansion.Targets, hasSource) {
		record.Hops = r.hops()
	}
	return record
}

// hops divides the expansion among the logins whose forwards it has followed. The first hop is the address itself.
func (r *Result) hops() []history.Hop {
	x := r.Expansion
	l := hopList{
		hops:  []history.Hop{{Login: r.Holder().Login, From: r.Address}},
		index: map[mail.Address]int{},
		users: map[mail.Address]*relay.Target{},
		steps: x.Steps,
	}
	for i, user := range x.Users {
		l.users[relay.NormalizeAddress(user.To)] = &x.Users[i]
	}
	for _, t := range x.Targets {
		l.addTarget(t)
	}
	for _, a := range x.Skipped {
		l.addSkipped(a, x.SkippedVia[a])
	}
	for i := range l.hops {
		l.hops[i].KeepCopy = x.Includes(l.hops[i].From)
	}
	return l.hops
}

// hopList collects the hops of an expansion.
type hopList struct {
	hops  []history.Hop
	index map[mail.Address]int           // of the hops after the first, by From
	users map[mail.Address]*relay.Target // Expansion.Users, by normalized address
	steps map[mail.Address]relay.Step
}

// startsHop returns the login and address of the hop that starts at via[i]. One starts at a user's forward, and where
// the mail enters another account. Otherwise login is empty.
func (l *hopList) startsHop(via []mail.Address, i int) (login mail.Login, from mail.Address) {
	if user := l.users[via[i]]; user != nil {
		return user.Destination.User.Login, user.To
	}
	step := l.steps[via[i]]
	if i > 0 && step.Account != l.steps[via[i-1]].Account {
		return step.Account, step.Address
	}
	return "", ""
}

// addTarget adds a final recipient and the hops that lead to it.
func (l *hopList) addTarget(t relay.Target) {
	hop := 0
	for i := range t.Via {
		if login, from := l.startsHop(t.Via, i); login != "" {
			hop = l.follow(hop, login, from)
		}
	}
	if t.Destination.Account == nil { // the account takes the place of a disabled user
		hop = l.follow(hop, t.Source.Login, t.Via[len(t.Via)-1])
	}
	if t.To != l.hops[hop].From {
		l.hops[hop].To = appendNew(l.hops[hop].To, t.To)
	}
}

// follow records that a hop leads to an address that login forwards, and returns the hop of that login.
func (l *hopList) follow(hop int, login mail.Login, a mail.Address) int {
	if login == l.hops[hop].Login {
		return hop
	}
	l.hops[hop].To = appendNew(l.hops[hop].To, a)
	if _, exists := l.index[a]; !exists {
		l.index[a] = len(l.hops)
		l.hops = append(l.hops, history.Hop{Login: login, From: a})
	}
	return l.index[a]
}

// addSkipped adds a destination that gets no copy to the last hop on the way to it. A user or another customer who
// gets no copy anywhere takes the place of their destinations.
func (l *hopList) addSkipped(a mail.Address, via []mail.Address) {
	hop := 0
	for i := range via {
		login, from := l.startsHop(via, i)
		if login == "" || login == l.hops[hop].Login {
			continue
		}
		next, isReached := l.index[from]
		if !isReached {
			a = from
			break
		}
		hop = next
	}
	l.hops[hop].Skipped = appendNew(l.hops[hop].Skipped, a)
}

// appendNew appends an address unless the list has it.
func appendNew(list []mail.Address, a mail.Address) []mail.Address {
	if slices.Contains(list, a) {
		return list
	}
	return append(list, a)
}

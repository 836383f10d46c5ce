package machine

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

const (
	school       = "school"
	schoolDomain = "school.example"
	aliasPrefix  = "alias."
	fullUser     = "eva" // no message fits her quota
)

// The local parts in schoolDomain.
var (
	userNames  = []string{"anna", "bert", "carla", "dirk", fullUser}
	groupNames = []string{"all", "board", "staff", "team"}
	routeNames = []string{"fax", "printer"}
)

func atSchool(local string) mail.Address { return mail.Address(local + "@" + schoolDomain) }

type userState int

const (
	userActive userState = iota + 1
	userDisabled
	userRemoved
)

// groupModel predicts who gets the mail for one domain.
type groupModel struct {
	kind     directory.DomainKind
	routed   []string
	users    map[string]userState
	forwards map[string]relay.PutForward // by the name of the group or user

	// lost has, by forward and destination, the generation of the first mailbox that was removed since the destination
	// was added and the upgrade was finalized.
	lost       map[string]map[mail.Address]int
	generation map[string]int // how often each user has been replaced by a namesake
}

// finalRecipient is an address in the queue that gets its mail.
type finalRecipient struct {
	queue spool.QueueName
	to    mail.Address
}

// resolve returns the final recipients of an address and the skipped destinations, both with duplicates.
func (m *groupModel) resolve(a mail.Address) (final []finalRecipient, skipped []mail.Address) {
	name := strings.TrimPrefix(a.Local(), aliasPrefix)
	state := m.users[name]
	f, isForwarded := m.forwards[name]
	if !isForwarded || state > userActive {
		if q := m.queueOf(a, name); q != "" {
			return []finalRecipient{{q, a}}, nil
		}
		return nil, []mail.Address{a}
	}
	for _, to := range f.To {
		if m.isRemovedMember(name, to) {
			skipped = append(skipped, to)
			continue
		}
		moreFinal, moreSkipped := m.resolve(to)
		final = append(final, moreFinal...)
		skipped = append(skipped, moreSkipped...)
	}
	keepsCopy := f.KeepCopy || len(final) == 0
	if state == userActive && keepsCopy {
		final = append(final, finalRecipient{m.queueOf(a, name), a})
	}
	return final, skipped
}

// isRemovedMember reports whether a forward skips a destination because its mailbox is removed.
func (m *groupModel) isRemovedMember(forward string, to mail.Address) bool {
	user := strings.TrimPrefix(to.Local(), aliasPrefix)
	f := m.forwards[forward]
	generation, isLost := m.lost[forward][to]
	switch {
	case !isLost:
		return false
	case m.users[user] != userRemoved:
		return generation != m.generation[user]
	}
	return f.Group != nil || m.kind != directory.KindPush
}

// recordRemoval marks the destinations that mean a user's present mailbox.
func (m *groupModel) recordRemoval(user string) {
	for name, f := range m.forwards {
		for _, to := range f.To {
			if _, isLost := m.lost[name][to]; !isLost && strings.TrimPrefix(to.Local(), aliasPrefix) == user {
				m.lost[name][to] = m.generation[user]
			}
		}
	}
}

// putForward stores a forward. Only the destinations that it already had, and that are not resumed, stay lost.
func (m *groupModel) putForward(name string, c relay.PutForward, resume []mail.Address) {
	lost := map[mail.Address]int{}
	for _, to := range m.forwards[name].To {
		if generation, isLost := m.lost[name][to]; isLost && slices.Contains(c.To, to) && !slices.Contains(resume, to) {
			lost[to] = generation
		}
	}
	m.forwards[name] = c
	m.lost[name] = lost
}

// queueOf returns the queue of an address without regard to forwards, or "" if it gets no mail as a member.
func (m *groupModel) queueOf(a mail.Address, name string) spool.QueueName {
	switch state := m.users[name]; {
	case a.Domain() != schoolDomain:
		return spool.OutboundQueue(a.Domain())
	case state == userActive:
		return spool.MailboxQueue(mail.Login(name))
	case state == userDisabled:
		return ""
	case m.kind == directory.KindPush, slices.Contains(m.routed, name):
		return spool.AccountQueue(school)
	case m.kind == directory.KindCatchAll, name == "postmaster":
		return spool.MailboxQueue(school)
	}
	return ""
}

// includes reports whether a group is among the members, or among those of their nested groups.
func (m *groupModel) includes(members []mail.Address, group mail.Address) bool {
	return slices.ContainsFunc(members, func(a mail.Address) bool { return a == group || m.includes(m.forwards[a.Local()].To, group) })
}

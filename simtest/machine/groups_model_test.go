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
	kind      directory.DomainKind
	routed    []string
	users     map[string]userState
	forwards  map[string]relay.PutForward // by the name of the group or user
	addedAt   map[string]mail.Time        // of forwards
	removedAt map[string]mail.Time        // of users; only since the upgrade was finalized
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
	switch {
	case m.users[user] != userRemoved, m.removedAt[user] == 0:
		return false
	case f.Group != nil:
		return true
	case m.kind == directory.KindPush:
		return false
	}
	hasOthers := slices.ContainsFunc(f.To, func(other mail.Address) bool { return other != to })
	return hasOthers || m.addedAt[forward] < m.removedAt[user]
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

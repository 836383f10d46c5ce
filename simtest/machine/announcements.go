package machine

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file generates and models announcements, which notify customers of new source IPs for their mail.

// announcement is the model's state of one announcement, including which accounts have been notified.
type announcement struct {
	at, from  mail.Time
	addresses []netip.Addr
	cursor    mail.Login
	notified  map[mail.Login]bool
	done      bool
}

// noticeGenerator generates commands that lead to notices: warnings, digests, announcements and DNS findings.
type noticeGenerator struct {
	*environment
	base          *baseModel
	spool         *spoolModel
	notices       *noticeModel
	announcements *announcementModel
	dnsWatch      *dnsWatchModel
}

// announcementCommand generates a command that starts, advances, withdraws or expires announcements.
func (g *noticeGenerator) announcementCommand() proposal {
	const day = 24 * time.Hour
	addrs := []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(g.rng.IntN(4))})}
	all := g.announcements.active
	switch n := g.rng.IntN(10); {
	case n < 2 && len(all) > 0 && g.rng.IntN(3) > 0:
		return proposal{payload: directory.WithdrawAnnouncement{Address: pick(g.rng, all...).addresses[0], By: "op"}}
	case n == 0:
		return proposal{payload: directory.WithdrawAnnouncement{Address: addrs[0], By: "op"}}
	case n == 1:
		return proposal{payload: directory.ExpireAnnouncements{}}
	case n > 3 && len(all) > 0:
		return g.sendAnnouncement(pick(g.rng, all...))
	case n == 2:
		addrs = append(addrs, netip.AddrFrom4([4]byte{192, 0, 2, 9}))
	}
	from := mail.At(g.clock.Std().Truncate(day)).Add(pick(g.rng, -30*day, 3*day, 20*day, 20*day))
	return proposal{payload: directory.Announce{Addresses: addrs, From: from, ShortNotice: g.rng.IntN(2) == 0, Customers: 3, By: "op"}}
}

// sendAnnouncement generates the command that advances a to the next account, sometimes with a stale cursor.
func (g *noticeGenerator) sendAnnouncement(a announcement) proposal {
	c := machine.SendAnnouncement{Advance: directory.AdvanceAnnouncement{At: a.at, PrevCursor: a.cursor, AddressCount: len(a.addresses), Done: true}}
	for _, login := range slices.Sorted(slices.Values(logins)) {
		if login > a.cursor {
			c.Advance.Cursor, c.Advance.Done = login, false
			break
		}
	}
	if g.rng.IntN(5) == 0 {
		c.Advance.PrevCursor = pick(g.rng, logins...) + "x" // never a real cursor value, so the command cannot move the cursor backward
	}
	if c.Advance.Done || g.rng.IntN(4) == 0 {
		return proposal{payload: c}
	}
	body := []byte(fmt.Sprintf("mail will come from elsewhere %d", g.seq))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(c.Advance.Cursor),
		To: []mail.Recipient{{Address: mail.Address(c.Advance.Cursor) + "@provider.example"}}}}}
	return proposal{c, body}
}

// announcementModel predicts the announcements of new addresses and their notices.
type announcementModel struct {
	*baseModel
	spool *spoolModel

	active []announcement // oldest first
}

func (m *announcementModel) announce(c directory.Announce, err error) {
	leadTime := c.From.Sub(mail.At(m.now.Std().Truncate(24 * time.Hour)))
	if leadTime < 0 || leadTime < 14*24*time.Hour && !c.ShortNotice {
		expectErr(err, true, mail.Invalid)
		return
	}
	for _, ann := range m.active {
		if slices.ContainsFunc(ann.addresses, func(a netip.Addr) bool { return slices.Contains(c.Addresses, a) }) {
			expectErr(err, true, mail.Exists)
			return
		}
	}
	expectErr(err, false, 0)
	at := m.now
	if n := len(m.active); n > 0 {
		at = max(at, m.active[n-1].at+1)
	}
	m.active = append(m.active, announcement{at: at, from: c.From, addresses: c.Addresses, notified: map[mail.Login]bool{}})
}

func (m *announcementModel) withdraw(c directory.WithdrawAnnouncement, err error) {
	for i, ann := range m.active {
		if !slices.Contains(ann.addresses, c.Address) {
			continue
		}
		expectErr(err, false, 0)
		m.active[i].addresses = slices.DeleteFunc(slices.Clone(ann.addresses), func(a netip.Addr) bool { return a == c.Address })
		m.active = slices.DeleteFunc(m.active, func(ann announcement) bool { return len(ann.addresses) == 0 })
		return
	}
	expectErr(err, true, mail.NotFound)
}

// send checks that no account is notified of an announcement twice, even if commands are repeated.
func (m *announcementModel) send(index uint64, c machine.SendAnnouncement, body []byte, r machine.Reply) {
	i := slices.IndexFunc(m.active, func(ann announcement) bool { return ann.at == c.Advance.At })
	if i < 0 || m.active[i].done || m.active[i].cursor != c.Advance.PrevCursor || len(m.active[i].addresses) != c.Advance.AddressCount {
		expectErr(r.Err, true, mail.NotFound)
		return
	}
	ann := &m.active[i]
	ann.cursor, ann.done = c.Advance.Cursor, c.Advance.Done
	if len(c.Notice.Targets) == 0 {
		expectErr(r.Err, false, 0)
		return
	}
	if ann.notified[ann.cursor] {
		fail(0, "%s was notified twice of %v", ann.cursor, ann.addresses)
	}
	ann.notified[ann.cursor] = true
	m.spool.ignoreQuota = true
	m.spool.enqueue(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.ignoreQuota = false
}

func (m *announcementModel) expire(n int) {
	before := len(m.active)
	m.active = slices.DeleteFunc(m.active, func(ann announcement) bool { return m.now.Sub(ann.from) > 28*24*time.Hour })
	if before-len(m.active) != n {
		fail(0, "%d announcements are over; it must be %d", n, before-len(m.active))
	}
}

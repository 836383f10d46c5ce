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

// Customers hear of addresses from which they will get their mail.

// circular is an announcement.
type circular struct {
	at, from  mail.Time
	addresses []netip.Addr
	upto      mail.Login
	told      map[mail.Login]bool
	done      bool
}

// noticeGenerator generates commands that lead to notices: warnings, digests, announcements and DNS findings.
type noticeGenerator struct {
	*environment
	base          *baseModel
	spool         *spoolModel
	notices       *noticeModel
	announcements *announcementModel
	watches       *watches
}

// announce begins one, goes on with one, or withdraws one.
func (g *noticeGenerator) announce() proposal {
	const day = 24 * time.Hour
	some := []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(g.rng.IntN(4))})}
	all := g.announcements.circulars
	switch n := g.rng.IntN(10); {
	case n < 2 && len(all) > 0 && g.rng.IntN(3) > 0:
		return proposal{fields: directory.WithdrawAnnouncement{Address: pick(g.rng, all...).addresses[0], By: "op"}}
	case n == 0:
		return proposal{fields: directory.WithdrawAnnouncement{Address: some[0], By: "op"}}
	case n == 1:
		return proposal{fields: directory.ExpireAnnouncements{}}
	case n > 3 && len(all) > 0:
		return g.inform(pick(g.rng, all...))
	case n == 2:
		some = append(some, netip.AddrFrom4([4]byte{192, 0, 2, 9}))
	}
	from := mail.At(g.clock.Std().Truncate(day)).Add(pick(g.rng, -30*day, 3*day, 20*day, 20*day))
	return proposal{fields: directory.Announce{Addresses: some, From: from, ShortNotice: g.rng.IntN(2) == 0, Customers: 3, By: "op"}}
}

// inform is mostly the next step.
func (g *noticeGenerator) inform(of circular) proposal {
	c := machine.SendAnnouncement{Advance: directory.AdvanceAnnouncement{At: of.at, PrevCursor: of.upto, AddressCount: len(of.addresses), Done: true}}
	for _, login := range slices.Sorted(slices.Values(logins)) {
		if login > of.upto {
			c.Advance.Cursor, c.Advance.Done = login, false
			break
		}
	}
	if g.rng.IntN(5) == 0 {
		c.Advance.PrevCursor = pick(g.rng, logins...) + "x" // where none ever stands: a step leads forward
	}
	if c.Advance.Done || g.rng.IntN(4) == 0 {
		return proposal{fields: c}
	}
	body := []byte(fmt.Sprintf("mail will come from elsewhere %d", g.number))
	c.Notice = spool.Enqueue{Size: int64(len(body)), Targets: []spool.Target{{Queue: spool.MailboxQueue(c.Advance.Cursor),
		To: []mail.Recipient{{Address: mail.Address(c.Advance.Cursor) + "@provider.example"}}}}}
	return proposal{c, body}
}

// announcementModel predicts the announcements of new addresses and their notices.
type announcementModel struct {
	*baseModel
	spool *spoolModel

	circulars []circular // about addresses to come, the oldest first
}

func (m *announcementModel) announce(c directory.Announce, err error) {
	ahead := c.From.Sub(mail.At(m.now.Std().Truncate(24 * time.Hour)))
	if ahead < 0 || ahead < 14*24*time.Hour && !c.ShortNotice {
		want(err, true, mail.Invalid)
		return
	}
	for _, o := range m.circulars {
		if slices.ContainsFunc(o.addresses, func(a netip.Addr) bool { return slices.Contains(c.Addresses, a) }) {
			want(err, true, mail.Exists)
			return
		}
	}
	want(err, false, 0)
	at := m.now
	if n := len(m.circulars); n > 0 {
		at = max(at, m.circulars[n-1].at+1)
	}
	m.circulars = append(m.circulars, circular{at: at, from: c.From, addresses: c.Addresses, told: map[mail.Login]bool{}})
}

func (m *announcementModel) withdraw(c directory.WithdrawAnnouncement, err error) {
	for i, o := range m.circulars {
		if !slices.Contains(o.addresses, c.Address) {
			continue
		}
		want(err, false, 0)
		m.circulars[i].addresses = slices.DeleteFunc(slices.Clone(o.addresses), func(a netip.Addr) bool { return a == c.Address })
		m.circulars = slices.DeleteFunc(m.circulars, func(o circular) bool { return len(o.addresses) == 0 })
		return
	}
	want(err, true, mail.NotFound)
}

// inform: everybody hears of an announcement once, whatever is repeated.
func (m *announcementModel) inform(index uint64, c machine.SendAnnouncement, body []byte, r machine.Reply) {
	i := slices.IndexFunc(m.circulars, func(o circular) bool { return o.at == c.Advance.At })
	if i < 0 || m.circulars[i].done || m.circulars[i].upto != c.Advance.PrevCursor || len(m.circulars[i].addresses) != c.Advance.AddressCount {
		want(r.Err, true, mail.NotFound)
		return
	}
	o := &m.circulars[i]
	o.upto, o.done = c.Advance.Cursor, c.Advance.Done
	if len(c.Notice.Targets) == 0 {
		want(r.Err, false, 0)
		return
	}
	if o.told[o.upto] {
		fail(0, "%s was notified twice of %v", o.upto, o.addresses)
	}
	o.told[o.upto] = true
	m.spool.anyway = true
	m.spool.arrive(index, spool.EnqueueFiltered{Enqueue: c.Notice}, body, r)
	m.spool.anyway = false
}

func (m *announcementModel) expireAnnounced(n int) {
	before := len(m.circulars)
	m.circulars = slices.DeleteFunc(m.circulars, func(o circular) bool { return m.now.Sub(o.from) > 28*24*time.Hour })
	if before-len(m.circulars) != n {
		fail(0, "%d announcements are over; it must be %d", n, before-len(m.circulars))
	}
}

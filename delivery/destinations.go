package delivery

import (
	"math"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Site is where the servers of a queue stand. Sessions to one site are counted together.
type Site struct {
	Network netip.Prefix // of a customer's server, where its route is an address
	Hosts   string       // servers of the world, by the name that sightings give them
}

// largeReceiver begins the name of a receiver who has many sets of servers: where one of them is
// dead, that says nothing of the others.
const largeReceiver = "@"

// Bounds of what is known of servers in the world.
const (
	firstWindow   = 5      // connections to servers that nothing is known of
	knownAside    = 50_000 // queues that were told to wait for their servers, twice
	calmAfterSlow = time.Minute
)

// destinations says how many connections may go to each set of mail servers in the world.
//
// Thousands of domains share one set, so the count is the set's and not the domain's. It begins
// small, grows by one with every session that was served, so that it doubles with each round, and
// is halved when the servers say that it is too much. Servers that do not answer are set aside:
// the queues of all their domains are told so without a try, and keep no place from others. Now
// and then one session looks. When it is served, the queues that were told to wait are tried.
//
// It is pure, and a hint like the plan: whoever begins to lead begins with the first window.
type destinations struct {
	most  int // connections to one
	known recent[Site, *destination]
	left  recent[spool.QueueName, Site] // queues that were told to wait
}

type destination struct {
	window int
	calm   mail.Time // it does not grow before

	shut    string          // why the servers are set aside; empty: they are not
	until   mail.Time       // then one session looks
	looking spool.QueueName // whose session does
}

func newDestinations() *destinations {
	return &destinations{known: newRecent[Site, *destination](knownSites), left: newRecent[spool.QueueName, Site](knownAside)}
}

func (ds *destinations) get(s Site) *destination {
	d, ok := ds.known.get(s)
	if !ok {
		d = &destination{window: firstWindow}
		ds.known.put(s, d)
	}
	return d
}

// room is how many connections may go to a site. Queues of one that is set aside make none.
func (ds *destinations) room(s Site) int {
	d, ok := ds.known.get(s)
	switch {
	case !ok:
		return min(firstWindow, ds.most)
	case d.shut != "":
		return math.MaxInt
	}
	return min(d.window, ds.most)
}

// aside says why a queue whose turn has come is not to be tried; empty: it is. For an
// operator who asks somebody looks before the time.
func (ds *destinations) aside(it item, now mail.Time) string {
	if it.Site.Hosts == "" {
		return ""
	}
	d, ok := ds.known.get(it.Site)
	switch {
	case !ok || d.shut == "":
		return ""
	case d.looking == "" && (now >= d.until || it.Cause < spool.CauseNew):
		d.looking = it.Queue
		return ""
	}
	ds.left.put(it.Queue, it.Site)
	return d.shut
}

// share is how many connections a session may make to a site to which used go already and for
// which nobody else waits: half of the room, for somebody may come.
func (ds *destinations) share(s Site, used int) int {
	if room := ds.room(s); room != math.MaxInt {
		return max(1, (room-used+1)/2)
	}
	return 1
}

// over hears that the session of a queue has ended.
func (ds *destinations) over(s Site, q spool.QueueName) {
	if d, ok := ds.known.get(s); ok && d.looking == q {
		d.looking = ""
	}
}

// waited gives the queues that were told to wait for a site, and forgets them.
func (ds *destinations) waited(s Site) (all []spool.QueueName) {
	for _, m := range []map[spool.QueueName]Site{ds.left.young, ds.left.old} {
		for q, at := range m {
			if at == s {
				all = append(all, q)
				delete(m, q)
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// met takes what a session has seen; again are queues that had to wait for these servers.
func (ds *destinations) met(s Site, now mail.Time, m session.Met) (again []spool.QueueName) {
	d := ds.get(s)
	how := m.How
	if how == session.Unreached && strings.HasPrefix(s.Hosts, largeReceiver) {
		how = session.Unmet
	}
	switch how {
	case session.Served:
		if d.shut != "" {
			again = ds.waited(s)
			d.shut, d.window = "", 1
		}
		if now >= d.calm {
			d.window = min(d.window+1, max(ds.most, firstWindow))
		}
	case session.Slowed:
		d.window, d.calm = max(1, min(d.window, ds.most)/2), now.Add(calmAfterSlow)
	case session.Unreached, session.Paused:
		d.shut, d.until = m.Words, now.Add(m.For)
	}
	return again
}

package filter

import (
	"math"

	"bsmtpd/filter/learned"
	"bsmtpd/mail"
)

// observations holds what this node has learned but not yet replicated. It takes effect on this node immediately.
type observations struct {
	greylist   map[greylistKey]learned.GreylistEntry
	recipients map[addressKey]learned.Verification
	servers    map[domainKey]learned.ServerBehavior
	counters   map[counterKey]learned.HarvestCounter // counts since the last replication
	full       bool                                  // counters is full and nothing can be evicted until the next commit
}

type greylistKey struct {
	login  mail.Login // empty for an entry shared by all accounts; see learned.GreylistUpdate.Owner
	sender learned.SenderKey
}

type addressKey struct {
	login  mail.Login
	domain mail.Domain
	local  string
}

type domainKey struct {
	login  mail.Login
	domain mail.Domain
}

// counterKey identifies the harvest counter of a client network or of an account's domain.
type counterKey struct {
	login mail.Login // empty if scope is a network
	scope string
}

func newObservations() observations {
	return observations{greylist: map[greylistKey]learned.GreylistEntry{}, recipients: map[addressKey]learned.Verification{}, servers: map[domainKey]learned.ServerBehavior{}, counters: map[counterKey]learned.HarvestCounter{}}
}

// size returns the number of pending observations, excluding the counters.
func (o *observations) size() int { return len(o.greylist) + len(o.recipients) + len(o.servers) }

// count counts a recipient and reports whether the counter needs to be replicated. That is the case only once it
// includes an unknown recipient, which for most clients never happens.
func (o *observations) count(now mail.Time, key counterKey, known bool) bool {
	if _, ok := o.counters[key]; !ok && len(o.counters) >= maxRcptCounters && !o.evictCounters() {
		return false
	}
	t := o.recentCounts(now, key)
	if known {
		t = t.Add(now, 1, 0)
	} else {
		t = t.Add(now, 0, 1)
	}
	o.counters[key] = t
	return t.Unknown > 0
}

// busyServerThreshold is the count of known recipients that only a larger server exceeds. Such counters are evicted
// last, because their known recipients offset later unknown ones.
const busyServerThreshold = 8

// evictCounters deletes counters without unknown recipients and reports whether that freed any capacity.
func (o *observations) evictCounters() bool {
	if o.full {
		return false
	}
	for _, limit := range []uint32{busyServerThreshold, math.MaxUint32} {
		for k, t := range o.counters { // order does not matter, because every match is deleted
			if t.Unknown == 0 && t.Known <= limit {
				delete(o.counters, k)
			}
		}
		if len(o.counters) < maxRcptCounters {
			return true
		}
	}
	o.full = true
	return false
}

// recentCounts returns the unreplicated counts for key, if they are within the harvest window.
func (o *observations) recentCounts(now mail.Time, key counterKey) learned.HarvestCounter {
	if t := o.counters[key]; now.Sub(t.WindowStart) < learned.HarvestWindow {
		return t
	}
	return learned.HarvestCounter{}
}

func (o *observations) isDirty() bool {
	if o.size() > 0 {
		return true
	}
	for _, t := range o.counters {
		if t.Unknown > 0 {
			return true
		}
	}
	return false
}

// buildCommand returns a Learn command with up to learned.MaxObservations pending observations.
func (o *observations) buildCommand() (c learned.Learn) {
	full := func() bool { return c.NumObservations() == learned.MaxObservations }
	for k, t := range o.counters {
		if t.Unknown > 0 && !full() {
			c.Harvest = append(c.Harvest, learned.HarvestUpdate{Login: k.login, Key: k.scope, Known: t.Known, Unknown: t.Unknown})
		}
	}
	for k, s := range o.servers {
		if !full() {
			c.Servers = append(c.Servers, learned.ServerUpdate{Login: k.login, Domain: k.domain, Server: s})
		}
	}
	for k, h := range o.recipients {
		if !full() {
			c.Recipients = append(c.Recipients, learned.RecipientUpdate{Login: k.login, Domain: k.domain, Local: k.local, Verification: h})
		}
	}
	for k, m := range o.greylist {
		if !full() {
			c.Greylist = append(c.Greylist, learned.GreylistUpdate{Login: k.login, Sender: k.sender, Entry: m})
		}
	}
	return c
}

// removeCommitted removes the observations that c has replicated, but keeps any changes made since c was built.
func (o *observations) removeCommitted(c *learned.Learn) {
	o.full = false
	for _, t := range c.Harvest {
		k := counterKey{t.Login, t.Key}
		remaining := o.counters[k]
		remaining.Known -= min(remaining.Known, t.Known)
		if remaining.Unknown -= min(remaining.Unknown, t.Unknown); remaining.Known+remaining.Unknown == 0 {
			delete(o.counters, k)
			continue
		}
		o.counters[k] = remaining
	}
	for _, s := range c.Servers {
		if k := (domainKey{s.Login, s.Domain}); o.servers[k] == s.Server {
			delete(o.servers, k)
		}
	}
	for _, a := range c.Recipients {
		if k := (addressKey{a.Login, a.Domain, a.Local}); o.recipients[k] == a.Verification {
			delete(o.recipients, k)
		}
	}
	for _, a := range c.Greylist {
		if k := (greylistKey{a.Login, a.Sender}); o.greylist[k] == a.Entry {
			delete(o.greylist, k)
		}
	}
}

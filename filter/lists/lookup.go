package lists

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Query describes the message or connection to match against the lists.
type Query struct {
	Client netip.Addr
	Sender mail.Address // empty if unknown or null, in which case no sender entry matches

	// AuthDomains are the domains for which SPF or DKIM has passed. An allow entry for a sender applies only if its
	// domain is authenticated, because anyone can forge the address.
	AuthDomains []mail.Domain

	// Authors are available only after the message data has been received.
	Authors []Author

	Domain mail.Domain // recipient domain
	Now    mail.Time
}

// Author is an address that mail clients display as the message's author. Users list authors because they never see
// the envelope sender, which differs when a third party sends the mail.
type Author struct {
	Address       mail.Address
	Authenticated bool // SPF or DKIM passed for the author's domain
}

// Result is the result of Lookup.
type Result struct {
	Entry *Entry // the deciding entry; nil if none matches

	// PendingAuth is an allow entry that would decide if SPF or DKIM passed for the sender's domain. The message
	// should not be rejected while that is still possible.
	PendingAuth *Entry
}

// Blocked reports whether a block entry decided.
func (r Result) Blocked() bool { return r.Entry != nil && !r.Entry.Allow }

// Allowed reports whether an allow entry decided.
func (r Result) Allowed() bool { return r.Entry != nil && r.Entry.Allow }

// Lookup matches q against the provider's list and the recipient account's list, either of which may be nil. The
// first layer with a match decides: the provider's final entries, the recipient domain's entries, the account's
// entries, then the provider's other entries.
//
// Within a layer, the most specific entry wins: sender address, client IP address, sender domain, then client
// network. An author takes precedence over the envelope sender. See doc/design/filter.md.
func Lookup(provider, account *List, q Query) Result {
	var out Result
	for _, layer := range []struct {
		list   *List
		domain mail.Domain
		final  bool
	}{{provider, "", true}, {account, q.Domain, false}, {account, "", false}, {provider, "", false}} {
		if layer.list == nil {
			continue
		}
		match, pending := layer.list.byDomain[layer.domain].lookup(&q, layer.final)
		if out.PendingAuth == nil {
			out.PendingAuth = pending
		}
		if match != nil {
			out.Entry = match
			return out
		}
	}
	return out
}

// rank is the specificity of a match. Higher values win.
type rank int

const (
	rankNetwork rank = 1 + 1000*iota // plus the prefix length
	rankDomain                       // plus the domain's length
	rankClient
	rankSender

	rankAuthorBonus = 500 // added for a match on an author
)

// List is the lookup index of one account's or the provider's entries. It is immutable and safe for concurrent use.
type List struct {
	Version  uint64 // as returned by Reader.Version
	Size     int    // number of entries
	byDomain map[mail.Domain]*index
}

// index holds the entries for one recipient domain, or those for all domains.
type index struct {
	senders map[Pattern]*Entry
	clients map[netip.Prefix]*Entry
	bits4   []int // distinct prefix lengths in clients
	bits6   []int
}

// NewList builds a List from the entries of a single owner.
func NewList(version uint64, entries []Entry) *List {
	l := &List{Version: version, Size: len(entries), byDomain: map[mail.Domain]*index{}}
	for i := range entries {
		e := &entries[i]
		idx := l.byDomain[e.Domain]
		if idx == nil {
			idx = &index{senders: map[Pattern]*Entry{}, clients: map[netip.Prefix]*Entry{}}
			l.byDomain[e.Domain] = idx
		}
		n, ok := e.Pattern.Network()
		if !ok {
			idx.senders[e.Pattern] = e
			continue
		}
		idx.clients[n] = e
		bits := &idx.bits6
		if n.Addr().Is4() {
			bits = &idx.bits4
		}
		if !slices.Contains(*bits, n.Bits()) {
			*bits = append(*bits, n.Bits())
		}
	}
	return l
}

// lookup returns the most specific entry that applies. pending is a higher-ranked allow entry that would apply if
// the sender were authenticated, or nil.
func (idx *index) lookup(q *Query, final bool) (match, pending *Entry) {
	if idx == nil {
		return nil, nil
	}
	var best, bestPending rank
	consider := func(e *Entry, r rank, authenticated bool) {
		if e == nil || final && !e.Final || !e.IsActive(q.Now) {
			return
		}
		if (!e.Allow || authenticated) && r > best {
			match, best = e, r
		} else if e.Allow && !authenticated && r > bestPending {
			pending, bestPending = e, r
		}
	}
	client := q.Client.Unmap()
	bits := idx.bits6
	if client.Is4() {
		bits = idx.bits4
	}
	for _, n := range bits {
		if net, err := client.Prefix(n); err == nil {
			r := rankNetwork + rank(n)
			if net.IsSingleIP() {
				r = rankClient
			}
			consider(idx.clients[net], r, true)
		}
	}
	if len(idx.senders) > 0 && !q.Sender.IsNull() {
		for _, a := range senderVariants(q.Sender) {
			authenticated := slices.ContainsFunc(q.AuthDomains, func(d mail.Domain) bool { return isSameOrParent(d, a.Domain()) })
			for name, r := range candidatePatterns(a) {
				consider(idx.senders[name], r, authenticated)
			}
		}
		for _, a := range q.Authors {
			for name, r := range candidatePatterns(senderVariants(a.Address)[0]) {
				consider(idx.senders[name], r+rankAuthorBonus, a.Authenticated)
			}
		}
	}
	if bestPending < best {
		pending = nil
	}
	return match, pending
}

// isSameOrParent reports whether authDomain is domain, or a parent of it other than a top-level domain.
func isSameOrParent(authDomain, domain mail.Domain) bool {
	return authDomain == domain || strings.Contains(string(authDomain), ".") && strings.HasSuffix(string(domain), "."+string(authDomain))
}

package lists

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Query is what is known of one message, or of a connection that may bring one.
type Query struct {
	Client netip.Addr
	Sender mail.Address // empty: not known yet, or a notification's: no entry about senders is meant

	// AuthDomains are the domains for which SPF or DKIM has passed. Anybody can write an allowed
	// sender's address; so without proof no entry that allows it counts.
	AuthDomains []mail.Domain

	// Authors are known when the whole message is there.
	Authors []Author

	Domain mail.Domain // the recipient's
	Now    mail.Time
}

// Author is whom people see as one who has written a message. They know nothing of its sender, who is
// another one where somebody sends for him: so they list the author.
type Author struct {
	Address       mail.Address
	Authenticated bool // SPF or DKIM stands for his domain
}

// Result is what the lists say.
type Result struct {
	Entry *Entry // the one that decides; nil: nobody says anything

	// PendingAuth would decide if SPF or DKIM passed for the sender's domain: while they may still
	// pass, it is too early to refuse.
	PendingAuth *Entry
}

// Blocked reports whether the message is not wanted.
func (r Result) Blocked() bool { return r.Entry != nil && !r.Entry.Allow }

// Allowed reports whether the message is wanted.
func (r Result) Allowed() bool { return r.Entry != nil && r.Entry.Allow }

// Lookup looks through the provider's list and that of the recipient's account; either may be nil.
// What comes first decides: what the provider has made final, the list of the recipient's domain,
// that of his account, the provider's. In each of them it is the entry that is nearest: about the
// sender's address, the client's, the sender's domain, the client's network. The author is nearer than the
// sender. See doc/design/filter.md.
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

// rank is how near an entry is to a message; what is longer is nearer within a rank.
type rank int

const (
	rankNetwork rank = 1 + 1000*iota // and its bits
	rankDomain                       // and its length
	rankClient
	rankSender

	rankAuthorBonus = 500 // more for authors
)

// List is the entries of one account, or the provider's, for looking up. It does not change, so
// any number of goroutines may ask it.
type List struct {
	Version  uint64 // as Reader.Version gave it
	Size     int    // entries
	byDomain map[mail.Domain]*index
}

// index is the entries for the mail of one domain, or for all.
type index struct {
	senders map[Pattern]*Entry
	clients map[netip.Prefix]*Entry
	bits4   []int // the lengths of networks that there are
	bits6   []int
}

// NewList makes a list of entries that are one's.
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

// lookup gives the nearest entry that counts, and a nearer one that would with proof.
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

// isSameOrParent reports whether a domain that has passed is the sender's, or one above it.
func isSameOrParent(authDomain, domain mail.Domain) bool {
	return authDomain == domain || strings.Contains(string(authDomain), ".") && strings.HasSuffix(string(domain), "."+string(authDomain))
}

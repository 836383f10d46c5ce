package lists

import (
	"net/netip"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Question is what is known of one message, or of a connection that may bring one.
type Question struct {
	Client netip.Addr
	Sender mail.Address // empty: not known yet, or a notification's: no entry about senders is meant

	// Proven are the domains for which SPF or DKIM has passed. Anybody can write an allowed
	// sender's address; so without proof no entry that allows it counts.
	Proven []mail.Domain

	// Authors are known when the whole message is there.
	Authors []Author

	Domain mail.Domain // the recipient's
	Now    mail.Time
}

// Author is whom people see as one who has written a message. They know nothing of its sender, who is
// another one where somebody sends for him: so they list the author.
type Author struct {
	Address mail.Address
	Proven  bool // SPF or DKIM stands for his domain
}

// Answer is what the lists say.
type Answer struct {
	Entry *Entry // the one that decides; nil: nobody says anything

	// Unproven would decide if SPF or DKIM passed for the sender's domain: while they may still
	// pass, it is too early to refuse.
	Unproven *Entry
}

// Blocked reports whether the message is not wanted.
func (a Answer) Blocked() bool { return a.Entry != nil && !a.Entry.Allow }

// Allowed reports whether the message is wanted.
func (a Answer) Allowed() bool { return a.Entry != nil && a.Entry.Allow }

// Ask looks through the provider's list and that of the recipient's account; either may be nil.
// What comes first decides: what the provider has made final, the list of the recipient's domain,
// that of his account, the provider's. In each of them it is the entry that is nearest: about the
// sender's address, the client's, the sender's domain, the client's network. The author is nearer than the
// sender. See doc/design/filter.md.
func Ask(provider, account *List, q Question) Answer {
	var out Answer
	for _, turn := range []struct {
		list  *List
		of    mail.Domain
		final bool
	}{{provider, "", true}, {account, q.Domain, false}, {account, "", false}, {provider, "", false}} {
		if turn.list == nil {
			continue
		}
		sure, unproven := turn.list.parts[turn.of].ask(&q, turn.final)
		if out.Unproven == nil {
			out.Unproven = unproven
		}
		if sure != nil {
			out.Entry = sure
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

	rankSeen = 500 // more for authors
)

// List is the entries of one account, or the provider's, for looking up. It does not change, so
// any number of goroutines may ask it.
type List struct {
	Version uint64 // as Reader.Version gave it
	Size    int    // entries
	parts   map[mail.Domain]*part
}

// part is the entries for the mail of one domain, or for all.
type part struct {
	senders map[Whom]*Entry
	clients map[netip.Prefix]*Entry
	bits4   []int // the lengths of networks that there are
	bits6   []int
}

// NewList makes a list of entries that are one's.
func NewList(version uint64, entries []Entry) *List {
	l := &List{Version: version, Size: len(entries), parts: map[mail.Domain]*part{}}
	for i := range entries {
		e := &entries[i]
		p := l.parts[e.Domain]
		if p == nil {
			p = &part{senders: map[Whom]*Entry{}, clients: map[netip.Prefix]*Entry{}}
			l.parts[e.Domain] = p
		}
		n, ok := e.Whom.Network()
		if !ok {
			p.senders[e.Whom] = e
			continue
		}
		p.clients[n] = e
		bits := &p.bits6
		if n.Addr().Is4() {
			bits = &p.bits4
		}
		if !slices.Contains(*bits, n.Bits()) {
			*bits = append(*bits, n.Bits())
		}
	}
	return l
}

// ask gives the nearest entry that counts, and a nearer one that would with proof.
func (p *part) ask(q *Question, final bool) (sure, unproven *Entry) {
	if p == nil {
		return nil, nil
	}
	var best, bestUnproven rank
	note := func(e *Entry, r rank, proven bool) {
		if e == nil || final && !e.Final || !e.InForce(q.Now) {
			return
		}
		if (!e.Allow || proven) && r > best {
			sure, best = e, r
		} else if e.Allow && !proven && r > bestUnproven {
			unproven, bestUnproven = e, r
		}
	}
	client := q.Client.Unmap()
	bits := p.bits6
	if client.Is4() {
		bits = p.bits4
	}
	for _, n := range bits {
		if net, err := client.Prefix(n); err == nil {
			r := rankNetwork + rank(n)
			if net.IsSingleIP() {
				r = rankClient
			}
			note(p.clients[net], r, true)
		}
	}
	if len(p.senders) > 0 && !q.Sender.IsNull() {
		for _, a := range readings(q.Sender) {
			proven := slices.ContainsFunc(q.Proven, func(d mail.Domain) bool { return speaksFor(d, a.Domain()) })
			for name, r := range namesOf(a) {
				note(p.senders[name], r, proven)
			}
		}
		for _, a := range q.Authors {
			for name, r := range namesOf(readings(a.Address)[0]) {
				note(p.senders[name], r+rankSeen, a.Proven)
			}
		}
	}
	if bestUnproven < best {
		unproven = nil
	}
	return sure, unproven
}

// speaksFor reports whether a domain that has passed is the sender's, or one above it.
func speaksFor(passed, domain mail.Domain) bool {
	return passed == domain || strings.Contains(string(passed), ".") && strings.HasSuffix(string(domain), "."+string(passed))
}

package history

import "net/netip"

// match reports whether an encoded attempt matches the query, apart from account, state, Message-ID and subject.
// It decodes as little as possible. headerFrom is the attempt's Headers.From, or nil if that must not match.
func (s *search) match(v, headerFrom []byte) bool {
	q, r := s.q, recordReader{b: v}
	r.checkVersion()
	flags := r.byte()
	if q.Direction != AnyDirection && (q.Direction == Outbound) != (flags&flagOutbound != 0) {
		return false
	}
	if verdict := Verdict(r.byte()); !q.selectsVerdict(verdict) {
		mayBeTagged := verdict == Accept && flags&flagOutbound == 0 && q.selectsVerdict(Tag) // addMatch reads the events
		if !mayBeTagged {
			return false
		}
	}
	at := r.time()
	isTooLate := q.Until != 0 && at > q.Until
	if at < q.Since || isTooLate {
		return false
	}
	client := r.take(uint64(r.byte()))
	if q.Client.IsValid() && !s.matchClient(client, flags, v) {
		return false
	}
	if q.KeepClient != nil {
		if addr, _ := netip.AddrFromSlice(client); !q.KeepClient(addr) {
			return false
		}
	}
	from := r.text()
	if !s.matchSender(&q.From, from, headerFrom) {
		return false
	}
	eitherMatches := q.FromOrTo.matchesAll() || s.matchSender(&q.FromOrTo, from, headerFrom)
	if eitherMatches && s.domain == "" && q.To.matchesAll() {
		return r.err == nil
	}
	rcptMatches := false
	for n := r.uvarint(); n > 0 && r.err == nil; n-- {
		to := r.text()
		eitherMatches = eitherMatches || s.matchAddress(&q.FromOrTo, to)
		rcptMatches = rcptMatches || s.matchRecipient(to)
		if eitherMatches && rcptMatches {
			return true
		}
	}
	return false
}

// matchClient reports whether the client address b is in Query.Client. For an aggregate, it reports whether the
// networks overlap.
func (s *search) matchClient(b []byte, flags byte, v []byte) bool {
	ip, ok := netip.AddrFromSlice(b)
	if !ok {
		return false
	}
	if flags&flagAggregate != 0 {
		if a, _, err := decodeAttempt(v); err == nil {
			net, err := ip.Prefix(int(a.PrefixBits))
			return err == nil && net.Overlaps(s.q.Client)
		}
	}
	return s.q.Client.Contains(ip)
}

// matchRecipient reports whether a recipient is in the searched domain, if there is one, and matches Query.To.
func (s *search) matchRecipient(to []byte) bool {
	inDomain := s.domain == "" || hasDomain(to, s.domain)
	return inDomain && s.matchAddress(&s.q.To, to)
}

func (s *search) matchAddress(p *Pattern, address []byte) bool {
	if p.matchesAll() {
		return true
	}
	s.lowerBuf = appendLower(s.lowerBuf[:0], address)
	return p.match(s.lowerBuf)
}

// hasDomain reports whether address is in domain. The domain must be in lower case in both arguments.
func hasDomain(address []byte, domain string) bool {
	i := len(address) - len(domain)
	return i > 0 && address[i-1] == '@' && string(address[i:]) == domain
}

func (q *Query) selectsVerdict(v Verdict) bool { return q.Verdicts == 0 || q.Verdicts>>v&1 != 0 }

// isTaggedByRescan reports whether the encoded events leave a message with the tag of a rescan.
func isTaggedByRescan(events [][]byte) (isTagged bool) {
	for _, v := range events {
		if len(v) < 2 || EventKind(v[1]) != Rescanned {
			continue
		}
		if e, err := decodeEvent(v); err == nil && e.Note.Kind != NoteVirus {
			isTagged = e.Note.Kind == NoteSpam
		}
	}
	return isTagged
}

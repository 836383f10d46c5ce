package bounce

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// hideDestinations replaces the forwarded recipients of a DSN with one entry for each address that the sender used
// (RFC 3464 section 4.2). Only the status code remains of a reply, because its text and its server can reveal the
// destination. The Forwarding of such an entry counts the copies that the DSN does not cover.
func hideDestinations(to []spool.DSNRecipient) (out []spool.DSNRecipient) {
	type key struct {
		address mail.Address
		action  spool.NotifyAction
	}
	uncovered := map[key]*mail.ForwardedRcpt{}
	for _, r := range to {
		if r.Forwarding == nil {
			out = append(out, r)
			continue
		}
		for i, rcpt := range r.Forwarding.Rcpts {
			k := key{rcpt.Address, r.Action}
			if uncovered[k] == nil {
				entry := r
				entry.Address = rcpt.Address
				entry.Reply = mail.Reply{Status: statusOf(r)}
				entry.Remote = ""
				entry.Forwarding = &mail.Forwarding{Rcpts: []mail.ForwardedRcpt{rcpt}}
				if i > 0 { // ORCPT belongs to the first address
					entry.Original = ""
				}
				out = append(out, entry)
				uncovered[k] = &entry.Forwarding.Rcpts[0]
			}
			uncovered[k].Copies--
		}
	}
	return out
}

// isPartial reports whether an entry from hideDestinations covers only some of the copies for its address.
func isPartial(r spool.DSNRecipient) bool {
	return r.Forwarding != nil && r.Forwarding.Rcpts[0].Copies > 0
}

// inferForwarding marks the recipients whose ORCPT is a forwarded address. Their Forwarding is missing if the message
// was accepted before spool.ForwardingVersion, or by the source of a move.
func (s *Service) inferForwarding(to []spool.DSNRecipient) ([]spool.DSNRecipient, error) {
	to = slices.Clone(to)
	copies := map[mail.Address]int{}
	for i, r := range to {
		_, text, _ := strings.Cut(r.Original, ";")
		original, err := mail.ParseAddress(text)
		isProblem := r.Action == spool.NotifyFailed || r.Action == spool.NotifyDelayed
		if !isProblem || r.Forwarding != nil || err != nil || original == r.Address {
			continue
		}
		if _, isKnown := copies[original]; !isKnown {
			res, err := s.deps.Resolver.Resolve(original)
			if mail.KindOf(err) == mail.Unavailable {
				return nil, err
			}
			copies[original] = 0
			if res.Expansion != nil {
				copies[original] = len(res.Expansion.Targets)
			}
		}
		if n := copies[original]; n > 0 {
			to[i].Forwarding = &mail.Forwarding{Rcpts: []mail.ForwardedRcpt{{Address: original, Copies: n}}}
		}
	}
	return to, nil
}

package bounce

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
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
// was accepted before spool.ForwardingVersion, or by the source of a move. reader is who gets the DSN.
func (s *Service) inferForwarding(to []spool.DSNRecipient, reader *recipient.Result) ([]spool.DSNRecipient, error) {
	to = slices.Clone(to)
	resolved := map[mail.Address]recipient.Result{}
	for i, r := range to {
		isProblem := r.Action == spool.NotifyFailed || r.Action == spool.NotifyDelayed
		if !isProblem || r.Forwarding != nil {
			continue
		}
		_, text, _ := strings.Cut(r.Original, ";")
		original, err := mail.ParseAddress(text)
		if err != nil || original == r.Address {
			continue
		}
		res, isKnown := resolved[original]
		if !isKnown {
			res, err = s.Resolver.Resolve(original)
			if directory.IsMoving(err) { // after other errors, which the client's ORCPT can cause, the DSN must not wait
				return nil, err
			}
			resolved[original] = res
		}
		if res.Expansion != nil && !isForwarder(reader, &res, r.Address) {
			to[i].Forwarding = &mail.Forwarding{Rcpts: []mail.ForwardedRcpt{{Address: original, Copies: len(res.Expansion.Targets)}}}
		}
	}
	return to, nil
}

// isForwarder reports whether reader is the user or the account that forwards the address of res to a destination.
func isForwarder(reader, res *recipient.Result, destination mail.Address) bool {
	i := slices.IndexFunc(res.Expansion.Targets, func(t relay.Target) bool { return t.To == destination })
	if i < 0 {
		return false
	}
	isForeign := func(via mail.Address) bool { return res.Expansion.Steps[via].Account != res.Account.Login }
	if slices.ContainsFunc(res.Expansion.Targets[i].Via, isForeign) {
		return false
	}
	if user := res.Expansion.Targets[i].Forwarder; user != "" {
		return reader.User != nil && reader.User.Login == user
	}
	isAccountMailbox := reader.Kind == directory.Mailbox && reader.Holder().Login == res.Account.Login
	return isAccountMailbox || reader.Address == res.Account.Contact
}

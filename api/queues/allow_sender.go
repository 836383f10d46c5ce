package queues

import (
	"cmp"
	"slices"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/msgauth"
	"bsmtpd/spool"
	"bsmtpd/spool/listing"
)

// allowlister decides which senders of released messages are added to an allowlist. It adds only entries that would
// have let the message through. It uses the From address, because an envelope sender may change with every message, or
// be shared by all customers of a mailing service.
type allowlister struct {
	node     Node
	provider *lists.List
}

// newAllowlister validates req.AllowSender. It returns nil if that is not set.
func (h *ActionHandler) newAllowlister(c endpoint.Caller, req *wire.Action, quarantine bool) (*allowlister, error) {
	switch {
	case !req.AllowSender:
		return nil, nil
	case !quarantine || actionsByName[req.Action] != spool.ActRelease:
		return nil, mail.InvalidField("allow_sender", "applies only to a release from quarantine")
	case c.Address != "" || c.Mailbox != "":
		return nil, mail.Fail(mail.Denied, "only the account owner can allow a sender, because the allowlist affects the whole account")
	case len(req.IDs) == 0 || len(req.IDs) > wire.MaxAllowIDs:
		return nil, mail.Failf(mail.Invalid, "to allow senders, select 1 to %d individual messages instead of all matches", wire.MaxAllowIDs)
	}
	provider, err := h.Node.Lists().List("")
	return &allowlister{h.Node, provider}, endpoint.IgnoreCorrupt(err)
}

// allowSenders allows the senders of quarantined messages and reports the results. It runs before the release, so that
// the action can be repeated after a crash between the two.
func (w *actionWorker) allowSenders(items []spool.Item) error {
	for _, item := range items {
		msg, ok, err := w.h.Node.Spool().Message(item.Queue, item.ID)
		if endpoint.IgnoreCorrupt(err) != nil {
			return err
		}
		if err != nil || !ok {
			continue // the command reports a missing or corrupt message
		}
		sender, err := w.allowlister.check(&msg)
		if err == nil && sender.Result == wire.SenderAllowed && !w.DryRun {
			if err = w.putAllowEntry(sender); mail.KindOf(err) == mail.Limit {
				sender.Result, err = wire.SenderListFull, nil
			}
		}
		if err != nil {
			return err
		}
		i := slices.IndexFunc(w.Senders, func(r wire.SenderResult) bool { return r.Account == sender.Account && r.Address == sender.Address })
		if i < 0 {
			w.Senders = append(w.Senders, sender)
		} else if sender.Result == wire.SenderAllowed { // one suitable message is enough
			w.Senders[i] = sender
		}
	}
	return nil
}

// putAllowEntry adds a sender to the allowlist. An existing permanent entry keeps its reason.
func (w *actionWorker) putAllowEntry(sender wire.SenderResult) error {
	e := lists.Entry{Account: sender.Account, Pattern: lists.Pattern(sender.Address), Allow: true}
	if old, err := w.h.Node.Lists().Entry(e.Key()); err == nil && old != nil && old.Allow && old.Until == 0 {
		return nil
	}
	results, err := command.Propose(w.ctx, w.h.Node, lists.Put{Items: []lists.Item{{Entry: e}}, By: w.cmd.By})
	for i := range results {
		err = cmp.Or(err, results[i].Err())
	}
	return err
}

// check returns the sender of a quarantined message, and whether they can be allowed.
func (a *allowlister) check(msg *spool.Message) (out wire.SenderResult, err error) {
	if out.Account, err = a.node.Directory().Customer(msg.Queue.Login()); err != nil { // a user mailbox has its owner's lists
		return out, err
	}
	header, err := listing.Header(a.node.Spool(), msg, "From")
	if endpoint.IgnoreCorrupt(err) != nil {
		return out, err
	}
	author := authorPattern(header)
	if author == "" || msg.From.IsNull() { // no sender entry matches a bounce
		out.Result = wire.SenderNoAddress
		return out, nil
	}
	// Only the prepended headers are trusted, because the sender can forge those in the message.
	prepended := mimeparse.Open(strings.NewReader(msg.PrependHeaders+"\r\n"), mimeparse.Primary).Header
	passed, aligned := msgauth.PassedDomains(prepended.Get("Authentication-Results"))
	q := lists.Query{Sender: msg.From, AuthDomains: passed, Now: a.node.Now(),
		Authors: []lists.Author{{Address: author, Authenticated: slices.Contains(aligned, author.Domain()) || slices.Contains(passed, author.Domain())}}}
	blocked, err := a.isBlocked(out.Account, msg, q)
	sum, _, _, found := policy.CutSummary(msg.PrependHeaders)
	switch out.Address = string(author); {
	case !found || sum.Category != policy.CategorySpam:
		out.Result = wire.SenderUnsafe
	case blocked:
		out.Result = wire.SenderBlocked
	case !lists.Lookup(nil, lists.NewList(0, []lists.Entry{{Pattern: lists.Pattern(author), Allow: true}}), q).Allowed():
		out.Result = wire.SenderUnauthenticated
	default:
		out.Result = wire.SenderAllowed
	}
	return out, err
}

// authorPattern returns the only From address in the form of a list entry, or "".
func authorPattern(h mimeparse.Header) mail.Address {
	pattern, err := lists.ParsePattern(string(mimeparse.SoleAddress(h.Addresses("From"))))
	if err != nil || !strings.Contains(string(pattern), "@") { // *@example.net must not allow a whole domain
		return ""
	}
	return mail.Address(pattern)
}

// isBlocked reports whether a blocklist rejects q for a recipient of msg, either at RCPT or after DATA.
func (a *allowlister) isBlocked(account mail.Login, msg *spool.Message, q lists.Query) (bool, error) {
	own, err := a.node.Lists().List(account)
	if endpoint.IgnoreCorrupt(err) != nil {
		return false, err
	}
	for _, to := range msg.To {
		if q.Domain, err = a.node.Directory().HostedName(to.Address.Domain()); err != nil {
			return false, err
		}
		envelope := q
		envelope.Authors = nil
		if lists.Lookup(a.provider, own, q).Blocked() || lists.Lookup(a.provider, own, envelope).Blocked() {
			return true, nil
		}
	}
	return false, nil
}

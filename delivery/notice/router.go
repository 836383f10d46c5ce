package notice

import (
	"errors"
	"slices"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Router chooses the recipients of generated mail and the queue for each of them.
type Router struct {
	Directory directory.Reader
	Users     users.Reader

	// ReverseSRS returns the original sender for an SRS address, or "" for any other address.
	ReverseSRS func(mail.Address) (mail.Address, error)
}

// Resolve implements bounce.Resolver.
func (rt Router) Resolve(to mail.Address) (mailgen.Destination, bool, error) {
	if origin, err := rt.ReverseSRS(to); origin != "" || err != nil {
		if err != nil {
			return mailgen.Destination{}, false, refusalToNotFound(err)
		}
		dest, local, err := rt.Resolve(origin)
		dest.OriginalSender = origin
		return dest, local, err
	}
	d, err := rt.Directory.Lookup(to)
	if err != nil {
		return mailgen.Destination{}, false, err
	}
	switch d.Kind {
	case directory.Unknown:
		return mailgen.Destination{}, false, nil
	case directory.NoSuchMailbox:
		if d.Move.IsFrozen() { // the account is about to arrive
			return mailgen.Destination{}, true, d.Move.Err("")
		}
		return mailgen.Destination{}, true, mail.Fail(mail.NotFound, "mailbox "+string(to)+" does not exist")
	}
	dest := mailgen.Destination{Locale: mailgen.Locale(d.Account.Locale), Queue: spool.InboundQueue(d.Holder().Login, d.InMailbox())}
	if d.Kind == directory.Mailbox { // a customer's own domain may have sent mail before it moved here
		dest.AccountCreated, dest.AccountMovedIn = d.Account.Created, d.Account.MovedIn
	}
	return dest, true, nil
}

// refusalToNotFound converts a rejection from forward.Forwarder.ReverseSRS to mail.NotFound. Package bounce then
// discards the DSN, because an expired or invalid SRS address is undeliverable.
func refusalToNotFound(err error) error {
	var r *policy.Rejection
	if errors.As(err, &r) {
		return mail.Fail(mail.NotFound, r.Text)
	}
	return err
}

// ForQueue returns the operator and the customer's contact as recipients of a notice about q. It omits
// undeliverable addresses and those whose mail would be stuck in q itself.
func (rt Router) ForQueue(operator mail.Address, q spool.QueueName) Recipients {
	var out Recipients
	addrs := []mail.Address{operator}
	if acct, err := rt.Directory.Account(q.Login()); err == nil && acct != nil {
		addrs, out.Locale = append(addrs, acct.Contact), mailgen.Locale(acct.Locale)
	}
	for i, to := range addrs {
		dest, local, err := rt.Resolve(to)
		if to == "" || err != nil || slices.Contains(addrs[:i], to) {
			continue
		}
		if !local {
			dest.Queue = spool.OutboundQueue(to.Domain())
		}
		if dest.Queue == q {
			continue
		}
		r := mail.Recipient{Address: to, Notify: mail.NotifyNever}
		if i := slices.IndexFunc(out.To, func(t spool.Target) bool { return t.Queue == dest.Queue }); i >= 0 {
			out.To[i].To = append(out.To[i].To, r)
		} else {
			out.To = append(out.To, spool.Target{Queue: dest.Queue, To: []mail.Recipient{r}})
		}
	}
	return out
}

// Contacts returns the operator and an account's contact, regardless of the queues that their mail goes to.
func (rt Router) Contacts(operator mail.Address, login mail.Login) Recipients {
	login, _ = rt.Directory.Customer(login)                    // the owner answers for a user mailbox
	return rt.ForQueue(operator, spool.QuarantineQueue(login)) // no notice is routed there, so none is omitted
}

// Owners returns the recipients of notices about an account: its mailbox and its contact.
func (rt Router) Owners(login mail.Login) Recipients {
	dir := rt.Directory
	acct, err := dir.Account(login)
	if err != nil || acct == nil {
		return Recipients{}
	}
	out := Recipients{Locale: mailgen.Locale(acct.Locale)}
	add := func(q spool.QueueName, to mail.Address) {
		r := mail.Recipient{Address: to, Notify: mail.NotifyNever}
		if i := slices.IndexFunc(out.To, func(t spool.Target) bool { return t.Queue == q }); i < 0 {
			out.To = append(out.To, spool.Target{Queue: q, To: []mail.Recipient{r}})
		}
	}
	if len(dir.ProviderDomains) > 0 {
		add(spool.MailboxQueue(login), mail.Address(string(login)+"@"+string(dir.ProviderDomains[0])))
	}
	if acct.Contact != "" {
		dest, local, err := rt.Resolve(acct.Contact)
		switch {
		case err != nil: // the contact's mailbox does not exist
		case local:
			add(dest.Queue, acct.Contact)
		default:
			add(spool.OutboundQueue(acct.Contact.Domain()), acct.Contact)
		}
	}
	return out
}

// ForDigest returns the recipient of an account's quarantine digest: its contact if that is deliverable, and
// otherwise its mailbox.
func (rt Router) ForDigest(login mail.Login) Recipients {
	out := rt.Owners(login)
	out.To = out.To[max(0, len(out.To)-1):]
	return out
}

// ForAddress returns a single address and its queue as the recipient.
func (rt Router) ForAddress(to mail.Address) (Recipients, error) {
	dest, local, err := rt.Resolve(to)
	if err != nil {
		return Recipients{}, err
	}
	if !local {
		dest.Queue = spool.OutboundQueue(to.Domain())
	}
	return Recipients{To: []spool.Target{{Queue: dest.Queue, To: []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}}}}, nil
}

// IsPrivate reports whether a quarantined message is hidden from partners, and a partner could read a digest sent
// to rcpts.
func (rt Router) IsPrivate(m *spool.Message, rcpts Recipients) bool {
	dir := rt.Directory
	if slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return dir.IsPushed(r.Address) }) {
		return false
	}
	return slices.ContainsFunc(rcpts.To, func(t spool.Target) bool {
		d, err := dir.Lookup(t.To[0].Address)
		if err != nil || d.Account == nil || d.InMailbox() {
			return err != nil
		}
		partner, err := rt.Users.PartnerOf(d.Account.Login, d.Account.Created)
		return err != nil || partner != "" || directory.IsPartnerRoute(d.Account, d.Domain.Via(d.Route))
	})
}

// ForDNS returns the recipients of a notice about a domain: the account's mailbox, and its contact or else the
// postmaster of one of its domains. Mail for a hosted domain is queued directly, because its DNS records may be the
// problem.
func (rt Router) ForDNS(n *findings.Notice) (Recipients, error) {
	status, dir := &n.Status, rt.Directory
	acct, err := dir.Account(status.Login)
	if err != nil || acct == nil {
		return Recipients{}, err
	}
	out := Recipients{Locale: mailgen.Locale(acct.Locale)}
	removal := n.Kind == findings.NoticeRemoval
	var remaining []directory.Domain
	if removal {
		if remaining, err = dir.DomainsOf(status.Login); err != nil {
			return out, err
		}
	}
	add := func(q spool.QueueName, to mail.Address) {
		// An account can be deleted only when it has no mail, and a notice must not delay that. A disabled account
		// therefore gets none in its own queues. After a domain's removal, which may precede deletion, only queues
		// that its remaining domains also use get one.
		usesQueue := func(d directory.Domain) bool { return spool.InboundQueue(status.Login, !d.IsPushed()) == q }
		blocksRemoval := q.Login() == status.Login && (acct.Inactive != "" || removal && !slices.ContainsFunc(remaining, usesQueue))
		if !blocksRemoval && !slices.ContainsFunc(out.To, func(t spool.Target) bool { return t.Queue == q }) {
			out.To = append(out.To, spool.Target{Queue: q, To: []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}})
		}
	}
	var to mail.Address
	switch {
	case acct.Contact != "" && !(removal && acct.Contact.Domain() == status.Domain && n.MX.Verdict != findings.MXElsewhere):
		to = acct.Contact
	case acct.Contact != "" && status.Pushed: // the MX records point here or nowhere, so use the account's route
		add(spool.AccountQueue(status.Login), acct.Contact)
	case !removal:
		to = mail.Address("postmaster@" + string(status.Domain))
	case len(remaining) > 0: // the removed domain may now belong to a third party
		to = mail.Address("postmaster@" + string(remaining[0].Name))
	}
	if to != "" {
		switch dest, local, err := rt.Resolve(to); {
		case mail.KindOf(err) == mail.NotFound && err != nil: // the mailbox does not exist
		case err != nil:
			return out, err
		case local:
			add(dest.Queue, to)
		default:
			add(spool.OutboundQueue(to.Domain()), to)
		}
	}
	if len(dir.ProviderDomains) > 0 {
		add(spool.MailboxQueue(status.Login), mail.Address(string(status.Login)+"@"+string(dir.ProviderDomains[0])))
	}
	return out, nil
}

// mailboxTarget addresses an account's mailbox directly, for an account that has no deliverable address.
func mailboxTarget(login mail.Login, hostname string) []spool.Target {
	to := mail.Recipient{Address: mail.Address(string(login) + "@" + hostname), Notify: mail.NotifyNever}
	return []spool.Target{{Queue: spool.MailboxQueue(login), To: []mail.Recipient{to}}}
}

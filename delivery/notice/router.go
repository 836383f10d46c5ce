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
		return mailgen.Destination{}, true, mail.Fail(mail.NotFound, "mailbox "+string(to)+" does not exist")
	}
	dest := mailgen.Destination{Locale: mailgen.Locale(d.Account.Locale), Queue: spool.InboundQueue(d.Account.Login, d.InMailbox())}
	if d.Kind == directory.Mailbox { // a customer's own domain may have sent mail before it moved here
		dest.AccountCreated = d.Account.Created
	}
	return dest, true, nil
}

// refusalToNotFound is an error of forward.Forwarder.Back as bounce knows it: nobody can be told at an address that
// has expired.
func refusalToNotFound(err error) error {
	var r *policy.Rejection
	if errors.As(err, &r) {
		return mail.Fail(mail.NotFound, r.Text)
	}
	return err
}

// ForQueue are the operator and the customer's contact, as far as they can get mail about a
// queue: what goes to the queue itself waits there.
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

// Contacts are the operator and an account's contact, wherever their mail waits.
func (rt Router) Contacts(operator mail.Address, login mail.Login) Recipients {
	return rt.ForQueue(operator, spool.QuarantineQueue(login)) // no letter goes there
}

// Owners are whom an account's own affairs are told: its mailbox, and its contact.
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
		case err != nil: // there is no such mailbox
		case local:
			add(dest.Queue, acct.Contact)
		default:
			add(spool.OutboundQueue(acct.Contact.Domain()), acct.Contact)
		}
	}
	return out
}

// ForDigest is who reads what is kept from an account: its contact, and where it has none that gets
// mail, its mailbox.
func (rt Router) ForDigest(login mail.Login) Recipients {
	out := rt.Owners(login)
	out.To = out.To[max(0, len(out.To)-1):]
	return out
}

// ForAddress is where mail for one reader waits.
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

// IsPrivate reports whether a quarantined message is hidden from partners, and a partner could read a digest to these readers.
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
		return err != nil || partner != "" || directory.IsPartnerRoute(d.Account, d.Domain)
	})
}

// ForDNS is who hears of a domain: the account's contact, or without one a postmaster of his, and the
// account's mailbox. An address at a domain that is here gets it without a look at DNS, which may be what is wrong.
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
		// An account is removed when it has no mail. So a closed one gets none, and one that may be on its way
		// out only where mail for its other domains has to be waited for as well.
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
	case acct.Contact != "" && status.Pushed: // DNS would lead it to us, or nowhere: it goes where his mail went
		add(spool.AccountQueue(status.Login), acct.Contact)
	case !removal:
		to = mail.Address("postmaster@" + string(status.Domain))
	case len(remaining) > 0: // that of the removed domain may be a stranger
		to = mail.Address("postmaster@" + string(remaining[0].Name))
	}
	if to != "" {
		switch dest, local, err := rt.Resolve(to); {
		case mail.KindOf(err) == mail.NotFound && err != nil: // there is no such mailbox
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

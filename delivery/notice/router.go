package notice

import (
	"cmp"
	"errors"
	"slices"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/recipient"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Router chooses the recipients of generated mail and the queue for each of them.
type Router struct {
	Directory directory.Reader
	Users     users.Reader

	// Resolve returns where mail for an address goes; see recipient.Resolver.
	Resolve func(mail.Address) (recipient.Result, error)
}

func checkExists(to mail.Address, d directory.Destination) error {
	switch {
	case d.Kind != directory.NoSuchMailbox:
		return nil
	case d.Move.IsFrozen(): // the account is about to arrive
		return d.Move.Err("")
	}
	return mail.Fail(mail.NotFound, "mailbox "+string(to)+" does not exist")
}

// add adds the final recipients of an address to out, except for those in the queues that skip accepts. skip may be
// nil. It returns mail.NotFound for an address that cannot receive mail.
func (rt Router) add(out *Recipients, to mail.Address, skip func(spool.QueueName) bool) error {
	return rt.addExcept(out, to, func(d recipient.Delivery) bool { return skip != nil && skip(d.Queue) })
}

// addExcept is like add, but skip is required and gets the whole delivery.
func (rt Router) addExcept(out *Recipients, to mail.Address, skip func(recipient.Delivery) bool) error {
	res, err := rt.Resolve(to)
	if rejection, ok := errors.AsType[*policy.Rejection](err); ok {
		return mail.Fail(mail.NotFound, rejection.Text)
	}
	if err = cmp.Or(err, checkExists(to, res.Destination)); err != nil {
		return err
	}
	out.To = mailgen.AddRecipients(out.To, &res, skip)
	if res.Expansion != nil {
		out.via = append(out.via, res.Expansion.Via...)
	}
	return nil
}

// To returns the final recipients of one address.
func (rt Router) To(to mail.Address) (out Recipients, err error) {
	err = rt.add(&out, to, nil)
	return out, err
}

// ForQueue returns the operator and the customer's contact as recipients of a notice about q. It omits
// undeliverable addresses and those whose mail would be stuck in q itself.
func (rt Router) ForQueue(operator mail.Address, q spool.QueueName) Recipients {
	var out Recipients
	addrs := []mail.Address{operator}
	if acct, err := rt.Directory.Account(q.Login()); err == nil && acct != nil {
		addrs, out.Locale = append(addrs, acct.Contact), mailgen.Locale(acct.Locale)
	}
	for _, to := range addrs {
		if to != "" {
			_ = rt.add(&out, to, func(target spool.QueueName) bool { return target == q })
		}
	}
	return out
}

// ForProblem returns the recipients of the notice about a delivery problem. A server that rejects only some mail is
// likely to accept the notice.
func (rt Router) ForProblem(operator mail.Address, p *spool.DeliveryProblem) Recipients {
	if p.Rejection.IsPartial {
		return rt.Contacts(operator, p.Queue.Login())
	}
	return rt.ForQueue(operator, p.Queue)
}

// Contacts returns the operator and an account's contact, regardless of the queues that their mail goes to.
func (rt Router) Contacts(operator mail.Address, login mail.Login) Recipients {
	login, _ = rt.Directory.Customer(login)                    // the owner answers for a user mailbox
	return rt.ForQueue(operator, spool.QuarantineQueue(login)) // no notice is routed there, so none is omitted
}

// Owners returns the recipients of notices about an account: its mailbox and its contact. The mailbox's copy follows no
// forward.
func (rt Router) Owners(login mail.Login) Recipients {
	acct, err := rt.Directory.Account(login)
	if err != nil || acct == nil {
		return Recipients{}
	}
	out := Recipients{Locale: mailgen.Locale(acct.Locale), To: rt.ownMailbox(acct)}
	if hasMailbox := len(out.To) > 0; acct.Contact != "" { // the contact's mailbox may not exist
		_ = rt.add(&out, acct.Contact, func(q spool.QueueName) bool { return hasMailbox && q == spool.MailboxQueue(login) })
	}
	return out
}

// ownMailbox returns the mailbox of an account or user as a target, or nil if it has no address.
func (rt Router) ownMailbox(a *directory.Account) []spool.Target {
	to := cmp.Or(a.PrimaryAddress(), rt.Directory.LoginAddress(a.Login))
	if to == "" {
		return nil
	}
	return mailgen.Target(spool.MailboxQueue(a.Login), to)
}

// ForDigest returns the recipient of a quarantine digest: an account's contact if that is deliverable, and
// otherwise its mailbox; see also withPostmaster. A user mailbox gets its own digest.
func (rt Router) ForDigest(login mail.Login) Recipients {
	acct, err := rt.Directory.Account(login)
	if err != nil || acct == nil {
		return Recipients{}
	}
	out := Recipients{Locale: mailgen.Locale(acct.Locale)}
	if acct.IsMailbox() || acct.Contact == "" || rt.add(&out, acct.Contact, nil) != nil {
		out.To = rt.ownMailbox(acct)
	}
	return rt.withPostmaster(out, login)
}

// ForQuota returns the recipients of a quota warning: those of Owners; see also withPostmaster.
func (rt Router) ForQuota(login mail.Login) Recipients {
	return rt.withPostmaster(rt.Owners(login), login)
}

// ForSender returns the recipients of a notice about a sender's outbound mail: those of ForQuota for the customer, and
// a mailbox user's own mailbox. If the notice names the user's recipients, it must not reach a partner.
func (rt Router) ForSender(login mail.Login, namesRecipients bool) Recipients {
	acct, _ := rt.Directory.Account(login) // a damaged account has no recipients
	if acct == nil || !acct.IsMailbox() {
		return rt.ForQuota(login)
	}
	out := rt.ForQuota(acct.Owner)
	if namesRecipients && rt.isOpenToPartner(out) {
		out.To = nil
	}
	if !slices.ContainsFunc(out.To, func(t spool.Target) bool { return t.Queue == spool.MailboxQueue(login) }) {
		out.To = append(out.To, rt.ownMailbox(acct)...)
	}
	return out
}

// withPostmaster adds postmaster at the account's first pushed domain, if the notice would otherwise go only to a
// mailbox that nobody can open. A user mailbox has no domains, so its recipients stay the same.
func (rt Router) withPostmaster(out Recipients, login mail.Login) Recipients {
	isOwnMailbox := func(q spool.QueueName) bool { return q == spool.MailboxQueue(login) }
	leavesMailbox := func(t spool.Target) bool { return !isOwnMailbox(t.Queue) }
	if slices.ContainsFunc(out.To, leavesMailbox) || rt.canLogIn(login) {
		return out
	}
	domains, _ := rt.Directory.DomainsOf(login) // a damaged domain must not block the notice
	for _, d := range domains {
		if d.IsPushed() && rt.add(&out, mail.Address("postmaster@"+string(d.Name)), isOwnMailbox) == nil {
			out.omitsPreviews = true
			break
		}
	}
	return out
}

// canLogIn reports whether an account has a password or a passkey. RADIUS does not count, because only a login shows
// whether it has the account.
func (rt Router) canLogIn(login mail.Login) bool {
	acct, err := rt.Directory.Account(login)
	if err != nil || acct == nil {
		return false
	}
	for key := range rt.Users.Passkeys(users.AccountPrincipal(login), &err) {
		if key.OwnerCreated == acct.Created {
			return true
		}
	}
	passwordSetAt, _ := credentials.Reader{R: rt.Directory.R}.PasswordSetAt(login, acct.Created) // a damaged password is unusable
	return passwordSetAt != 0
}

// ForAddress returns a single address as the recipient of a login link, which follows no forward.
func (rt Router) ForAddress(to mail.Address) (Recipients, error) {
	d, err := rt.Directory.Lookup(to)
	if err = cmp.Or(err, checkExists(to, d)); err != nil {
		return Recipients{}, err
	}
	return Recipients{To: (&recipient.Result{Address: to, Destination: d}).Targets()}, nil
}

// IsPrivate reports whether a quarantined message is hidden from partners, and a partner could read a digest sent
// to rcpts.
func (rt Router) IsPrivate(m *spool.Message, rcpts Recipients) bool {
	isPushed := slices.ContainsFunc(m.To, func(r spool.Recipient) bool { return rt.Directory.IsPushed(r.Address) })
	return !isPushed && rt.isOpenToPartner(rcpts)
}

// PartnerCanRead reports whether a partner could read a notice sent to an address, or whether that is unknown.
func (rt Router) PartnerCanRead(to mail.Address) bool {
	rcpts, err := rt.To(to)
	return err != nil || rt.isOpenToPartner(rcpts)
}

// isOpenToPartner reports whether mail for rcpts passes through a queue, a route or a forward that a partner controls.
func (rt Router) isOpenToPartner(rcpts Recipients) bool {
	dir := rt.Directory
	exposed := func(to mail.Address, forwarded bool) bool {
		d, err := dir.Lookup(to)
		if err != nil || d.Account == nil || d.InMailbox() && !forwarded {
			return err != nil
		}
		partner, err := rt.Users.PartnerOf(d.Account.Login, d.Account.Created)
		return err != nil || partner != "" || directory.IsPartnerRoute(d.Account, d.Domain.Via(d.Route))
	}
	return slices.ContainsFunc(rcpts.via, func(a mail.Address) bool { return exposed(a, true) }) || slices.ContainsFunc(rcpts.To, func(t spool.Target) bool {
		return slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return exposed(r.Address, false) })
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
	// An account can be deleted only when it has no mail, and a notice must not delay that. A disabled account
	// therefore gets none in its own queues. After a domain's removal, which may precede deletion, only queues
	// that its remaining domains also use get one.
	skip := func(q spool.QueueName) bool {
		usesQueue := func(d directory.Domain) bool { return spool.InboundQueue(status.Login, !d.IsPushed()) == q }
		return q.Login() == status.Login && (acct.Inactive != "" || removal && !slices.ContainsFunc(remaining, usesQueue)) ||
			slices.ContainsFunc(out.To, func(t spool.Target) bool { return t.Queue == q })
	}
	var to mail.Address
	switch {
	case acct.Contact != "" && !(removal && acct.Contact.Domain() == status.Domain && n.MX.Verdict != findings.MXElsewhere):
		to = acct.Contact
	case acct.Contact != "" && status.Pushed: // the MX records point here or nowhere, so use the account's route
		if q := spool.AccountQueue(status.Login); !skip(q) {
			out.To = mailgen.Target(q, acct.Contact)
		}
	case !removal:
		to = mail.Address("postmaster@" + string(status.Domain))
	case len(remaining) > 0: // the removed domain may now belong to a third party
		to = mail.Address("postmaster@" + string(remaining[0].Name))
	}
	if to != "" {
		if err := rt.add(&out, to, skip); err != nil && mail.KindOf(err) != mail.NotFound {
			return out, err
		}
	}
	if !skip(spool.MailboxQueue(status.Login)) {
		out.To = append(out.To, rt.ownMailbox(acct)...)
	}
	return out, nil
}

// orMailbox returns r, or the account's mailbox if r is empty. An account has a mailbox even if no address routes to it.
func (r Recipients) orMailbox(login mail.Login, hostname string) Recipients {
	if len(r.To) == 0 {
		r.To = mailgen.Target(spool.MailboxQueue(login), mail.Address(string(login)+"@"+hostname))
	}
	return r
}

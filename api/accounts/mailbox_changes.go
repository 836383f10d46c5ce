package accounts

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

type mailboxResponse = endpoint.Response[wire.UserMailboxResult]

func (h *MailboxHandler) add(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.AddUserMailbox
}) (*mailboxResponse, error) {
	req := &in.Body
	if err := checkMayAdd(endpoint.CallerOf(ctx), req); err != nil {
		return nil, err
	}
	owner, err := h.owner(in.Login)
	if err != nil {
		return nil, err
	}
	m, err := h.newMailbox(owner, req)
	if err != nil {
		return nil, err
	}
	var secret identity.Secret
	if req.Password != nil { // before the write, so that a rejected password adds no mailbox
		if secret, err = h.newSecret(ctx, m, req.Password); err != nil {
			return nil, err
		}
	}
	out, err := h.write(ctx, owner, &directory.Account{}, m)
	switch {
	case err != nil:
		return nil, err
	case req.Password != nil:
		if err := h.Passwords.StoreSecret(ctx, secret); err != nil {
			return nil, fmt.Errorf("mailbox %s was added without its password: %w; to set it: bsmtpd mailbox password %[1]s", m.PrimaryAddress(), err)
		}
		out.Body.Secret, out.Body.HasPassword = secret.Generated, true
	case !out.Body.HasPassword:
		out.Body.Warn(wire.Coded("password-missing", "address", m.PrimaryAddress()))
	}
	return out, nil
}

// checkMayAdd refuses the fields of a request that its caller may not use.
func checkMayAdd(c endpoint.Caller, req *wire.AddUserMailbox) error {
	switch {
	case c.Account != "" && (req.Login != "" || req.Convert):
		return mail.Fail(mail.Denied, "only an operator can choose the login of a mailbox or convert an account")
	case req.Password == nil:
		return nil
	case c.Partner != "":
		return mail.Fail(mail.Denied, "a partner cannot set the password of a mailbox; add it without one, and let the customer set it")
	}
	return c.CheckRecentLogin()
}

// newMailbox returns the record for a request to add a mailbox. Its Version is that of the account to convert, or 0.
func (h *MailboxHandler) newMailbox(owner *directory.Account, req *wire.AddUserMailbox) (*directory.Account, error) {
	addresses, err := directory.ParseMailAddresses(append([]mail.Address{req.Address}, req.Aliases...)...)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	dir := h.Node.Directory()
	switch other, err := dir.MailboxAt(owner.Login, addresses[0]); {
	case endpoint.IgnoreCorrupt(err) != nil:
		return nil, err
	case other == nil:
	case other.Removed == 0 && other.PrimaryAddress() == addresses[0]:
		return nil, mail.Failf(mail.Exists, "mailbox %s already exists", addresses[0])
	case other.Removed == 0:
		return nil, mail.Failf(mail.Exists, "%s is an alias of mailbox %s; remove it there first", addresses[0], other.PrimaryAddress())
	case !req.New && !req.Convert:
		return nil, mail.Failf(mail.Exists, "a mailbox for %s was removed on %s and still has its mail; for the same user: bsmtpd mailbox recover %[1]s; for another user: bsmtpd mailbox add %[1]s --new",
			addresses[0], other.Removed.Std().Format(time.DateOnly)).WithCode(mail.CodeMailboxRemoved)
	}
	m := &directory.Account{Locale: owner.Locale, NoLoginAddress: true}
	switch {
	case req.Convert:
		m, err = h.accountToConvert(string(req.Login))
	case req.Login != "":
		m.Login, err = endpoint.ParseLogin(string(req.Login))
	default:
		m.Login, err = dir.FreeLogin(addresses[0])
	}
	if err != nil {
		return nil, err
	}
	m.Owner, m.MailAddresses, m.SendAs = owner.Login, addresses, directory.SendAsToASCII(req.SendAs)
	m.Quota, m.Inactive = cmp.Or(req.Quota, m.Quota), cmp.Or(req.Disabled, m.Inactive)
	m.Locale, m.Contact = cmp.Or(directory.Locale(req.Locale), m.Locale), cmp.Or(normalizeContact(req.Contact), m.Contact)
	return m, nil
}

// accountToConvert returns an account with its effective quota filled in.
func (h *MailboxHandler) accountToConvert(name string) (*directory.Account, error) {
	login, err := endpoint.ParseLogin(name)
	if err != nil {
		return nil, err
	}
	a, err := h.owner(login)
	if err != nil {
		return nil, err
	}
	_, limits := h.Node.Settings()
	a.Quota = limits.QuotaOf(a)
	return a, nil
}

func (h *MailboxHandler) patch(ctx context.Context, in *struct {
	MailboxPath
	Body wire.UserMailboxPatch
}) (*mailboxResponse, error) {
	c, p := endpoint.CallerOf(ctx), &in.Body
	if err := checkOnlyQuota(c, *p, wire.UserMailboxPatch{Quota: p.Quota, UnlessOverQuota: p.UnlessOverQuota}); err != nil {
		return nil, err
	}
	if p.UnlessOverQuota && p.Quota != nil && !c.IsSupport() { // support is refused a lower quota, not asked to confirm it
		unsaved, err := h.unsavedMailbox(c, &in.MailboxPath, *p.Quota)
		if err != nil {
			return nil, err
		}
		if unsaved != nil {
			return unsaved, nil
		}
	}
	return h.update(ctx, &in.MailboxPath, func(m *directory.Account) (err error) {
		if err := endpoint.CheckNotRemoved(m); err != nil {
			return err
		}
		if m.MailAddresses, err = patchAddresses(m.MailAddresses, p); err != nil {
			return endpoint.Invalid(err)
		}
		m.Quota, m.Contact = *cmp.Or(p.Quota, &m.Quota), normalizeContact(*cmp.Or(p.Contact, &m.Contact))
		m.SendAs = directory.SendAsToASCII(*cmp.Or(p.SendAs, &m.SendAs))
		setIfGiven(&m.Inactive, p.Disabled)
		setIfGiven(&m.Locale, p.Locale)
		return nil
	})
}

// patchAddresses applies a patch to a mailbox's address and aliases. The result may contain duplicates.
func patchAddresses(old []mail.Address, p *wire.UserMailboxPatch) ([]mail.Address, error) {
	address := []mail.Address{*cmp.Or(p.Address, &old[0])}
	list, err := directory.ParseMailAddresses(slices.Concat(address, old[:1], *cmp.Or(p.Aliases, new(old[1:])), p.AddAliases)...)
	if err != nil {
		return nil, err
	}
	remove, err := directory.ParseMailAddresses(slices.Concat(address, p.RemoveAliases)...)
	if err != nil {
		return nil, err
	}
	for _, alias := range remove[1:] {
		if alias == list[0] || !slices.Contains(list, alias) {
			return nil, fmt.Errorf("%s is not an alias of mailbox %s", alias, list[0])
		}
	}
	return addAndRemove(list, nil, remove[1:]), nil
}

func (h *MailboxHandler) remove(ctx context.Context, in *struct {
	MailboxPath
	Purge bool `query:"purge" doc:"delete the mailbox and its mail at once, irreversibly. Operators only"`
}) (*mailboxResponse, error) {
	c := endpoint.CallerOf(ctx)
	if in.Purge && c.Account != "" {
		return nil, mail.Fail(mail.Denied, "only an operator can purge a mailbox")
	}
	out, err := h.update(ctx, &in.MailboxPath, func(m *directory.Account) error {
		if named, err := directory.ParseMailAddresses(mail.Address(in.Mailbox)); err == nil && named[0] != m.PrimaryAddress() {
			return mail.Failf(mail.Invalid, "%s is an alias of %s; to remove only the alias: bsmtpd mailbox set %[2]s --remove-alias %[1]s", named[0], m.PrimaryAddress())
		}
		m.Removed = cmp.Or(m.Removed, h.Node.Now())
		return nil
	})
	if err == nil && in.Purge {
		out.Body.KeptUntil = time.Time{}
		err = h.Node.RemoveAccount(ctx, directory.RemoveAccount{Login: out.Body.Login, By: c.Name, Purge: true})
	}
	return out, err
}

func (h *MailboxHandler) recover(ctx context.Context, in *MailboxPath) (*mailboxResponse, error) {
	return h.update(ctx, in, func(m *directory.Account) error {
		m.Removed = 0
		return checkAddressesFree(h.Node.Directory(), m)
	})
}

// checkAddressesFree fails with the remedy if another mailbox has taken an address of m since m was removed.
func checkAddressesFree(dir directory.Reader, m *directory.Account) error {
	for _, address := range m.MailAddresses {
		other, _ := dir.MailboxAt(m.Owner, address) // the command reports a damaged record
		if other == nil || other.Removed != 0 || other.Login == m.Login {
			continue
		}
		flags := "--remove-alias " + string(address)
		if other.PrimaryAddress() == address {
			flags = "--rename ADDRESS " + flags
		}
		return mail.Failf(mail.Exists, "cannot recover the removed mailbox, because %s now belongs to the mailbox with the login %s; "+
			"remove that mailbox, or free the address: bsmtpd mailbox set %[2]s %s; then: bsmtpd mailbox recover %s", address, other.Login, flags, m.Login)
	}
	return nil
}

// update applies change to a copy of a mailbox's record, and writes the result.
func (h *MailboxHandler) update(ctx context.Context, in *MailboxPath, change func(*directory.Account) error) (*mailboxResponse, error) {
	return retryOnConflict(func() (*mailboxResponse, error) {
		owner, old, err := h.lookup(in)
		if err != nil {
			return nil, err
		}
		m := *old
		if err := change(&m); err != nil {
			return nil, err
		}
		return h.write(ctx, owner, old, &m)
	})
}

// write stores m in place of old, which is empty for a new mailbox.
func (h *MailboxHandler) write(ctx context.Context, owner, old, m *directory.Account) (*mailboxResponse, error) {
	c := endpoint.CallerOf(ctx)
	var err error
	if m.Quota, err = h.quotaOrDefault(c, owner, old, m.Quota); err != nil {
		return nil, err
	}
	checked, err := directory.CheckAccount(*m)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	m = &checked
	if err := checkQuotaNotLowered(c, h.Node, old, m); err != nil {
		return nil, err
	}
	if err := h.checkMayChange(c, old, m); err != nil {
		return nil, err
	}
	if err := h.checkForwards(c, old, m); err != nil {
		return nil, err
	}
	contactErr := h.Accounts.checkNewContact(ctx, m)
	if contactErr != nil && c.Account != "" {
		return nil, contactErr
	}
	cmd := directory.PutAccounts{Items: []directory.PutAccount{{Account: *m, IfVersion: m.Version}}, By: c.Name}
	if c.Account != "" {
		cmd.Allowance = new(h.DefaultAllowance())
	}
	replaced, _ := h.Node.Directory().StoredAccount(m.Login) // unlike old, also a converted account; the write reports an error
	if _, err := putResponse(command.Propose(ctx, h.Node, cmd)); err != nil {
		return nil, err
	}
	stored, err := h.Node.Directory().StoredAccount(m.Login)
	if err != nil {
		return nil, err
	}
	var out wire.UserMailboxResult
	out.Warn(h.warnings(c, owner, old, m)...)
	if out.OverQuota = overQuota(h.Node, replaced, m); out.OverQuota != nil {
		out.Warn(overQuotaWarning(m, out.OverQuota))
	}
	if contactErr != nil {
		out.Warn(wire.Coded("contact-unreachable", "error", contactErr))
	}
	out.UserMailbox, err = h.toWire(c, cmp.Or(stored, m))
	return &mailboxResponse{Body: out}, err
}

// checkMayChange keeps the mail of a mailbox away from partners, as for the account's own mailbox. Login links go to
// the contact address. The mail for an address that leaves a mailbox may go to the queue, which partners can read.
// A session that is not recent cannot redirect login links either.
func (h *MailboxHandler) checkMayChange(c endpoint.Caller, old, m *directory.Account) error {
	if c.Partner != "" && m.Contact != old.Contact {
		return mail.Fail(mail.Denied, "only the customer can set the contact address of a mailbox, not a partner")
	}
	before, after := old.ActiveAddresses(), m.ActiveAddresses()
	if c.Partner != "" && len(addAndRemove(before, nil, after)) > 0 {
		info, err := h.toWire(c, old)
		if err != nil {
			return err
		}
		if info.HasPassword || info.Messages > 0 {
			return mail.Failf(mail.Denied, "mailbox %s is in use, so a partner cannot remove it or its aliases; disable it, or ask the customer or the provider", old.PrimaryAddress())
		}
	}
	if m.Contact != old.Contact || !slices.Equal(before, after) {
		return c.CheckRecentCustomerLogin()
	}
	return nil
}

// checkForwards refuses a new address that would take the mail of a group with a tagged form of it. A partner cannot add
// an address with outside copies either, because disabling or removing the mailbox would stop them.
func (h *MailboxHandler) checkForwards(c endpoint.Caller, old, m *directory.Account) (err error) {
	dir := h.Node.Directory()
	added := addAndRemove(m.ActiveAddresses(), nil, old.ActiveAddresses())
	if len(added) == 0 {
		return nil
	}
	for _, f := range slices.Collect(h.Node.Relay().Forwards(m.Owner, &err)) {
		if !endpoint.IsFormOfAny(dir, f.From, added) {
			continue
		}
		if f.Group {
			return mail.Failf(mail.Exists, "%s is a group, whose mail would go to the mailbox; remove the group first", f.From)
		}
		current, currentErr := f.WithoutOrphans(dir)
		rest, restErr := f.WithoutCopies(dir)
		if err := cmp.Or(currentErr, restErr); err != nil {
			return err
		}
		if c.Partner != "" && current != nil && !current.SameSettings(rest) {
			return mail.Failf(mail.Denied, "the provider forwards copies of the mail for %s, so a partner cannot give it a mailbox; "+
				"ask the customer or the provider", f.From)
		}
	}
	return endpoint.IgnoreCorrupt(err)
}

package accounts

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// MailboxHandler serves the user mailboxes of accounts.
type MailboxHandler struct {
	Node             Node
	DefaultAllowance func() directory.Allowance // for accounts without their own

	Accounts  *Handler
	Passwords *identity.PasswordHandler
}

// Register adds the handler's endpoints to the API.
func (h *MailboxHandler) Register(a huma.API) {
	byLogin := endpoint.NewGroup(a, "mailboxes").Under("/accounts/{login}/mailboxes").ForAccount(endpoint.ByLogin)
	byLogin.WithReadScope().Handle("GET", "", "list-user-mailboxes", "List an account's user mailboxes, with its allowance", h.list)
	byLogin.WithStatus(201).Handle("POST", "", "add-user-mailbox", "Add a user mailbox", h.add)
	byLogin.WithReadScope().Handle("GET", "/{mailbox}", "get-user-mailbox", "Get a user mailbox", h.get)
	byLogin.PartlyForSupport().WithNote(quotaNote).Handle("PATCH", "/{mailbox}", "set-user-mailbox", "Update fields of a user mailbox", h.patch)
	byLogin.NotForPartners().RequireRecentLogin().Handle("PUT", "/{mailbox}/password", "set-user-mailbox-password",
		"Set or generate the password of a user mailbox", h.setPassword)
	byLogin.Handle("DELETE", "/{mailbox}", "remove-user-mailbox",
		"Remove a user mailbox; it stays recoverable for as long as the trash keeps mail", h.remove)
	byLogin.Handle("POST", "/{mailbox}/recover", "recover-user-mailbox", "Recover a removed user mailbox with its mail and password", h.recover)
}

// MailboxPath holds the path parameters that identify a user mailbox.
type MailboxPath struct {
	endpoint.LoginPath
	Mailbox string `path:"mailbox" doc:"the address, an alias or the login of the mailbox"`
}

// owner returns the account with a login. It refuses a user mailbox.
func (h *MailboxHandler) owner(login mail.Login) (*directory.Account, error) {
	a, err := endpoint.LookupAccount(h.Node.Directory(), login)
	if err == nil && a.IsMailbox() {
		return nil, mail.Failf(mail.NotFound, "%s is the mailbox %s, not an account", a.Login, a.PrimaryAddress())
	}
	return a, err
}

// lookup returns the stored record of the mailbox that a path names, and its owner.
func (h *MailboxHandler) lookup(in *MailboxPath) (owner, m *directory.Account, err error) {
	if owner, err = h.owner(in.Login); err != nil {
		return nil, nil, err
	}
	dir := h.Node.Directory()
	if strings.Contains(in.Mailbox, "@") {
		var addresses []mail.Address
		if addresses, err = directory.ParseMailAddresses(mail.Address(in.Mailbox)); err != nil {
			return nil, nil, endpoint.Invalid(err)
		}
		m, err = dir.MailboxAt(owner.Login, addresses[0])
	} else {
		var isOwn bool // read first, so that no error reveals the record of another account
		login := mail.Login(strings.ToLower(in.Mailbox))
		if isOwn, err = dir.HasMailbox(owner.Login, login); isOwn {
			m, err = dir.StoredAccount(login)
		}
	}
	if m == nil && err == nil {
		err = mail.Failf(mail.NotFound, "account %s has no mailbox %s", owner.Login, in.Mailbox)
	}
	return owner, m, err
}

// toWire describes the stored record of a mailbox.
func (h *MailboxHandler) toWire(c endpoint.Caller, m *directory.Account) (wire.UserMailbox, error) {
	usage, usageErr := h.Node.Quota().Usage(m.Login)
	passwordSetAt, err := h.Node.Credentials().PasswordSetAt(m.Login, m.Created)
	out := wire.UserMailbox{
		Address: m.PrimaryAddress(), Aliases: m.MailAddresses[1:], Login: m.Login, Account: m.Owner,
		Quota: m.Quota, UsedBytes: usage.Bytes, Messages: usage.Messages,
		Disabled: m.Inactive, SendAs: m.SendAs, Locale: string(m.Locale), Contact: m.Contact, HasPassword: passwordSetAt != 0,
		LoginAddress: !m.NoLoginAddress, Created: m.Created.Std(),
	}
	if m.Removed != 0 {
		settings, _ := h.Node.Settings()
		out.Removed, out.KeptUntil = m.Removed.Std(), m.Removed.Add(settings.TrashRetention).Std()
	}
	if err := cmp.Or(endpoint.IgnoreCorrupt(usageErr), endpoint.IgnoreCorrupt(err)); err != nil {
		return out, err
	}
	out.Forwards, err = endpoint.MailboxForwards(c, h.Node, m)
	return out, err
}

// storedMailboxes returns an account's mailboxes, including the removed ones, sorted by address. It omits corrupt
// records.
func storedMailboxes(dir directory.Reader, owner mail.Login) (out []*directory.Account, err error) {
	logins, err := dir.MailboxLogins(owner)
	for _, login := range logins {
		m, readErr := dir.StoredAccount(login)
		if err = cmp.Or(err, endpoint.IgnoreCorrupt(readErr)); m != nil {
			out = append(out, m)
		}
	}
	slices.SortStableFunc(out, func(a, b *directory.Account) int { return cmp.Compare(a.PrimaryAddress(), b.PrimaryAddress()) })
	return out, err
}

func handedOut(mailboxes []*directory.Account) (used wire.Allowance) {
	for _, m := range mailboxes {
		if m.Removed == 0 {
			used.Mailboxes, used.Space = used.Mailboxes+1, used.Space+m.Quota
		}
	}
	return used
}

func (h *MailboxHandler) allowanceOf(owner *directory.Account) directory.Allowance {
	return *cmp.Or(owner.Allowance, new(h.DefaultAllowance()))
}

// defaultQuota returns the quota for a mailbox of owner that is given none: an equal share of the allowance. For
// customers and partners it is at most what the other mailboxes leave. For operators it is at least the default
// quota of an account.
func (h *MailboxHandler) defaultQuota(c endpoint.Caller, owner *directory.Account, usedSpace int64) int64 {
	allowance := h.allowanceOf(owner)
	share := allowance.Space / int64(max(allowance.Mailboxes, 1))
	if c.Account == "" {
		_, limits := h.Node.Settings()
		return max(share, limits.QuotaOf(&directory.Account{Filtered: owner.Filtered}))
	}
	if left := allowance.Space - usedSpace; left > 0 {
		share = min(share, left)
	}
	return max(share, 1) // the write reports a used-up allowance
}

func (h *MailboxHandler) list(ctx context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.UserMailboxes], error) {
	owner, err := h.owner(in.Login)
	if err != nil {
		return nil, err
	}
	mailboxes, err := storedMailboxes(h.Node.Directory(), owner.Login)
	if err != nil {
		return nil, err
	}
	out := wire.UserMailboxes{Mailboxes: make([]wire.UserMailbox, len(mailboxes)), Allowance: wire.Allowance(h.allowanceOf(owner)), Used: handedOut(mailboxes)}
	out.DefaultQuota = h.defaultQuota(endpoint.CallerOf(ctx), owner, out.Used.Space)
	for i, m := range mailboxes {
		if out.Mailboxes[i], err = h.toWire(endpoint.CallerOf(ctx), m); err != nil {
			return nil, err
		}
	}
	return endpoint.Respond(out), nil
}

func (h *MailboxHandler) get(ctx context.Context, in *MailboxPath) (*endpoint.Response[wire.UserMailbox], error) {
	_, m, err := h.lookup(in)
	if err != nil {
		return nil, err
	}
	out, err := h.toWire(endpoint.CallerOf(ctx), m)
	out.Groups = memberships(h.Node.Directory(), m)
	return endpoint.Respond(out), err
}

func (h *MailboxHandler) setPassword(ctx context.Context, in *struct {
	MailboxPath
	Body wire.SetPassword
}) (*endpoint.Response[wire.NewPassword], error) {
	_, m, err := h.lookup(&in.MailboxPath)
	if err == nil {
		err = endpoint.CheckNotRemoved(m)
	}
	if err != nil {
		return nil, err
	}
	secret, err := h.newSecret(ctx, m, &in.Body)
	if err == nil {
		err = h.Passwords.StoreSecret(ctx, secret)
	}
	out := wire.NewPassword{Account: m.Login, Name: string(m.PrimaryAddress()), Secret: secret.Generated}
	out.Warn(endpoint.PasswordWarnings(endpoint.CallerOf(ctx), h.Node, m.Login)...)
	return endpoint.Respond(out), err
}

// newSecret checks and hashes a password for a mailbox.
func (h *MailboxHandler) newSecret(ctx context.Context, m *directory.Account, req *wire.SetPassword) (identity.Secret, error) {
	switch {
	case req.ATRN:
		return identity.Secret{}, mail.Fail(mail.Invalid, "a mailbox has no queue, and so no ATRN secret")
	case strings.EqualFold(req.Password, string(m.PrimaryAddress())):
		return identity.Secret{}, mail.Fail(mail.Invalid, "the password must not be the same as the address")
	}
	return h.Passwords.NewSecret(ctx, relay.Client{Login: m.Login}, req)
}

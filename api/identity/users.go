package identity

import (
	"context"
	"iter"
	"net/netip"
	"time"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// UserStore stores portal users and their sessions. Errors are *mail.Error.
type UserStore interface {
	command.Proposer
	Users() users.Reader
	StartSession(context.Context, users.StartSession) error

	InboxLinks() inbox.Reader
	// CreateInboxLinks stores new emergency inbox links. If notifyOwner is set, it also queues a notice to the account's
	// owner, and returns its recipients.
	CreateInboxLinks(ctx context.Context, c inbox.Create, notifyOwner bool) ([]mail.Address, error)

	// CheckLoginLinks returns an error if login links cannot be mailed.
	CheckLoginLinks() error
	// MailLoginLink emails a login link to the address to, on behalf of the account login. If link is empty, the
	// notice explains why no link can be sent to that address.
	MailLoginLink(ctx context.Context, start users.StartSession, login mail.Login, to mail.Address, locale, link string) error
}

// Authenticator verifies usernames and passwords, and rate limits failed attempts.
type Authenticator interface {
	Check(ctx context.Context, name, password string, clientAddr netip.Addr) (relay.Client, error)
	// Authenticate is Check for a login that opens a session.
	Authenticate(ctx context.Context, name, password string, clientAddr netip.Addr) (credentials.Grant, error)
	// Recheck returns mail.Denied if RADIUS no longer accepts the password of a session that began at opened.
	Recheck(ctx context.Context, login mail.Login, password credentials.Cleartext, opened time.Time) error
	CheckUser(ctx context.Context, name string, hash pwhash.Hash, password string, clientAddr netip.Addr) error
	// CheckCode runs check, which verifies a 2FA code, under the rate limit for wrong passwords. login is an
	// account's login or "person/NAME".
	CheckCode(ctx context.Context, login mail.Login, clientAddr netip.Addr, check func() error) error
	LimitMailRequest(clientAddr netip.Addr) error
	// RemainingAttempts returns how many more wrong passwords are allowed for a name and client address, or -1 if
	// there is no limit. When none remain, wait is the time until the next attempt is allowed.
	RemainingAttempts(name string, clientAddr netip.Addr) (remaining int, wait time.Duration)
	// IsDisabled reports whether an error from Check means that the password was correct but the account is
	// disabled.
	IsDisabled(error) bool
	TOTPProvider
}

// UserPath is the path parameter that identifies a portal user.
type UserPath struct {
	Name string `path:"name" example:"marloes"`
}

// UserHandler serves staff and partner users.
type UserHandler struct {
	Node   Node
	Hasher PasswordHasher
	Store  UserStore
	Auth   Authenticator

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *UserHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "people")
	g.WithReadScope().Handle("GET", "/people", "list-people", "List portal users (staff and partners), as JSON lines of Person", h.listUsers)
	g.WithReadScope().Handle("GET", "/people/{name}", "get-person", "Get a portal user", h.getUser)
	g.RequireRecentLogin().Handle("PUT", "/people/{name}", "put-person", "Add or update a portal user", h.putUser)
	g.RequireRecentLogin().Handle("DELETE", "/people/{name}", "remove-person", "Remove a portal user and revoke their sessions", h.removeUser)
	g.RequireRecentLogin().Handle("DELETE", "/factors", "drop-factor", "Reset a user's two-factor authentication", h.resetTOTP)
	g.WithTag("accounts").RequireRecentLogin().Handle("PUT", "/accounts/{login}/partner", "set-partner",
		"Assign an account to a partner, who gets the customer's view of it", h.setPartner)
	g.WithReadScope().Handle("GET", "/people/{name}/customers", "list-customers",
		"List a partner's accounts, as JSON lines of PartnerCustomer", h.listCustomers)
	g.WithTag("sessions").ForAnyCaller().WithScope(endpoint.ScopePublic).Handle("PUT", "/me/password", "change-password",
		"Change your password and revoke all your sessions. Customers use PUT /accounts/{login}/password", h.changePassword)
}

func (h *UserHandler) listUsers(_ context.Context, in *endpoint.Page) (*huma.StreamResponse, error) {
	reader := h.Store.Users()
	return endpoint.List(h.Streams, func(errp *error) iter.Seq[users.User] { return reader.Users(in.After, errp) }, in.Limit, func(user users.User) any { return h.userToWire(&user) }), nil
}

func (h *UserHandler) getUser(_ context.Context, in *UserPath) (*endpoint.Response[wire.User], error) {
	user, err := h.Store.Users().User(in.Name)
	if user, err = endpoint.RequireFound(user, err, "user", in.Name); err != nil {
		return nil, err
	}
	return endpoint.Respond(h.userToWire(user)), nil
}

func (h *UserHandler) userToWire(user *users.User) wire.User {
	totp, _ := h.Store.Users().TOTP(users.UserPrincipal(user.Name)) // an error is reported when the user logs in
	return wire.User{Name: user.Name, Role: string(user.Role), Mail: user.Email, Closed: user.Disabled, Factor: totp != nil && totp.OwnerCreated == user.Created, Made: user.Created.Std(), Since: user.PasswordSetAt.Std()}
}

func (h *UserHandler) putUser(ctx context.Context, in *struct {
	UserPath
	Body wire.PutUser
}) (*passwordResponse, error) {
	name, err := users.CheckName(in.Name)
	if err != nil {
		return nil, err
	}
	c := users.Put{Name: name, Role: users.Role(in.Body.Role), Disabled: in.Body.Closed, By: endpoint.CallerOf(ctx).Name, Reason: in.Body.Reason}
	if in.Body.Mail != "" {
		if c.Email, err = mail.ParseAddress(idn.AddressToASCII(string(in.Body.Mail))); err != nil {
			return nil, endpoint.Invalid(err)
		}
	}
	if err := checkSelfLockout(endpoint.CallerOf(ctx), name, in.Body.Role != "" || in.Body.Closed != nil && *in.Body.Closed); err != nil {
		return nil, err
	}
	out := wire.NewPassword{Name: name}
	password := in.Body.Password
	if in.Body.Generate {
		if password != "" {
			return nil, mail.Fail(mail.Invalid, "specify a password or generate one, not both")
		}
		out.Secret = h.Hasher.GenerateSecret()
		password = out.Secret
	}
	if password != "" {
		if err := validateUserPassword(name, password); err != nil {
			return nil, err
		}
		if c.Hash, err = h.Hasher.HashPassword(ctx, password, false, out.Secret != ""); err != nil {
			return nil, err
		}
	}
	return &passwordResponse{out}, command.Do(ctx, h.Store, c)
}

func (h *UserHandler) removeUser(ctx context.Context, in *struct {
	UserPath
	Reason string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	if err := checkSelfLockout(endpoint.CallerOf(ctx), in.Name, true); err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.Store, users.Remove{Name: in.Name, By: endpoint.CallerOf(ctx).Name, Reason: in.Reason})
}

// checkSelfLockout prevents an operator from removing their own access, since they may be the last operator. The
// check does not apply to the admin socket, whose callers are not portal users.
func checkSelfLockout(c endpoint.Caller, name string, losesAccess bool) error {
	if losesAccess && c.Session != nil && c.Session.Principal == users.UserPrincipal(name) {
		return mail.Fail(mail.Conflict, "you cannot remove your own access; ask another operator, or use \"bsmtpd user\" on the server")
	}
	return nil
}

func validateUserPassword(name, password string) error {
	if utf8.RuneCountInString(password) < wire.MinStaffPasswordLength {
		return mail.Failf(mail.Invalid, "the password is shorter than %d characters", wire.MinStaffPasswordLength)
	}
	return validatePassword(mail.Login(name), password)
}

// changePassword changes the password of the calling staff user or partner. Customers use
// PasswordHandler.setPassword instead.
func (h *UserHandler) changePassword(ctx context.Context, in *struct{ Body wire.OwnPassword }) (*struct{}, error) {
	session, err := callerSession(ctx)
	if err != nil {
		return nil, err
	}
	name := session.Principal.User()
	if name == "" {
		return nil, mail.Fail(mail.Invalid, "you have no user password on this server; customers change their account password instead")
	}
	user, err := h.Store.Users().User(name)
	if user, err = endpoint.RequireFound(user, err, "user", name); err != nil {
		return nil, err
	}
	if err := oldPasswordError(h.Auth.CheckUser(ctx, name, user.Hash, in.Body.Old, endpoint.ClientAddr(ctx))); err != nil {
		return nil, err
	}
	if err := validateUserPassword(name, in.Body.New); err != nil {
		return nil, err
	}
	c := users.Put{Name: name, By: endpoint.CallerOf(ctx).Name}
	if c.Hash, err = h.Hasher.HashPassword(ctx, in.Body.New, false, false); err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.Store, c)
}

// oldPasswordError converts an authentication failure during a password change to the validation error
// wire.WrongCurrentPassword.
func oldPasswordError(err error) error {
	if mail.KindOf(err) == mail.Denied {
		return mail.Fail(mail.Invalid, wire.WrongCurrentPassword).WithCode(mail.CodeWrongCurrentPassword)
	}
	return err
}

func (h *UserHandler) listCustomers(_ context.Context, in *struct {
	UserPath
	endpoint.Page
}) (*huma.StreamResponse, error) {
	return endpoint.List(h.Streams, func(errp *error) iter.Seq[directory.Account] {
		return endpoint.PartnerAccounts(h.Store.Users(), h.Node.Directory(), in.Name, mail.Login(in.After), errp)
	}, in.Limit, func(a directory.Account) any { return wire.PartnerCustomer{Login: a.Login} }), nil
}

func (h *UserHandler) resetTOTP(ctx context.Context, in *struct {
	Principal string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
	Reason    string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	return nil, command.Do(ctx, h.Store, users.PutTOTP{Principal: users.Principal(in.Principal), By: endpoint.CallerOf(ctx).Name, Reason: in.Reason})
}

func (h *UserHandler) setPartner(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.SetPartner
}) (*struct{}, error) {
	return nil, command.Do(ctx, h.Store, users.AssignPartner{Login: in.Login, Partner: in.Body.Partner, By: endpoint.CallerOf(ctx).Name})
}

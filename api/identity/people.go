package identity

import (
	"context"
	"fmt"
	"iter"
	"net/netip"
	"time"
	"unicode/utf8"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// People keeps who may look at the pages, and who is logged in. Errors are *mail.Error.
type People interface {
	command.Proposer
	Users() users.Reader
	StartSession(context.Context, users.StartSession) error

	// Ready says why nobody can log in just now, and Letters why no letter can have a link.
	Ready() error
	Letters() error
	// Invite sends a letter with a link. to is who reads it, login whose customer he is.
	// If link is empty, the notice explains why no link can be sent to that address.
	Invite(ctx context.Context, e users.StartSession, login mail.Login, to mail.Address, locale, link string) error
}

// Gate finds out who gives a name and a password.
type Gate interface {
	Check(ctx context.Context, name, password string, from netip.Addr) (relay.Client, error)
	// Authenticate is Check for a login that opens a session.
	Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error)
	// Recheck returns mail.Denied if RADIUS no longer accepts the password of a session that began at opened.
	Recheck(ctx context.Context, login mail.Login, password credentials.Cleartext, opened time.Time) error
	CheckUser(ctx context.Context, name string, hash pwhash.Hash, password string, from netip.Addr) error
	// CheckCode runs the check of a second-factor code under the wrong-password limit. login is an
	// account's, or "person/NAME".
	CheckCode(ctx context.Context, login mail.Login, from netip.Addr, check func() error) error
	LimitMailRequest(from netip.Addr) error
	// RemainingAttempts says how often a name and a wrong password may still be given, and when there is another try
	// once there is none; -1: nobody counts.
	RemainingAttempts(name string, from netip.Addr) (left int, wait time.Duration)
	// IsDisabled reports an error of Check that says that the password was right, but the account is closed.
	IsDisabled(error) bool
	Codes
}

// PersonPath names a person.
type PersonPath struct {
	Name string `path:"name" example:"marloes"`
}

// UserHandler serves staff and partner users.
type UserHandler struct {
	Node   Node
	SignIn SignIn
	People People
	Gate   Gate

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *UserHandler) Register(a huma.API) {
	const tag = "people"
	endpoint.Register(a, endpoint.Operation("GET", "/people", tag, "list-people", "List portal users (staff and partners), as JSON lines of Person", endpoint.ScopeRead), h.listPeople)
	endpoint.Register(a, endpoint.Operation("GET", "/people/{name}", tag, "get-person", "Get a portal user", endpoint.ScopeRead), h.getPerson)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.Operation("PUT", "/people/{name}", tag, "put-person", "Add or update a portal user", endpoint.ScopeAdmin)), h.putPerson)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.Operation("DELETE", "/people/{name}", tag, "remove-person", "Remove a portal user and revoke their sessions", endpoint.ScopeAdmin)), h.removePerson)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.Operation("DELETE", "/factors", tag, "drop-factor", "Reset a user's two-factor authentication", endpoint.ScopeAdmin)), h.dropFactor)
	endpoint.Register(a, endpoint.RecentOnly(endpoint.Operation("PUT", "/accounts/{login}/partner", "accounts", "set-partner", "Assign an account to a partner, who gets the customer's view of it", endpoint.ScopeAdmin)), h.setPartner)
	endpoint.Register(a, endpoint.Operation("GET", "/people/{name}/customers", tag, "list-customers", "List a partner's accounts, as JSON lines of PartnerCustomer", endpoint.ScopeRead), h.listCustomers)
	endpoint.Register(a, endpoint.ForEverybody(endpoint.Operation("PUT", "/me/password", "sessions", "change-password", "Change your password and revoke all your sessions. Customers use PUT /accounts/{login}/password", endpoint.ScopeOpen)), h.changePassword)
}

func (h *UserHandler) listPeople(_ context.Context, in *endpoint.Page) (*huma.StreamResponse, error) {
	rows := h.People.Users()
	return endpoint.List(h.Streams, func(errp *error) iter.Seq[users.User] { return rows.Users(in.After, errp) }, in.Limit, func(p users.User) any { return h.personOut(&p) }), nil
}

func (h *UserHandler) getPerson(_ context.Context, in *PersonPath) (*endpoint.Response[wire.Person], error) {
	p, err := h.People.Users().User(in.Name)
	if p, err = endpoint.Found(p, err, "user", in.Name); err != nil {
		return nil, err
	}
	return &endpoint.Response[wire.Person]{Body: h.personOut(p)}, nil
}

func (h *UserHandler) personOut(p *users.User) wire.Person {
	f, _ := h.People.Users().TOTP(users.UserPrincipal(p.Name)) // whoever logs in hears of the error
	return wire.Person{Name: p.Name, Role: string(p.Role), Mail: p.Email, Closed: p.Disabled, Factor: f != nil && f.OwnerCreated == p.Created, Made: p.Created.Std(), Since: p.PasswordSetAt.Std()}
}

func (h *UserHandler) putPerson(ctx context.Context, in *struct {
	PersonPath
	Body wire.PutPerson
}) (*newPassword, error) {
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
	if err := notOneself(endpoint.CallerOf(ctx), name, in.Body.Role != "" || in.Body.Closed != nil && *in.Body.Closed); err != nil {
		return nil, err
	}
	out := wire.NewPassword{Name: name}
	password := in.Body.Password
	if in.Body.Generate {
		if password != "" {
			return nil, mail.Fail(mail.Invalid, "specify a password or generate one, not both")
		}
		out.Secret = h.SignIn.GenerateSecret()
		password = out.Secret
	}
	if password != "" {
		if err := checkOwn(name, password); err != nil {
			return nil, err
		}
		if c.Hash, err = h.SignIn.HashPassword(ctx, password, false, out.Secret != ""); err != nil {
			return nil, err
		}
	}
	return &newPassword{out}, command.Do(ctx, h.People, c)
}

func (h *UserHandler) removePerson(ctx context.Context, in *struct {
	PersonPath
	Reason string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	if err := notOneself(endpoint.CallerOf(ctx), in.Name, true); err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.People, users.Remove{Name: in.Name, By: endpoint.CallerOf(ctx).Name, Reason: in.Reason})
}

// notOneself keeps an operator from shutting himself out, and with him perhaps the last one. On the admin
// socket he has no name here, and may.
func notOneself(c endpoint.Caller, name string, loses bool) error {
	if loses && c.Session != nil && c.Session.Principal == users.UserPrincipal(name) {
		return mail.Fail(mail.Conflict, "you cannot remove your own access; ask another operator, or use \"bsmtpd user\" on the server")
	}
	return nil
}

func checkOwn(name, password string) error {
	if utf8.RuneCountInString(password) < wire.LeastOwnPassword {
		return mail.Fail(mail.Invalid, fmt.Sprintf("the password is shorter than %d characters", wire.LeastOwnPassword))
	}
	return checkPassword(mail.Login(name), password)
}

// changePassword is for people; customers change their account's.
func (h *UserHandler) changePassword(ctx context.Context, in *struct{ Body wire.OwnPassword }) (*struct{}, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	name := one.Principal.User()
	if name == "" {
		return nil, mail.Fail(mail.Invalid, "you have no user password on this server; customers change their account password instead")
	}
	p, err := h.People.Users().User(name)
	if p, err = endpoint.Found(p, err, "user", name); err != nil {
		return nil, err
	}
	if err := oldPassword(h.Gate.CheckUser(ctx, name, p.Hash, in.Body.Old, endpoint.FromOf(ctx))); err != nil {
		return nil, err
	}
	if err := checkOwn(name, in.Body.New); err != nil {
		return nil, err
	}
	c := users.Put{Name: name, By: endpoint.CallerOf(ctx).Name}
	if c.Hash, err = h.SignIn.HashPassword(ctx, in.Body.New, false, false); err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.People, c)
}

// oldPassword tells of a wrong one in the words of who changes it.
func oldPassword(err error) error {
	if mail.KindOf(err) == mail.Denied {
		return mail.Fail(mail.Invalid, wire.WrongOld)
	}
	return err
}

func (h *UserHandler) listCustomers(_ context.Context, in *struct {
	PersonPath
	endpoint.Page
}) (*huma.StreamResponse, error) {
	return endpoint.List(h.Streams, func(errp *error) iter.Seq[directory.Account] {
		return endpoint.BroughtBy(h.People.Users(), h.Node.Directory(), in.Name, mail.Login(in.After), errp)
	}, in.Limit, func(a directory.Account) any { return wire.PartnerCustomer{Login: a.Login} }), nil
}

func (h *UserHandler) dropFactor(ctx context.Context, in *struct {
	Who    string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
	Reason string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	return nil, command.Do(ctx, h.People, users.PutTOTP{Principal: users.Principal(in.Who), By: endpoint.CallerOf(ctx).Name, Reason: in.Reason})
}

func (h *UserHandler) setPartner(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.SetPartner
}) (*struct{}, error) {
	login, err := endpoint.LoginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.People, users.AssignPartner{Login: login, Partner: in.Body.Partner, By: endpoint.CallerOf(ctx).Name})
}

package api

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
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// People keeps who may look at the pages, and who is logged in. Errors are *mail.Error.
type People interface {
	People() users.Reader
	PutPerson(context.Context, users.Put) error
	RemovePerson(context.Context, users.Remove) error
	Enter(context.Context, users.Enter) error
	Leave(context.Context, users.Leave) (int, error)
	Look(context.Context, users.Look) error
	Open(context.Context, users.Open) error
	TryFactor(context.Context, users.Try) error
	PutFactor(context.Context, users.PutFactor) error
	PutPasskey(context.Context, users.PutPasskey) error
	RemovePasskey(context.Context, users.RemovePasskey) error
	Bring(context.Context, users.Bring) error

	// Ready says why nobody can log in just now, and Letters why no letter can have a link.
	Ready() error
	Letters() error
	// Invite sends a letter with a link. to is who reads it, login whose customer he is.
	// If link is empty, the notice explains why no link can be sent to that address.
	Invite(ctx context.Context, e users.Enter, login mail.Login, to mail.Address, locale, link string) error
}

// Gate finds out who gives a name and a password.
type Gate interface {
	Check(ctx context.Context, name, password string, from netip.Addr) (relay.Client, error)
	// Authenticate is Check for a login that opens a session.
	Authenticate(ctx context.Context, name, password string, from netip.Addr) (credentials.Grant, error)
	// Recheck returns mail.Denied if RADIUS no longer accepts the password of a session that began at opened.
	Recheck(ctx context.Context, login mail.Login, password credentials.Clear, opened time.Time) error
	CheckPerson(ctx context.Context, name string, hash pwhash.Hash, password string, from netip.Addr) error
	// CheckCode runs the check of a second-factor code under the wrong-password limit. login is an
	// account's, or "person/NAME".
	CheckCode(ctx context.Context, login mail.Login, from netip.Addr, check func() error) error
	Bother(from netip.Addr) error
	// Tries says how often a name and a wrong password may still be given, and when there is another try
	// once there is none; -1: nobody counts.
	Tries(name string, from netip.Addr) (left int, wait time.Duration)
	// IsClosed reports an error of Check that says that the password was right, but the account is closed.
	IsClosed(error) bool
	Codes
}

// PersonPath names a person.
type PersonPath struct {
	Name string `path:"name" example:"marloes"`
}

func (s *Server) registerPeople(a huma.API) {
	const tag = "people"
	register(a, call("GET", "/people", tag, "list-people", "List portal users (staff and partners), as JSON lines of Person", ScopeRead), s.listPeople)
	register(a, call("GET", "/people/{name}", tag, "get-person", "Get a portal user", ScopeRead), s.getPerson)
	register(a, recentOnly(call("PUT", "/people/{name}", tag, "put-person", "Add or update a portal user", ScopeAdmin)), s.putPerson)
	register(a, recentOnly(call("DELETE", "/people/{name}", tag, "remove-person", "Remove a portal user and revoke their sessions", ScopeAdmin)), s.removePerson)
	register(a, recentOnly(call("DELETE", "/factors", tag, "drop-factor", "Reset a user's two-factor authentication", ScopeAdmin)), s.dropFactor)
	register(a, recentOnly(call("PUT", "/accounts/{login}/partner", "accounts", "set-partner", "Assign an account to a partner, who gets the customer's view of it", ScopeAdmin)), s.setPartner)
	register(a, call("GET", "/people/{name}/customers", tag, "list-customers", "List a partner's accounts, as JSON lines of PartnerCustomer", ScopeRead), s.listCustomers)
}

func (s *Server) listPeople(_ context.Context, in *Page) (*huma.StreamResponse, error) {
	rows := s.deps.People.People()
	return list(s, func(errp *error) iter.Seq[users.Person] { return rows.People(in.After, errp) }, in.Limit, func(p users.Person) any { return s.personOut(&p) }), nil
}

func (s *Server) getPerson(_ context.Context, in *PersonPath) (*body[wire.Person], error) {
	p, err := s.deps.People.People().Person(in.Name)
	if p, err = found(p, err, "user", in.Name); err != nil {
		return nil, err
	}
	return &body[wire.Person]{s.personOut(p)}, nil
}

func (s *Server) personOut(p *users.Person) wire.Person {
	f, _ := s.deps.People.People().Factor(users.PersonOf(p.Name)) // whoever logs in hears of the error
	return wire.Person{Name: p.Name, Role: string(p.Role), Mail: p.Mail, Closed: p.Closed, Factor: f != nil && f.Of == p.Made, Made: p.Made.Std(), Since: p.Set.Std()}
}

func (s *Server) putPerson(ctx context.Context, in *struct {
	PersonPath
	Body wire.PutPerson
}) (*newPassword, error) {
	name, err := users.CheckName(in.Name)
	if err != nil {
		return nil, err
	}
	c := users.Put{Name: name, Role: users.Role(in.Body.Role), Closed: in.Body.Closed, By: callerOf(ctx).Name, Reason: in.Body.Reason}
	if in.Body.Mail != "" {
		if c.Mail, err = mail.ParseAddress(idn.Address(string(in.Body.Mail))); err != nil {
			return nil, invalid(err)
		}
	}
	if err := notOneself(callerOf(ctx), name, in.Body.Role != "" || in.Body.Closed != nil && *in.Body.Closed); err != nil {
		return nil, err
	}
	out := wire.NewPassword{Name: name}
	password := in.Body.Password
	if in.Body.Generate {
		if password != "" {
			return nil, mail.Fail(mail.Invalid, "specify a password or generate one, not both")
		}
		out.Secret = s.deps.SignIn.Secret()
		password = out.Secret
	}
	if password != "" {
		if err := checkOwn(name, password); err != nil {
			return nil, err
		}
		if c.Hash, err = s.deps.SignIn.Keep(ctx, password, false, out.Secret != ""); err != nil {
			return nil, err
		}
	}
	return &newPassword{out}, s.deps.People.PutPerson(ctx, c)
}

func (s *Server) removePerson(ctx context.Context, in *struct {
	PersonPath
	Reason string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	if err := notOneself(callerOf(ctx), in.Name, true); err != nil {
		return nil, err
	}
	return nil, s.deps.People.RemovePerson(ctx, users.Remove{Name: in.Name, By: callerOf(ctx).Name, Reason: in.Reason})
}

// notOneself keeps an operator from shutting himself out, and with him perhaps the last one. On the admin
// socket he has no name here, and may.
func notOneself(c Caller, name string, loses bool) error {
	if loses && c.session != nil && c.session.Who == users.PersonOf(name) {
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
func (s *Server) changePassword(ctx context.Context, in *struct{ Body wire.OwnPassword }) (*struct{}, error) {
	one, err := own(ctx)
	if err != nil {
		return nil, err
	}
	name := one.Who.Person()
	if name == "" {
		return nil, mail.Fail(mail.Invalid, "you have no user password on this server; customers change their account password instead")
	}
	p, err := s.deps.People.People().Person(name)
	if p, err = found(p, err, "user", name); err != nil {
		return nil, err
	}
	if err := oldPassword(s.deps.Gate.CheckPerson(ctx, name, p.Hash, in.Body.Old, fromOf(ctx))); err != nil {
		return nil, err
	}
	if err := checkOwn(name, in.Body.New); err != nil {
		return nil, err
	}
	c := users.Put{Name: name, By: callerOf(ctx).Name}
	if c.Hash, err = s.deps.SignIn.Keep(ctx, in.Body.New, false, false); err != nil {
		return nil, err
	}
	return nil, s.deps.People.PutPerson(ctx, c)
}

// oldPassword tells of a wrong one in the words of who changes it.
func oldPassword(err error) error {
	if mail.KindOf(err) == mail.Denied {
		return mail.Fail(mail.Invalid, wire.WrongOld)
	}
	return err
}

func (s *Server) listCustomers(_ context.Context, in *struct {
	PersonPath
	Page
}) (*huma.StreamResponse, error) {
	return list(s, func(errp *error) iter.Seq[directory.Account] {
		return s.broughtBy(in.Name, mail.Login(in.After), errp)
	}, in.Limit, func(a directory.Account) any { return wire.PartnerCustomer{Login: a.Login} }), nil
}

func (s *Server) dropFactor(ctx context.Context, in *struct {
	Who    string `query:"who" required:"true" doc:"person/NAME for a staff user or partner, or account/LOGIN for a customer"`
	Reason string `query:"reason" maxLength:"200"`
}) (*struct{}, error) {
	return nil, s.deps.People.PutFactor(ctx, users.PutFactor{Who: users.Who(in.Who), By: callerOf(ctx).Name, Reason: in.Reason})
}

func (s *Server) setPartner(ctx context.Context, in *struct {
	LoginPath
	Body wire.SetPartner
}) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return nil, s.deps.People.Bring(ctx, users.Bring{Login: login, Partner: in.Body.Partner, By: callerOf(ctx).Name})
}

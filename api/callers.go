package api

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// isLoginRequest reports whether r is part of logging in, and so needs no token. Any token sent with it is ignored,
// because it may belong to an expired session.
func isLoginRequest(r *http.Request) bool {
	path, ok := strings.CutPrefix(r.URL.Path, wire.Prefix+"/sessions")
	return ok && r.Method == http.MethodPost && (path == "" || path == "/links" || path == "/issuer" || path == "/passkeys")
}

// withClientAddr stores the client's address in the context, for logins and the history.
func (s *Server) withClientAddr(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if addr := s.clientAddr(r); addr.IsValid() {
			r = r.WithContext(context.WithValue(r.Context(), endpoint.ClientAddrKey{}, addr))
		}
		next.ServeHTTP(w, r)
	})
}

// callerForToken returns the caller that an API token or session token identifies. An error with an unnamed Caller
// means that the token is invalid.
func (s *Server) callerForToken(ctx context.Context, secret string) (endpoint.Caller, error) {
	if t, ok := s.tokens.Load().find(secret); ok {
		c := endpoint.Caller{Name: "token:" + t.name, Role: "token", Scope: t.scope, Account: t.account, TokenFirstSeen: t.firstSeen}
		if err := s.checkTokenAge(c); err != nil || c.Account == "" {
			return c, err
		}
		return c, s.deps.Node.Directory().CheckOpen(c.Account)
	}
	if strings.HasPrefix(secret, wire.MoveTokenPrefix) && s.deps.Moves != nil {
		return s.callerForMove(ctx, secret)
	}
	session, err := s.resources.sessions.LookupSession(ctx, secret)
	if err != nil {
		return endpoint.Caller{Name: "?"}, err
	}
	c, err := s.callerForSession(session)
	if err == nil {
		if err = s.resources.sessions.RecheckSession(ctx, session, secret); mail.KindOf(err) == mail.Denied {
			return endpoint.Caller{}, err
		}
	}
	return c, err
}

// callerForMove returns the caller for the credential of an incoming move, which another node may just have recorded.
func (s *Server) callerForMove(ctx context.Context, token string) (endpoint.Caller, error) {
	name, err := s.deps.Moves.Authenticate(token)
	if mail.KindOf(err) == mail.Denied && s.deps.Replica != nil {
		if err = endpoint.WaitFresh(ctx, s.deps.Replica, endpoint.UpToDate); err == nil {
			name, err = s.deps.Moves.Authenticate(token)
		}
	}
	if err != nil {
		return endpoint.Caller{}, err
	}
	return endpoint.Caller{Name: name, Role: "move", Scope: endpoint.ScopePublic, MoveToken: token}, nil
}

// callerForSession returns the caller for a portal session, with rights derived from the current state.
func (s *Server) callerForSession(session *users.Session) (endpoint.Caller, error) {
	now := s.deps.Node.Now()
	if session == nil || session.Link || session.Expires <= now {
		return endpoint.Caller{}, mail.Fail(mail.Denied, "unknown token or expired session")
	}
	c := endpoint.Caller{Name: session.Principal.AuditName(session.Name), Session: session, StaleLogin: now > identity.RecentUntil(session)}
	c.HelpdeskRelease = s.config().HelpdeskRelease
	removed, err := s.deps.Users.Users().PasskeyRemoved(session)
	switch owner := session.Principal; {
	case err != nil:
	case removed:
		err = mail.Fail(mail.Denied, "the passkey used for this session has been removed; log in again")
	case owner.User() != "":
		err = s.authorizeUser(&c, owner.User())
	case owner.OIDCDigest() != "":
		if s.deps.OIDC == nil || !s.deps.OIDC.Enabled() {
			err = mail.Fail(mail.Denied, "single sign-on is no longer enabled; log in with a password")
			break
		}
		err = c.SetRole(session.Role, "")
	case owner.Reader() != "":
		err = s.authorizeReader(&c, owner.Reader())
	case owner.Inbox() != "":
		err = s.authorizeInbox(&c, owner.Inbox())
	default:
		err = s.authorizeCustomer(&c, owner.Account())
	}
	if mail.KindOf(err) == mail.Denied {
		return endpoint.Caller{}, err
	}
	return c, err
}

// authorizeUser sets the rights of a staff or partner user. It runs for every request, so role changes take effect
// immediately.
func (s *Server) authorizeUser(c *endpoint.Caller, name string) error {
	user, err := s.deps.Users.Users().User(name)
	if err != nil {
		return err
	}
	if user == nil || user.Disabled || user.Created != c.Session.OwnerCreated {
		return mail.Fail(mail.Denied, "user "+name+" is no longer allowed to log in")
	}
	if user.PasswordSetAt != c.Session.PasswordSetAt {
		return identity.PasswordChangedError()
	}
	if err := c.SetRole(user.Role, name); err != nil || c.Partner != "" || c.Session.ViaPasskey || !s.deps.Require2FA() {
		return err
	}
	totp, err := identity.LookupTOTP(s.deps.Users.Users(), c.Session.Principal, c.Session.OwnerCreated)
	if err == nil && totp == nil {
		c.Scope, c.NeedsTOTP = endpoint.ScopePublic, true
	}
	return err
}

// recheckSession is middleware that authorizes a session again after catchUp. The session may have been ended, or
// its role changed, through another node.
func (s *Server) recheckSession(ctx huma.Context, next func(huma.Context)) {
	c := endpoint.CallerOf(ctx.Context())
	if c.Session == nil || s.deps.Replica == nil {
		next(ctx)
		return
	}
	session, err := s.deps.Users.Users().Session(c.Session.Digest)
	behalf := c.OnBehalfOf
	if err == nil {
		c, err = s.callerForSession(session)
	}
	if err == nil {
		c, err = s.actOnBehalf(c, behalf)
	}
	if mail.KindOf(err) == mail.Denied && c.Name == "" {
		endpoint.WriteUnauthorized(endpoint.ResponseWriter(ctx), err)
		return
	}
	if err == nil {
		err = c.CheckOperation(ctx.Operation())
	}
	if err != nil {
		endpoint.WriteProblem(endpoint.ResponseWriter(ctx), err)
		return
	}
	next(huma.WithValue(ctx, endpoint.CallerKey{}, c))
}

func (s *Server) authorizeCustomer(c *endpoint.Caller, login mail.Login) error {
	if err := s.deps.Node.Directory().CheckOpen(login); err != nil {
		return err
	}
	a, err := s.deps.Node.Directory().Account(login)
	if err != nil {
		return err
	}
	if a == nil || a.Created != c.Session.OwnerCreated {
		return mail.Failf(mail.Denied, "account %s no longer exists", login)
	}
	if err := identity.CheckEnabled(a); err != nil {
		return err
	}
	passwordSetAt, err := s.deps.Node.Credentials().PasswordSetAt(login, a.Created)
	if err != nil {
		return err
	}
	if passwordSetAt != c.Session.PasswordSetAt {
		return identity.PasswordChangedError()
	}
	c.Role, c.Scope, c.Account = "customer", endpoint.ScopeAdmin, login
	if a.IsMailbox() {
		c.Role = "mailbox"
	}
	return nil
}

func (s *Server) authorizeReader(c *endpoint.Caller, address mail.Address) error {
	dest, err := s.deps.Node.Directory().Lookup(address)
	if err != nil {
		return err
	}
	if dest.Move.IsFrozen() {
		return dest.Move.Err("")
	}
	holder := dest.Holder()
	if holder == nil || holder.Created != c.Session.OwnerCreated || identity.ReaderMailbox(holder) != c.Session.Name {
		return mail.Failf(mail.Denied, "address %s no longer exists on this server", address)
	}
	if err := identity.CheckEnabled(holder); err != nil {
		return err
	}
	c.Role, c.Scope, c.Account, c.Address = "reader", endpoint.ScopeQuarantine, holder.Login, address
	return nil
}

func (s *Server) authorizeInbox(c *endpoint.Caller, address mail.Address) error {
	link, err := s.resources.sessions.AuthorizeInbox(address, c.Session.Name)
	if err != nil {
		return err
	}
	c.Role, c.Scope, c.Account, c.Address = wire.RoleInbox, endpoint.ScopeInbox, link.Login, address
	return nil
}

// actOnBehalf restricts the caller to the requested account, if any. Partners use this for their customers, and
// staff for a read-only view of what a customer sees. Unrestricted tokens may name any account.
func (s *Server) actOnBehalf(c endpoint.Caller, account string) (endpoint.Caller, error) {
	if account == "" || c.NeedsTOTP || c.MoveToken != "" {
		return c, nil
	}
	c.OnBehalfOf = account
	login, err := endpoint.ParseLogin(account)
	if err != nil {
		return c, err
	}
	if c.Account != "" {
		if c.Account != login {
			return c, c.NotFoundError()
		}
		return c, nil
	}
	switch {
	case c.Partner != "":
		a, err := s.deps.Node.Directory().Account(login)
		partner := ""
		if err == nil && a != nil && !a.IsMailbox() { // a converted account may still have a referral
			partner, err = s.deps.Users.Users().PartnerOf(login, a.Created)
		}
		if endpoint.IsFatal(err) {
			return c, mail.Fail(mail.Unavailable, "cannot look up this customer's partner at the moment")
		}
		if partner != c.Partner {
			return c, mail.Failf(mail.NotFound, "partner %s has no customer %s", c.Partner, login)
		}
	case c.Session != nil:
		if !slices.Contains(c.Session.ViewedAccounts, login) {
			return c, mail.Failf(mail.Denied, "to view the portal as %s, first send POST %s/accounts/%s/visits; this is recorded in the account's audit log", login, wire.Prefix, login)
		}
		c.Scope = endpoint.ScopeRead
	}
	c.Account = login
	return c, nil
}

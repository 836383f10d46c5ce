package api

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// catchUp is middleware that waits until this node has applied what was committed before the request, unless stale
// reads are allowed. It reports the data's freshness in a response header.
func (s *Server) catchUp(ctx huma.Context, next func(huma.Context)) {
	if s.deps.Replica == nil {
		next(ctx)
		return
	}
	freshness, _ := ctx.Operation().Metadata[endpoint.FreshnessMeta].(endpoint.Freshness)
	stale, _ := ctx.Context().Value(endpoint.StaleKey{}).(bool)
	if !stale && freshness != endpoint.AllowStale {
		err := endpoint.WaitFresh(ctx.Context(), s.deps.Replica, freshness)
		if err != nil && freshness == endpoint.UpToDate {
			ctx.SetHeader(wire.AsOfHeader, s.deps.Replica.AsOf().String())
			endpoint.WriteProblem(endpoint.ResponseWriter(ctx), mail.Fail(mail.Unavailable, s.staleMessage(err, ctx.Method())))
			return
		}
		if err != nil {
			ctx = huma.WithValue(ctx, endpoint.LagKey{}, err)
		}
	}
	ctx.SetHeader(wire.AsOfHeader, s.deps.Replica.AsOf().String())
	next(ctx)
}

// staleMessage returns the error text for a request that failed because this node could not catch up.
func (s *Server) staleMessage(err error, method string) string {
	if method == http.MethodGet {
		return fmt.Sprintf("node %s cannot confirm that its data is current: %v; use --stale (?%s=true) to read its local copy", s.deps.Name, err, wire.StaleParam)
	}
	return fmt.Sprintf("node %s cannot accept changes at the moment: %v", s.deps.Name, err)
}

// checkScope is middleware that rejects callers whose scope or role does not permit the operation, regardless of
// its parameters.
func (s *Server) checkScope(ctx huma.Context, next func(huma.Context)) {
	c := endpoint.CallerOf(ctx.Context())
	if err := c.CheckOperation(ctx.Operation()); err != nil {
		reason := "scope"
		if c.Account != "" && c.Scope.Allows(ctx.Operation().Metadata[endpoint.ScopeMeta].(endpoint.Scope)) {
			reason = "account"
		}
		s.metrics.rejected.WithLabelValues(reason).Inc()
		endpoint.WriteProblem(endpoint.ResponseWriter(ctx), err)
		return
	}
	next(ctx)
}

// hasLostAccess reports whether a token no longer grants the rights of original. A read error does not count as a
// loss.
func (s *Server) hasLostAccess(ctx context.Context, token string, original endpoint.Caller) bool {
	current, err := s.callerForToken(ctx, token)
	if err == nil {
		current, err = s.actOnBehalf(current, original.OnBehalfOf)
	}
	if err != nil {
		return mail.KindOf(err) == mail.Denied || mail.KindOf(err) == mail.NotFound
	}
	changedRole := current.Role != original.Role || current.Scope != original.Scope
	return changedRole || current.Account != original.Account || current.Partner != original.Partner
}

// checkAccount is middleware that limits account-restricted callers to their own resources. It runs after catchUp,
// so ownership is as fresh as the data that the request reads.
func (s *Server) checkAccount(ctx huma.Context, next func(huma.Context)) {
	if c := endpoint.CallerOf(ctx.Context()); c.Account != "" {
		if err := s.checkOwner(&c, ctx); err != nil {
			endpoint.WriteProblem(endpoint.ResponseWriter(ctx), err)
			return
		}
		if err := s.auditAccountView(ctx.Context(), c, ctx.Operation()); err != nil {
			endpoint.WriteProblem(endpoint.ResponseWriter(ctx), err)
			return
		}
		ctx = huma.WithValue(ctx, endpoint.CallerKey{}, c)
	}
	next(ctx)
}

// auditAccountView records, once per session, that a partner viewed a customer's account. Operations that show only
// the status, as the partner's customer list does, are not audited.
func (s *Server) auditAccountView(ctx context.Context, c endpoint.Caller, op *huma.Operation) error {
	if c.Partner == "" || c.Session == nil || slices.Contains(c.Session.ViewedAccounts, c.Account) || op.Metadata[endpoint.NoViewAuditMeta] != nil {
		return nil
	}
	if err := command.Do(ctx, s.deps.Users, users.ViewAccount{Digest: c.Session.Digest, Login: c.Account, By: c.Name}); err != nil {
		return fmt.Errorf("cannot view account %s because the access cannot be recorded in the audit log: %w", c.Account, err)
	}
	return nil
}

// checkOwner checks that a request concerns only the caller's account, and sets c.Mailbox.
func (s *Server) checkOwner(c *endpoint.Caller, ctx huma.Context) error {
	acct, err := s.deps.Node.Directory().Account(c.Account)
	if acct == nil && err == nil || acct != nil && acct.Removed != 0 { // an account with a corrupt record still exists
		s.metrics.rejected.WithLabelValues("account").Inc()
		return mail.Failf(mail.Denied, "%s is restricted to account %s, which does not exist", c.Name, c.Account)
	}
	if err := s.checkTokenAge(*c); err != nil { // again, now that the state is current
		return err
	}
	if acct != nil {
		c.Mailbox = acct.PrimaryAddress()
	} else if customer, _ := s.deps.Node.Directory().Customer(c.Account); customer != c.Account { // a mailbox whose owner is unreadable
		return err
	}
	if err := c.CheckAccountKind(ctx.Operation()); err != nil {
		s.metrics.rejected.WithLabelValues("account").Inc()
		return err
	}
	ownerOf, _ := ctx.Operation().Metadata[endpoint.OwnerMeta].(endpoint.OwnerFunc)
	login, err := ownerOf(s.deps.Node.Directory(), ctx)
	switch kind := mail.KindOf(err); {
	case err != nil && kind != mail.Invalid && kind != mail.NotFound && kind != mail.Broken:
		return err
	case err != nil || !c.CanSee(login):
		return c.NotFoundError()
	}
	return nil
}

package endpoint

import (
	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file restricts a caller with an account to that account's data. Such a caller must not be able to discover
// what else exists, so a denial takes one of two forms:
//
//	403  the caller may not use the endpoint, whichever resource the request names
//	404  the resource does not exist or belongs to another account; the text is the same for both

// OwnerFunc returns the account that owns the resource named in a request. An empty login or a not-found error
// means that no account owns it.
type OwnerFunc func(directory.Reader, huma.Context) (mail.Login, error)

const OwnerMeta = "owner"

// ForAccount opens an endpoint to callers that are restricted to an account, for the resources that owner assigns
// to that account. By default, endpoints are closed to these callers.
func (g Group) ForAccount(owner OwnerFunc) Group {
	return g.set(OwnerMeta, owner).WithNote("An account token can also call this endpoint, for that account's own data.")
}

// ForAnyCaller opens an endpoint to every logged-in user and every token.
func (g Group) ForAnyCaller() Group {
	return g.set(OwnerMeta, OwnerFunc(ByCaller)).set(anyCallerMeta, true)
}

const (
	anyCallerMeta      = "everybody"
	quarantineUserMeta = "reader"       // see ForQuarantineUser
	inboxUserMeta      = "inbox"        // see ForInboxUser
	mailboxUserMeta    = "mailbox"      // see ForMailboxUser
	partnerMeta        = "partner"      // see ForPartner
	noPartnerMeta      = "own"          // see NotForPartners
	customerOnlyMeta   = "private"      // see NotForStaff
	recentLoginMeta    = "recent"       // see RequireRecentLogin
	moveSourceMeta     = "move"         // see ForMoveSource
	spamReleaseMeta    = "spam-release" // see ForSpamRelease
	supportMeta        = "support"      // see ForSupport
	partMeta           = "part"         // see PartlyForSupport
	NoViewAuditMeta    = "glance"       // see WithoutViewAudit
)

// RequireRecentLogin makes an endpoint require a login within the last 30 minutes. It protects endpoints through
// which a hijacked session, such as an unattended browser, could gain permanent access. Every endpoint that creates
// or exports a long-lived secret needs it. Other changes are reversible and appear in the audit log. Tokens and the
// admin socket are exempt.
func (g Group) RequireRecentLogin() Group {
	return g.set(recentLoginMeta, true)
}

// CheckRecentCustomerLogin is like CheckRecentLogin, but applies only to callers restricted to an account, such as
// a customer or their partner. Requests that redirect the customer's mail need it, because that mail includes login
// links.
func (c Caller) CheckRecentCustomerLogin() error {
	if c.Account != "" {
		return c.CheckRecentLogin()
	}
	return nil
}

// NotForPartners closes an endpoint to partners. For example, a partner who set a customer's password could still
// read their mail after the customer moved to another partner.
func (g Group) NotForPartners() Group {
	return g.set(noPartnerMeta, true)
}

// NotForStaff closes an endpoint to all logged-in users except the customer. It protects the customer's folders,
// where staff could otherwise search all mail and send in the customer's name. Staff instead open one message at a
// time through an audited endpoint (doc/design/mailbox.md).
func (g Group) NotForStaff() Group {
	return g.set(customerOnlyMeta, true).WithNote("Among logged-in users, only the customer has access.")
}

// ForQuarantineUser opens a quarantine endpoint to users who are logged in for a single email address. Such a user
// has no rights over the copies for other recipients; see Caller.Address. It implies ForMailboxUser.
func (g Group) ForQuarantineUser() Group {
	return g.set(quarantineUserMeta, true).ForMailboxUser()
}

// ForInboxUser opens an endpoint to the holders of emergency inbox links, who can use no other. The handler must limit
// them to the queued mail of Caller.Address, and must not change it.
func (g Group) ForInboxUser() Group {
	return g.set(inboxUserMeta, true).WithNote("The holder of an emergency inbox link can call it for that inbox.")
}

// ForSupport opens an endpoint with ScopeAdmin to the support role.
func (g Group) ForSupport() Group {
	return g.set(supportMeta, true).WithNote("The support role can call it.")
}

// PartlyForSupport is ForSupport for an endpoint that can do more than that role may. The handler must check
// Caller.IsSupport.
func (g Group) PartlyForSupport() Group {
	return g.set(partMeta, true).ForSupport()
}

// ForSpamRelease opens an endpoint to the support role, and to the help desk if api.helpdesk_release is set. The handler
// must limit such a caller to releasing spam.
func (g Group) ForSpamRelease() Group {
	return g.set(spamReleaseMeta, true).set(partMeta, true).
		WithNote("The support role can call it to release spam, and so can the help desk with api.helpdesk_release.")
}

// ForMailboxUser opens an endpoint that has ForAccount to callers whose account is a user mailbox. By default, endpoints
// are closed to them. The endpoint must neither read nor change anything of the mailbox's owner.
func (g Group) ForMailboxUser() Group {
	return g.set(mailboxUserMeta, true).WithNote("The user of a mailbox can call it for that mailbox.")
}

// CheckAccountKind returns mail.Denied if the endpoint is closed to the caller because their account is a user mailbox.
func (c Caller) CheckAccountKind(op *huma.Operation) error {
	if c.Mailbox != "" && op.Metadata[mailboxUserMeta] == nil && op.Metadata[anyCallerMeta] == nil {
		return mail.Fail(mail.Denied, "this endpoint is not for the user of a mailbox, and "+c.Name+" is restricted to mailbox "+string(c.Mailbox))
	}
	return nil
}

// WithoutViewAudit marks an endpoint whose use by a partner is not audited as viewing the account. It is for the
// status shown in a partner's customer list; see auditAccountView in package api.
func (g Group) WithoutViewAudit() Group {
	return g.set(NoViewAuditMeta, true)
}

// ForPartner lets a partner call an endpoint without naming an account. It is for endpoints that list the partner's
// customers.
func (g Group) ForPartner() Group {
	return g.set(partnerMeta, true)
}

// ForMoveSource opens an endpoint to a cluster that moves an account here. The credential of a move is valid for no
// other endpoint.
func (g Group) ForMoveSource() Group {
	return g.set(moveSourceMeta, true)
}

// CheckOperation returns mail.Denied if the caller may not use an endpoint. It does not check who owns the resource
// named in the request.
func (c Caller) CheckOperation(op *huma.Operation) error {
	required, _ := op.Metadata[ScopeMeta].(Scope)
	if c.MoveToken != "" {
		if op.Metadata[moveSourceMeta] == nil {
			return mail.Fail(mail.Denied, "the credential of a move is valid only for that move")
		}
		return nil
	}
	if c.Scope == ScopeInbox {
		if op.Metadata[inboxUserMeta] == nil {
			return mail.Fail(mail.Denied, "an emergency inbox link only lets you read and answer mail")
		}
		return nil
	}
	if c.StaleLogin && op.Metadata[recentLoginMeta] != nil {
		return c.CheckRecentLogin()
	}
	if op.Metadata[anyCallerMeta] != nil {
		return nil
	}
	switch {
	case c.NeedsTOTP:
		return mail.Fail(mail.Denied, c.Name+" must set up two-factor authentication first (portal.require_2fa)")
	case c.Scope == ScopeQuarantine && op.Metadata[quarantineUserMeta] != nil:
		return nil
	case c.ReleasesSpam() && op.Metadata[spamReleaseMeta] != nil:
		return nil
	case c.Scope == ScopeHelpdesk && op.Metadata[spamReleaseMeta] != nil:
		return mail.Fail(mail.Denied, "the help desk can release spam only if an operator sets api.helpdesk_release")
	case c.IsSupport() && op.Metadata[supportMeta] != nil:
		return nil
	case c.Partner != "" && op.Metadata[noPartnerMeta] != nil:
		return mail.Fail(mail.Denied, "only the customer can do this, not a partner")
	case op.Metadata[customerOnlyMeta] != nil && c.Session != nil && c.Session.Principal.Account() == "":
		return mail.Fail(mail.Denied, "only the customer can access their folders")
	case c.IsSupport() && !c.Scope.Allows(required):
		return c.SupportDeniedError()
	case required == "" || !c.Scope.Allows(required):
		return mail.Fail(mail.Denied, "this endpoint requires scope "+string(required)+", but "+c.Name+" has scope "+string(c.Scope))
	case c.Account != "" && op.Metadata[OwnerMeta] == nil:
		return mail.Fail(mail.Denied, "this endpoint is for the provider only, and "+c.Name+" is restricted to account "+string(c.Account))
	case c.Partner != "" && c.Account == "" && op.Metadata[partnerMeta] == nil:
		return mail.Fail(mail.Denied, "specify the customer with the header "+wire.ForHeader+": LOGIN")
	}
	return nil
}

// PermittedOperations returns the value of wire.Me.Operations. It includes the endpoints that require a more recent login.
func (c Caller) PermittedOperations(all []*huma.Operation) (ids []string) {
	c.StaleLogin = false
	for _, op := range all {
		if c.CheckOperation(op) != nil || c.CheckAccountKind(op) != nil {
			continue
		}
		hasPart := op.Metadata[partMeta] != nil
		if hasPart {
			ids = append(ids, op.OperationID+":part")
		}
		if !hasPart || c.Scope != ScopeHelpdesk {
			ids = append(ids, op.OperationID)
		}
	}
	return ids
}

// SupportDeniedError returns the error for a request that exceeds the support role.
func (c Caller) SupportDeniedError() error {
	return mail.Fail(mail.Denied, c.Name+" has the support role, which cannot do this; ask an operator. "+
		"Support can raise quotas, release spam, edit allowlists and blocklists, and hold or release a whole queue, such as account/LOGIN")
}

// ByLogin is the OwnerFunc for endpoints with a login in the path.
func ByLogin(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return ParseLogin(ctx.Param("login"))
}

// ByDomain is the OwnerFunc for endpoints with a domain in the path.
func ByDomain(dir directory.Reader, ctx huma.Context) (mail.Login, error) {
	name, err := ParseDomain(ctx.Param("domain"))
	if err != nil {
		return "", err
	}
	d, err := LookupDomain(dir, name)
	if err != nil {
		return "", err
	}
	return d.Login, nil
}

// ByQueue is the OwnerFunc for endpoints with a queue name in the path.
func ByQueue(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return ParseLogin(string(spool.QueueName(ctx.Param("kind") + "/" + ctx.Param("name")).Login()))
}

// ByCaller is an OwnerFunc that returns the caller's own account, so the ownership check always passes. It is for
// endpoints that return no account data, and for endpoints that check ownership with Caller.CanSee: lists,
// searches, and requests that name resources in the body.
func ByCaller(_ directory.Reader, ctx huma.Context) (mail.Login, error) {
	return CallerOf(ctx.Context()).Account, nil
}

// CanSee reports whether the caller may see the data of an account. Data without an owner (an empty login), such as
// outbound mail, is visible only to unrestricted callers.
func (c Caller) CanSee(login mail.Login) bool {
	return c.Account == login && login != "" || c.Account == "" && c.Partner == ""
}

// NotFoundError returns the error that is used both for a missing resource and for another account's resource.
func (c Caller) NotFoundError() error {
	return mail.Failf(mail.NotFound, "not found in account %s", c.Account)
}

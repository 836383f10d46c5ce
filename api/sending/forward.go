package sending

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// ForwardHandler serves forwarding addresses.
type ForwardHandler struct {
	Node       Node
	Forwarding Forwarder
	Host       host.Host

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *ForwardHandler) Register(a huma.API) {
	const path = "/forwards/{from}"
	g := endpoint.NewGroup(a, "forwards")
	change := g.ForAccount(bySource).ForMailboxUser().NotForPartners()
	g.ForAccount(endpoint.ByLogin).ForMailboxUser().WithReadScope().Handle("GET", "/accounts/{login}/forwards", "list-forwards",
		"List an account's forwards, as JSON lines of Forward", h.listForwards)
	change.Handle("PUT", path, "put-forward", "Forward mail for a customer's address or domain", h.putForward)
	change.Handle("POST", path+"/resume", "resume-forward", "Resume skipped destinations of a forward", h.resumeForward)
	change.Handle("DELETE", path, "remove-forward", "Remove a forward", h.removeForward)
	g.WithReadScope().Handle("GET", "/forwards", "list-all-forwards", "List the forwards of all accounts, as JSON lines of Forward", h.listAllForwards)
	g.WithFile("text/csv").Handle("POST", "/import/forwards", "import-forwards",
		"Add or replace forwards from CSV; returns JSON lines of Progress", h.importForwards)
}

// Forwarder is the part of the mail forwarding service that the API uses.
type Forwarder interface {
	MaxForwards() int

	// ReleaseTargets returns the forwarding targets for a recipient of a message released from quarantine. If there
	// are none, the message is delivered to the customer.
	ReleaseTargets(m *spool.Message, r *spool.Recipient, localCopy spool.Copy, content policy.Message) ([]spool.Target, []spool.Copy, history.Forward, error)
}

// NopForwarder is the Forwarder of a server that does not forward mail.
type NopForwarder struct{}

func (NopForwarder) MaxForwards() int { return relay.MaxForwards }

func (NopForwarder) ReleaseTargets(*spool.Message, *spool.Recipient, spool.Copy, policy.Message) ([]spool.Target, []spool.Copy, history.Forward, error) {
	return nil, nil, history.Forward{}, nil
}

// ForwardPath is the path parameter that identifies a forwarded address or domain.
type ForwardPath struct {
	From string `path:"from" doc:"an email address, or @domain for all addresses in the domain without their own forward"`
}

// bySource is the endpoint.OwnerFunc for a ForwardPath. The address of a user mailbox belongs to both its user and its
// account.
func bySource(dir directory.Reader, ctx huma.Context) (mail.Login, error) {
	address, err := relay.ParseAddressOrDomain(ctx.Param("from"))
	if err != nil {
		return "", nil
	}
	dest, err := dir.Lookup(address)
	if err != nil || dest.Account == nil {
		return "", err
	}
	if login := dest.Holder().Login; login == endpoint.CallerOf(ctx.Context()).Account {
		return login, nil
	}
	return dest.Account.Login, nil
}

// listForwards lists all forwards of a user mailbox, or those of an account followed by those of its users.
func (h *ForwardHandler) listForwards(ctx context.Context, in *struct {
	endpoint.LoginPath
	endpoint.Page
}) (*huma.StreamResponse, error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	dir := h.Node.Directory()
	caller := endpoint.CallerOf(ctx)
	seq := func(errp *error) iter.Seq[wire.Forward] {
		var forwards []wire.Forward
		if acct.IsMailbox() {
			forwards, *errp = endpoint.MailboxForwards(caller, h.Node, acct)
			return slices.Values(forwards)
		}
		stored := h.storedForwards(acct, errp)
		if caller.Partner == "" {
			for m := range dir.MailboxesOf(acct.Login, errp) {
				stored = append(stored, h.storedForwards(&m, errp)...)
			}
		}
		for _, f := range stored {
			forwards = append(forwards, endpoint.ForwardToWire(h.Node, f))
		}
		return slices.Values(forwards)
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(f wire.Forward) any { return f }), nil
}

func (h *ForwardHandler) listAllForwards(context.Context, *struct{}) (*huma.StreamResponse, error) {
	accounts := func(after *directory.Account, errp *error) iter.Seq[directory.Account] {
		if after == nil {
			after = &directory.Account{}
		}
		return h.Node.Directory().AccountsAndMailboxes(after.Login, errp)
	}
	return h.Streams.Stream(func(emit func(any) error) (scanErr error) {
		for a := range endpoint.Paginate(endpoint.PageSize, accounts, &scanErr) {
			var err error
			for _, f := range h.storedForwards(&a, &err) {
				if err := emit(endpoint.ForwardToWire(h.Node, f)); err != nil {
					return err
				}
			}
			if err != nil {
				return err
			}
		}
		return scanErr
	}), nil
}

// storedForwards returns the forwards that are stored under a login. It omits those of a removed mailbox, because an
// import would give them to the next mailbox with the address.
func (h *ForwardHandler) storedForwards(a *directory.Account, errp *error) []relay.Forward {
	if a.Removed != 0 {
		return nil
	}
	var err error
	out := slices.Collect(h.Node.Relay().Forwards(a.Login, &err))
	*errp = cmp.Or(*errp, err)
	return out
}

// normalizeCatchAll converts the catch-all notation *@DOMAIN, which other systems use, to @DOMAIN.
func normalizeCatchAll(addr string) string {
	if domain, ok := strings.CutPrefix(addr, "*@"); ok {
		return "@" + domain
	}
	return addr
}

// resolveSource parses the source address or @domain of a forward, and returns it with the login under which a forward
// of the given kind is stored.
func (h *ForwardHandler) resolveSource(caller endpoint.Caller, text, kind string) (mail.Address, mail.Login, error) {
	from, err := relay.ParseAddressOrDomain(text)
	if _, derr := mail.ParseDomain(text); err != nil && derr == nil {
		err = fmt.Errorf("%s is a domain; use @%s for all of its addresses", text, text)
	}
	if err != nil {
		return "", "", mail.Fail(mail.Invalid, err.Error())
	}
	if kind == wire.ForwardUser {
		dest, err := h.Node.Directory().Lookup(from)
		if dest.User == nil {
			return "", "", cmp.Or[error](err, mail.Failf(mail.NotFound, "%s is not the address of a user mailbox", from))
		}
		if !caller.CanSee(dest.User.Login) && !caller.CanSee(dest.User.Owner) {
			return "", "", caller.NotFoundError()
		}
		return from, dest.User.Login, err
	}
	if caller.Account != "" {
		return from, caller.Account, nil // the command checks that the account has the address
	}
	login, err := relay.Owner(h.Node.Directory(), from)
	if err == nil && login == "" {
		err = mail.Failf(mail.NotFound, "%s does not belong to any customer", from)
	}
	return from, login, err
}

func (h *ForwardHandler) putForward(ctx context.Context, in *struct {
	ForwardPath
	Body wire.PutForward
}) (*WarningResponse, error) {
	c, err := h.requestedCommand(ctx, in.From, in.Body)
	if err != nil {
		return nil, err
	}
	dir := h.Node.Directory()
	if in.Body.Account != "" && in.Body.Account != c.Login {
		return nil, mail.Failf(mail.Invalid, "%s belongs to account %s, not to %s", in.From, c.Login, in.Body.Account)
	}
	if old, _, _ := c.Plan(dir.R, h.Node.Now()); old != nil && in.Body.UnlessExists {
		return nil, existingForwardError(endpoint.ForwardToWire(h.Node, *old))
	}
	if err := h.store(ctx, h.Node, dir, c); err != nil {
		return nil, err
	}
	var warnings []string
	if c.Group != nil {
		warnings = append(warnings, skippedMembersWarning(h.Node.Directory(), c))
	} else {
		warnings = append(warnings, cmp.Or(h.orphanWarning(c), h.unknownDomainWarning(ctx, c.To)))
	}
	warnings = append(warnings, removedWarnings(endpoint.CallerOf(ctx), dir, c)...)
	warnings = slices.DeleteFunc(warnings, func(s string) bool { return s == "" })
	return &WarningResponse{strings.Join(warnings, "; ")}, nil
}

func existingForwardError(f wire.Forward) error {
	cause := errors.New("a forward exists: " + f.Describe())
	return &mail.Error{Kind: mail.Exists, Err: &mail.FieldError{Field: "from", Value: string(f.From), Err: cause}}
}

// requestedCommand is putCommand for a request that changes one forward.
func (h *ForwardHandler) requestedCommand(ctx context.Context, source string, f wire.PutForward) (relay.PutForward, error) {
	if f.Kind == "" && isGroup(h.Node.Directory(), source) {
		f.Kind = wire.ForwardGroup
	}
	c, err := h.putCommand(ctx, source, f)
	if err != nil {
		return c, err
	}
	return c, endpoint.CallerOf(ctx).CheckRecentCustomerLogin()
}

// store checks c against dir and proposes it to target. The forward's removed destinations stay removed, except those in resume.
func (h *ForwardHandler) store(ctx context.Context, target command.Proposer, dir directory.Reader,
	c relay.PutForward, resume ...mail.Address) error {
	if err := c.Bind(dir, h.Node.Now(), resume...); err != nil {
		return err
	}
	if err := c.Check(dir); err != nil {
		return err
	}
	return command.Do(ctx, target, c)
}

// isGroup reports whether an address is a group that the account's owner manages. Commands report unreadable records.
func isGroup(dir directory.Reader, address string) bool {
	from, err := mail.ParseAddress(address)
	if err != nil {
		return false
	}
	login, _ := relay.Owner(dir, from)
	found, _ := relay.Reader{R: dir.R}.HasGroup(login, relay.NormalizeAddress(from))
	return found
}

// orphanWarning returns a warning if c repeats a forward that has orphaned copies.
func (h *ForwardHandler) orphanWarning(c relay.PutForward) string {
	for f := range h.Node.Relay().Forwards(c.Login, new(error)) {
		if f.From != relay.NormalizeAddress(c.From) {
			continue
		}
		if rest, _ := f.WithoutOrphans(h.Node.Directory()); !f.SameSettings(rest) {
			return "the outside copies stay stopped, because the address has left its mailbox; remove the forward, and add it again"
		}
	}
	return ""
}

// maxMembersInWarning limits the addresses that skippedMembersWarning names.
const maxMembersInWarning = 10

// skippedMembersWarning names the members of a stored group that cannot receive mail, or returns "" if there are none.
func skippedMembersWarning(dir directory.Reader, c relay.PutForward) string {
	stored, _ := relay.StoredForward(dir, c.Login, c.From)
	if stored == nil || !stored.Group {
		return ""
	}
	var skipped []string
	group := endpoint.ForwardRouting(dir, *stored)
	for _, to := range group.Stopped {
		if !slices.Contains(group.Skipped, to) { // see removedWarnings
			skipped = append(skipped, string(to))
		}
	}
	if len(skipped) == 0 {
		return ""
	}
	if len(skipped) > maxMembersInWarning {
		skipped = append(skipped[:maxMembersInWarning], "...")
	}
	return "these members are unknown or disabled, and get no mail: " + strings.Join(skipped, ", ")
}

// putCommand returns the command that forwards the mail for source, which is an address or @domain.
func (h *ForwardHandler) putCommand(ctx context.Context, source string, f wire.PutForward) (relay.PutForward, error) {
	caller := endpoint.CallerOf(ctx)
	kind, err := selectKind(caller, f.Kind)
	if err != nil {
		return relay.PutForward{}, err
	}
	var group *relay.GroupOptions
	if kind == wire.ForwardGroup {
		group = &relay.GroupOptions{Delimiters: h.Node.Directory().Delimiters, ByProvider: caller.Account == ""}
	}
	from, login, err := h.resolveSource(caller, normalizeCatchAll(source), kind)
	to := slices.Clone(f.To)
	for i := range to {
		to[i] = mail.Address(normalizeCatchAll(string(to[i])))
	}
	return relay.PutForward{Login: login, From: from, To: to, KeepCopy: f.Keep, MaxForwards: h.Forwarding.MaxForwards(),
		Provider: h.Node.Directory().ProviderDomains, By: caller.Name, Group: group}, err
}

// selectKind returns the kind of forward that a request concerns. Only operators can request another kind than their own.
func selectKind(caller endpoint.Caller, requested string) (string, error) {
	own := wire.ForwardProvider
	if caller.Mailbox != "" {
		own = wire.ForwardUser
	} else if caller.Account != "" {
		own = wire.ForwardGroup
	}
	kind := cmp.Or(requested, own)
	switch {
	case !slices.Contains([]string{wire.ForwardProvider, wire.ForwardGroup, wire.ForwardUser}, kind):
		return "", mail.Failf(mail.Invalid, "unknown kind of forward %q; use provider, group or user", kind)
	case kind != own && caller.Account != "":
		return "", mail.Failf(mail.Denied, "%s cannot change a forward of the kind %q", caller.Name, kind)
	}
	return kind, nil
}

// WarningResponse is the response to a change that succeeded but may be a mistake.
type WarningResponse struct {
	Warning string `header:"Bsmtpd-Warning" doc:"a possible mistake in the request; absent if none was found"`
}

// DomainCheckTimeout limits the DNS lookups that check whether the destination domains of a forward exist.
const DomainCheckTimeout = 3 * time.Second

// unknownDomainWarning returns a warning that lists the remote domains in to that have no MX or address record, or
// "" if there are none. All mail to them would bounce. This is not an error, because a domain may be new or DNS may
// be down.
func (h *ForwardHandler) unknownDomainWarning(ctx context.Context, to []mail.Address) string {
	ctx, cancel := context.WithTimeout(ctx, DomainCheckTimeout)
	defer cancel()
	var missing []string
	for _, a := range to {
		name := string(a.Domain())
		if dest, err := h.Node.Directory().Lookup(a); err != nil || dest.Kind != directory.Unknown || slices.Contains(missing, name) {
			continue
		}
		if _, _, err := h.Host.DNS.MX(ctx, name); !host.IsNotFound(err) {
			continue
		}
		if _, _, err := h.Host.DNS.Addrs(ctx, name); host.IsNotFound(err) {
			missing = append(missing, name)
		}
	}
	if len(missing) == 0 {
		return ""
	}
	return "no mail server found in DNS for " + strings.Join(missing, ", ") + "; check the spelling"
}

// removeForward removes the requested kind of forward. By default, that is the caller's own kind or, if the address has
// no such forward, the user's. Everyone who is responsible for a mailbox can remove its user's forward.
func (h *ForwardHandler) removeForward(ctx context.Context, in *struct {
	ForwardPath
	Kind string `query:"kind" doc:"provider, group or user; by default, the user's forward is removed only if there is no other"`
}) (*struct{}, error) {
	caller := endpoint.CallerOf(ctx)
	remove := func(text, kind string) error {
		from, login, err := h.resolveSource(caller, text, kind)
		if err != nil {
			return err
		}
		return command.Do(ctx, h.Node, relay.RemoveForward{Login: login, From: from, Group: kind == wire.ForwardGroup,
			Provider: h.Node.Directory().ProviderDomains, By: caller.Name})
	}
	if caller.Mailbox == "" {
		if err := caller.CheckRecentCustomerLogin(); err != nil {
			return nil, err
		}
	}
	if in.Kind == wire.ForwardUser {
		return nil, remove(in.From, in.Kind)
	}
	kind, err := selectKind(caller, in.Kind)
	if err != nil {
		return nil, err
	}
	if in.Kind == wire.ForwardProvider && isGroup(h.Node.Directory(), in.From) {
		return nil, mail.Failf(mail.NotFound, "%s is a group; to remove it: bsmtpd forward remove %[1]s --kind group", in.From)
	}
	err = remove(in.From, kind) // older builds stored *@DOMAIN as a literal address
	if mail.KindOf(err) != mail.NotFound {
		return nil, err
	}
	if catchAll := normalizeCatchAll(in.From); catchAll != in.From {
		return nil, remove(catchAll, kind)
	}
	if in.Kind == "" && kind != wire.ForwardUser {
		if userErr := remove(in.From, wire.ForwardUser); mail.KindOf(userErr) != mail.NotFound {
			return nil, userErr
		}
	}
	return nil, err
}

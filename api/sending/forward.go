package sending

import (
	"cmp"
	"context"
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
	const tag, path = "forwards", "/forwards/{from}"
	endpoint.Register(a, endpoint.ForMailboxUser(endpoint.ForAccount(endpoint.ByLogin, endpoint.Operation("GET", "/accounts/{login}/forwards", tag, "list-forwards", "List an account's forwards, as JSON lines of Forward", endpoint.ScopeRead))), h.listForwards)
	endpoint.Register(a, endpoint.OnlyForMailboxUser(bySourceMailbox, endpoint.Operation("PUT", path, tag, "put-forward", "Forward mail for a customer's address or domain", endpoint.ScopeAdmin)), h.putForward)
	endpoint.Register(a, endpoint.OnlyForMailboxUser(bySourceMailbox, endpoint.Operation("DELETE", path, tag, "remove-forward", "Remove a forward", endpoint.ScopeAdmin)), h.removeForward)
	endpoint.Register(a, endpoint.Operation("GET", "/forwards", tag, "list-all-forwards", "List the forwards of all accounts, as JSON lines of Forward", endpoint.ScopeRead), h.listAllForwards)
	importOp := endpoint.Operation("POST", "/import/forwards", tag, "import-forwards", "Add or replace forwards from CSV; returns JSON lines of Progress", endpoint.ScopeAdmin)
	importOp.RequestBody = &huma.RequestBody{Required: true, Content: map[string]*huma.MediaType{"text/csv": {}}}
	endpoint.Register(a, importOp, h.importForwards)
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

// bySourceMailbox is the endpoint.OwnerFunc for a ForwardPath that names an address of a user mailbox.
func bySourceMailbox(dir directory.Reader, ctx huma.Context) (mail.Login, error) {
	return mailboxOf(dir, ctx.Param("from"))
}

// mailboxOf returns the login of the user mailbox that has an address, or "" if there is none.
func mailboxOf(dir directory.Reader, text string) (mail.Login, error) {
	address, err := relay.ParseAddressOrDomain(text)
	if err != nil {
		return "", nil
	}
	dest, err := dir.Lookup(address)
	if dest.User == nil {
		return "", err
	}
	return dest.User.Login, err
}

func (h *ForwardHandler) listForwards(_ context.Context, in *struct {
	endpoint.LoginPath
	endpoint.Page
}) (*huma.StreamResponse, error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	seq := func(errp *error) iter.Seq[relay.Forward] { return h.Node.Relay().Forwards(login, errp) }
	return endpoint.List(h.Streams, seq, in.Limit, h.forwardToWire), nil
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
			for _, f := range slices.Collect(h.Node.Relay().Forwards(a.Login, &err)) {
				if err := emit(h.forwardToWire(f)); err != nil {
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

func (h *ForwardHandler) forwardToWire(f relay.Forward) any {
	from := f.From
	if a, _ := h.Node.Directory().Account(f.Login); from == "" && a != nil {
		from = a.PrimaryAddress()
	}
	if from == "" { // the account's own address, which exists at each of the provider's domains
		from = mail.Address(f.Login)
		if provider := h.Node.Directory().ProviderDomains; len(provider) > 0 {
			from += mail.Address("@" + provider[0])
		}
	}
	return wire.Forward{Account: f.Login, From: from, To: f.To, Keep: f.KeepCopy, Added: f.Added.Std(), By: f.By}
}

// normalizeCatchAll converts the catch-all notation *@DOMAIN, which other systems use, to @DOMAIN.
func normalizeCatchAll(addr string) string {
	if domain, ok := strings.CutPrefix(addr, "*@"); ok {
		return "@" + domain
	}
	return addr
}

// resolveSource parses the source address or @domain of a forward, and returns it with the account that owns it.
func (h *ForwardHandler) resolveSource(text string) (mail.Address, mail.Login, error) {
	from, err := relay.ParseAddressOrDomain(text)
	if _, derr := mail.ParseDomain(text); err != nil && derr == nil {
		err = fmt.Errorf("%s is a domain; use @%s for all of its addresses", text, text)
	}
	if err != nil {
		return "", "", mail.Fail(mail.Invalid, err.Error())
	}
	login, err := relay.Owner(h.Node.Directory(), from)
	if err == nil && login == "" {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("%s does not belong to any customer", from))
	}
	return from, login, err
}

func (h *ForwardHandler) putForward(ctx context.Context, in *struct {
	ForwardPath
	Body wire.PutForward
}) (*WarningResponse, error) {
	c, err := h.putCommand(ctx, in.From, in.Body)
	if caller := endpoint.CallerOf(ctx); err == nil && caller.Mailbox != "" {
		c.Login, err = caller.Account, caller.CheckRecentLogin()
	}
	if err == nil {
		err = command.Do(ctx, h.Node, c)
	}
	if err != nil {
		return nil, err
	}
	return &WarningResponse{h.unknownDomainWarning(ctx, c.To)}, nil
}

// putCommand returns the command that forwards the mail for source, which is an address or @domain.
func (h *ForwardHandler) putCommand(ctx context.Context, source string, f wire.PutForward) (relay.PutForward, error) {
	from, login, err := h.resolveSource(normalizeCatchAll(source))
	to := slices.Clone(f.To)
	for i := range to {
		to[i] = mail.Address(normalizeCatchAll(string(to[i])))
	}
	return relay.PutForward{Login: login, From: from, To: to, KeepCopy: f.Keep, MaxForwards: h.Forwarding.MaxForwards(),
		Provider: h.Node.Directory().ProviderDomains, By: endpoint.CallerOf(ctx).Name}, err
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

// removeForward removes the provider's forward of an address or, if there is none, that of its user mailbox. The user
// can remove only the latter.
func (h *ForwardHandler) removeForward(ctx context.Context, in *ForwardPath) (*struct{}, error) {
	dir, caller := h.Node.Directory(), endpoint.CallerOf(ctx)
	remove := func(text string, mailbox mail.Login) error {
		from, login, err := h.resolveSource(text)
		if err != nil {
			return err
		}
		return command.Do(ctx, h.Node, relay.RemoveForward{Login: cmp.Or(mailbox, login), From: from, Provider: dir.ProviderDomains, By: caller.Name})
	}
	err := remove(in.From, caller.Account) // older builds stored *@DOMAIN as a literal address
	if mail.KindOf(err) != mail.NotFound || caller.Account != "" {
		return nil, err
	}
	if catchAll := normalizeCatchAll(in.From); catchAll != in.From {
		err = remove(catchAll, "")
	} else if mailbox, _ := mailboxOf(dir, in.From); mailbox != "" {
		err = remove(in.From, mailbox)
	}
	return nil, err
}

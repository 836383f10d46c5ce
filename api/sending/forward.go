package sending

import (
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
	endpoint.Register(a, endpoint.ForAccount(endpoint.ByLogin, endpoint.Operation("GET", "/accounts/{login}/forwards", tag, "list-forwards", "List an account's forwards, as JSON lines of Forward", endpoint.ScopeRead)), h.listForwards)
	endpoint.Register(a, endpoint.Operation("PUT", path, tag, "put-forward", "Forward mail for a customer's address or domain", endpoint.ScopeAdmin), h.putForward)
	endpoint.Register(a, endpoint.Operation("DELETE", path, tag, "remove-forward", "Remove a forward", endpoint.ScopeAdmin), h.removeForward)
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
		return h.Node.Directory().Accounts(after.Login, errp)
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

func (h *ForwardHandler) removeForward(ctx context.Context, in *ForwardPath) (*struct{}, error) {
	remove := func(text string) error {
		from, login, err := h.resolveSource(text)
		if err != nil {
			return err
		}
		return command.Do(ctx, h.Node, relay.RemoveForward{Login: login, From: from, Provider: h.Node.Directory().ProviderDomains, By: endpoint.CallerOf(ctx).Name})
	}
	err := remove(in.From) // older builds stored *@DOMAIN as a literal address
	if catchAll := normalizeCatchAll(in.From); catchAll != in.From && mail.KindOf(err) == mail.NotFound {
		err = remove(catchAll)
	}
	return nil, err
}

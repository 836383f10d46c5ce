package sending

import (
	"context"
	"fmt"
	"iter"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// Registrar proposes the commands of package registration that may send a notice. Errors are *mail.Error.
type Registrar interface {
	// Add applies c. hash is the password of a sending account, and empty for an IP address.
	Add(ctx context.Context, c registration.Add, hash pwhash.Hash) error
	// Decide applies c and notifies the customer.
	Decide(ctx context.Context, c registration.Decide) error
	// CodeServer returns the public address of a relay listener that accepts one-time codes, or "" if there is none.
	CodeServer() (hostPort string, implicitTLS bool)
}

// RequestHandler lets customers add sending servers, and operators decide on the requests that result.
type RequestHandler struct {
	Node      Node
	Relay     Relay
	Registrar Registrar
	Hasher    identity.PasswordHasher

	Addresses *topology.Addresses
	Streams   *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *RequestHandler) Register(a huma.API) {
	const path = "/accounts/{login}/relay-requests"
	g := endpoint.NewGroup(a, "relay")
	byLogin := g.ForAccount(endpoint.ByLogin)
	byLogin.RequireRecentLogin().Handle("POST", "/accounts/{login}/relay-servers", "add-relay-server",
		"Add a sending account or one of the account's own IP addresses, or request another address", h.addServer)
	byLogin.WithReadScope().Handle("GET", path, "list-relay-requests",
		"List an account's pending and recently refused requests for sending servers, as JSON lines of RelayRequest", h.listRequests)
	byLogin.Handle("DELETE", path+"/{ip}", "withdraw-relay-request", "Withdraw a pending request for a sending server", h.withdraw)
	g.RequireRecentLogin().Handle("POST", path+"/{ip}/decision", "decide-relay-request",
		"Approve or refuse a request for a sending server, and notify the customer", h.decide)
	g.WithReadScope().Handle("GET", "/relay/requests", "list-pending-relay-requests",
		"List the pending requests of all accounts for sending servers, as JSON lines of RelayRequest", h.listPending)
}

// RequestPath identifies a request in an endpoint's path.
type RequestPath struct {
	endpoint.LoginPath
	IP string `path:"ip" doc:"the requested IP address"`
}

func (h *RequestHandler) requests() registration.Reader {
	return registration.Reader{R: h.Node.Relay().R}
}

func (h *RequestHandler) addServer(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.AddRelayServer
}) (*endpoint.Response[wire.AddedRelayServer], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	c := registration.Add{Login: acct.Login, Note: strings.TrimSpace(in.Body.Note), MaxServers: h.Relay.MaxServers(), By: endpoint.CallerOf(ctx).Name}
	var out wire.AddedRelayServer
	switch {
	case (in.Body.Address == "") == (in.Body.Name == ""):
		err = mail.Fail(mail.Invalid, "specify either the server's address or the name of a sending account")
	case in.Body.Name != "":
		out, err = h.addSendingAccount(ctx, c, in.Body.Name, in.Body.Scram)
	default:
		out, err = h.addAddress(ctx, c, in.Body.Address)
	}
	return endpoint.Respond(out), err
}

// addSendingAccount completes c and applies it. name may be the whole username.
func (h *RequestHandler) addSendingAccount(ctx context.Context, c registration.Add, name string, scram bool) (out wire.AddedRelayServer, err error) {
	name = strings.TrimPrefix(strings.ToLower(strings.TrimSpace(name)), string(c.Login)+"/")
	if _, err := netip.ParseAddr(name); err == nil {
		return out, mail.Failf(mail.Invalid, "%q is an IP address; add it as an address, or choose a name such as office", name)
	}
	if c.Name, err = relay.ParseServerName(name); err != nil {
		return out, mail.Failf(mail.Invalid, "%q is not a valid name; use 1 to %d letters, digits and - _ . with at least one letter", name, relay.MaxServerNameBytes)
	}
	password := wire.NewPassword{Account: c.Login, Name: relay.Client{Login: c.Login, Server: c.Name}.String(), Secret: h.Hasher.GenerateSecret()}
	hash, err := h.Hasher.HashPassword(ctx, password.Secret, scram, true)
	if err != nil {
		return out, err
	}
	return wire.AddedRelayServer{Account: c.Login, Server: c.Name, Password: &password}, h.Registrar.Add(ctx, c, hash)
}

// addAddress completes c and applies it. A partner gets no code, because the partner's own server could then still
// send as the customer after the partnership has ended.
func (h *RequestHandler) addAddress(ctx context.Context, c registration.Add, address string) (out wire.AddedRelayServer, err error) {
	a, err := registration.ParseAddress(address)
	if err != nil {
		return out, err
	}
	server, _ := h.Registrar.CodeServer()
	if c.Reserved, err = h.isProviderAddress(ctx, a, server); err != nil {
		return out, err
	}
	if server != "" && registration.CanVerify(a) && endpoint.CallerOf(ctx).Partner == "" {
		c.Code = h.Hasher.GenerateSecret()
	}
	c.Name = a.String()
	if err := h.Registrar.Add(ctx, c, ""); err != nil {
		return out, err
	}
	out = wire.AddedRelayServer{Account: c.Login, Server: c.Name}
	q, err := h.requests().Request(c.Login, a, h.Node.Now())
	if q != nil {
		request := h.requestToWire(ctx, q)
		out.Request = &request
	}
	return out, err
}

// isProviderAddress reports whether a belongs to a node, or to a load balancer at the relay's public HOST:PORT.
func (h *RequestHandler) isProviderAddress(ctx context.Context, a netip.Addr, relayServer string) (bool, error) {
	own, err := h.Addresses.CachedOwnAddresses(ctx)
	if err != nil || slices.Contains(own, a) {
		return true, err
	}
	name, _, err := net.SplitHostPort(relayServer)
	if err != nil {
		return false, nil // the relay has no public address
	}
	public, _ := topology.Resolve(ctx, h.Addresses.Host.DNS, nexthop.Route{Host: name}) // as for the nodes, a name that does not resolve is skipped
	return slices.ContainsFunc(public, func(p netip.Addr) bool { return p.Unmap() == a }), nil
}

func (h *RequestHandler) listRequests(ctx context.Context, in *endpoint.LoginPath) (*huma.StreamResponse, error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	requests, err := h.requests().Requests(acct.Login, h.Node.Now())
	if err != nil {
		return nil, err
	}
	return h.stream(ctx, func(*error) iter.Seq[registration.Request] { return slices.Values(requests) }), nil
}

func (h *RequestHandler) listPending(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	return h.stream(ctx, func(errp *error) iter.Seq[registration.Request] { return h.requests().Pending(h.Node.Now(), errp) }), nil
}

func (h *RequestHandler) stream(ctx context.Context, seq func(*error) iter.Seq[registration.Request]) *huma.StreamResponse {
	return endpoint.List(h.Streams, seq, 0, func(q registration.Request) any { return h.requestToWire(ctx, &q) })
}

func (h *RequestHandler) withdraw(ctx context.Context, in *RequestPath) (*struct{}, error) {
	a, err := registration.ParseAddress(in.IP)
	if err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.Node, registration.Withdraw{Login: in.Login, Address: a, By: endpoint.CallerOf(ctx).Name})
}

func (h *RequestHandler) decide(ctx context.Context, in *struct {
	RequestPath
	Body wire.RelayDecision
}) (*struct{}, error) {
	a, err := registration.ParseAddress(in.IP)
	if err != nil {
		return nil, err
	}
	return nil, h.Registrar.Decide(ctx, registration.Decide{Login: in.Login, Address: a, Approve: in.Body.Decision == "approve",
		Reason: strings.TrimSpace(in.Body.Reason), MaxServers: h.Relay.MaxServers(), By: endpoint.CallerOf(ctx).Name})
}

// requestToWire converts a request to its API form. Read-only callers do not get the code, which changes the account.
func (h *RequestHandler) requestToWire(ctx context.Context, q *registration.Request) wire.RelayRequest {
	out := wire.RelayRequest{Account: q.Login, Address: q.Address.String(), Note: q.Note, State: wire.RelayRequestPending, Requested: q.Requested.Std(), By: q.By}
	if !q.IsPending() {
		out.State, out.Refused, out.Reason = wire.RelayRequestRefused, q.Refused.Std(), q.Reason
	}
	server, implicitTLS := h.Registrar.CodeServer()
	if server == "" {
		return out
	}
	if out.CodeExpires = q.CodeExpires.Std(); q.HasCode(h.Node.Now()) && endpoint.CallerOf(ctx).Scope.Allows(endpoint.ScopeAdmin) {
		out.Code = codeInstructions(q, server, implicitTLS)
	}
	return out
}

// codeInstructions returns the commands that send a request's code. They select the address family, because a host
// with both would otherwise prefer IPv6.
func codeInstructions(q *registration.Request, server string, implicitTLS bool) *wire.RelayCode {
	const from = "postmaster@" + registration.CodeDomain // any sender is accepted, and no reply is sent to it
	family, to := "-4", q.CodeRecipient()
	if q.Address.Is6() {
		family = "-6"
	}
	name, port, _ := net.SplitHostPort(server)
	swaksTLS, connect := "", fmt.Sprintf("telnet %s %s %s", family, name, port)
	if implicitTLS {
		swaksTLS, connect = " --tls-on-connect", fmt.Sprintf("openssl s_client %s -quiet -crlf -connect %s", family, server)
	}
	return &wire.RelayCode{
		Recipient: to,
		Server:    server,
		Swaks:     fmt.Sprintf("swaks %s --server %s%s --from %s --to %s", family, server, swaksTLS, from, to),
		Sendmail:  fmt.Sprintf("echo 'Subject: verify' | /usr/sbin/sendmail %s", to),
		Telnet:    fmt.Sprintf("%s\nEHLO %s\nMAIL FROM:<%s>\nRCPT TO:<%s>\nDATA\n.\nQUIT", connect, registration.CodeDomain, from, to),
	}
}

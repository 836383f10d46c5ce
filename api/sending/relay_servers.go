package sending

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// ServerHandler serves the customer servers that may relay, and their sending limits.
type ServerHandler struct {
	Node  Node
	Relay Relay

	Accounts  AccountLister
	Addresses *topology.Addresses
	Search    *queues.Search
	Streams   *endpoint.Streamer
}

// AccountLister is the part of accounts.Handler that this package uses.
type AccountLister interface {
	VisibleAccounts(c endpoint.Caller, after mail.Login, errp *error) iter.Seq[directory.Account]
}

// RegisterRelay adds the relay endpoints to the API.
func (h *ServerHandler) RegisterRelay(a huma.API) {
	const path = "/accounts/{login}/relay-servers"
	g := endpoint.NewGroup(a, "relay")
	g.ForAccount(endpoint.ByLogin).WithReadScope().Handle("GET", path, "list-relay-servers",
		"List an account's servers that may relay outbound mail, as JSON lines of RelayServer", h.listRelayServers)
	g.ForAccount(endpoint.ByCaller).ForPartner().WithReadScope().Handle("GET", "/relay/servers", "list-all-relay-servers",
		"List the servers of all accounts that may relay outbound mail, as JSON lines of RelayServer", h.listAllRelayServers)
	g.RequireRecentLogin().Handle("PUT", path+"/{server}", "put-relay-server", "Register a sending server by IP address", h.putRelayServer)
	g.ForAccount(endpoint.ByLogin).Handle("DELETE", path+"/{server}", "remove-relay-server", "Revoke a server's permission to relay", h.removeRelayServer)
	g.WithReadScope().Handle("GET", "/relay/pool", "relay-pool", "List the outbound source IPs and their status", h.Addresses.RelayPool)
}

func (h *ServerHandler) serverToWire(c endpoint.Caller, r relay.Server) any {
	out := wire.RelayServer{Account: r.Login, Server: cmp.Or(r.Name, endpoint.PasswordServer), Note: r.Note, Added: r.Added.Std(), By: r.By, ByCode: r.ByCode}
	if reputation, err := h.Node.Relay().Reputation(r.Client()); err == nil {
		out.Trust = reputationToWire(c, reputation, h.Node.Now())
	}
	return out
}

func (h *ServerHandler) listRelayServers(ctx context.Context, in *struct {
	endpoint.LoginPath
	endpoint.Page
}) (*huma.StreamResponse, error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	seq := func(errp *error) iter.Seq[relay.Server] { return h.senders(login, errp) }
	return endpoint.List(h.Streams, seq, in.Limit, func(s relay.Server) any { return h.serverToWire(endpoint.CallerOf(ctx), s) }), nil
}

func (h *ServerHandler) listAllRelayServers(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	caller := endpoint.CallerOf(ctx)
	return h.Streams.Stream(func(emit func(any) error) (readErr error) {
		for a := range h.Accounts.VisibleAccounts(caller, "", &readErr) {
			var err error
			servers := slices.Collect(h.senders(a.Login, &err)) // no iterator stays open during a write to a slow client
			readErr = cmp.Or(readErr, err)
			for _, s := range servers {
				if err := emit(h.serverToWire(caller, s)); err != nil {
					return err
				}
			}
		}
		return readErr
	}), nil
}

// senders yields an account's registered servers, followed by its other senders that are not safe or have recent
// complaints. These are removed servers, hosts in relay networks and the account itself, when it sends with its password.
func (h *ServerHandler) senders(login mail.Login, errp *error) iter.Seq[relay.Server] {
	reader, now := h.Node.Relay(), h.Node.Now()
	return func(yield func(relay.Server) bool) {
		for r := range reader.Servers(login, errp) {
			if !yield(r) {
				return
			}
		}
		for reputation := range reader.Reputations(login, errp) {
			if reputation.StatusAt(now) == relay.Safe && reputation.Complaints(now) == 0 {
				continue
			}
			if r, err := reader.Server(reputation.Client); err != nil || r != nil {
				continue // already yielded, or reported as corrupt, by the first loop
			}
			if !yield(relay.Server{Login: login, Name: reputation.Client.Server}) {
				return
			}
		}
	}
}

func (h *ServerHandler) putRelayServer(ctx context.Context, in *struct {
	endpoint.ServerPath
	Body wire.PutRelayServer
}) (*WarningResponse, error) {
	err := command.Do(ctx, h.Node, relay.PutServer{Login: in.Login, Name: in.Server, Note: in.Body.Note,
		MaxServers: h.Relay.MaxServers(), By: endpoint.CallerOf(ctx).Name})
	client, _ := in.Client() // the command has checked it
	if isBlocked, _ := h.Node.Relay().IsBlocked(client); err != nil || !isBlocked {
		return nil, err
	}
	const format = "the server is still blocked; to unblock it: bsmtpd relay server set %s %s safe --reason TEXT"
	return &WarningResponse{fmt.Sprintf(format, in.Login, in.Server)}, nil
}

func (h *ServerHandler) removeRelayServer(ctx context.Context, in *endpoint.ServerPath) (*struct{}, error) {
	caller := endpoint.CallerOf(ctx)
	remove := relay.RemoveServer{Login: in.Login, Name: in.Server, By: caller.Name}
	if caller.Account != "" {
		return nil, command.Do(ctx, h.Node, registration.Remove{Server: remove})
	}
	return nil, command.Do(ctx, h.Node, remove)
}

// Relay provides the outbound mail settings that the API needs.
type Relay interface {
	MaxServers() int
	Plan(*directory.Account) relay.Plan // an account's sending limits
	Prices() relay.Prices               // the prices for outbound mail
	// SPF returns whether customers' SPF records are monitored, and the domain of the provider's SPF record that
	// they should include. include is empty if there is none.
	SPF() (monitored bool, include mail.Domain)
}

// NopRelay is the Relay of a server that does not relay outbound mail.
type NopRelay struct{}

func (NopRelay) MaxServers() int { return relay.MaxServers }

func (NopRelay) Plan(*directory.Account) relay.Plan { return relay.Plan{} }
func (NopRelay) Prices() relay.Prices               { return relay.Prices{} }
func (NopRelay) SPF() (bool, mail.Domain)           { return false, "" }

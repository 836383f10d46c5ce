package api

import (
	"cmp"
	"context"
	"iter"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) registerRelay(a huma.API) {
	const tag, path = "relay", "/accounts/{login}/relay-servers"
	register(a, forAccount(ofLogin, call("GET", path, tag, "list-relay-servers", "List an account's servers that may relay outbound mail, as JSON lines of RelayServer", ScopeRead)), s.listRelayServers)
	register(a, recentOnly(call("PUT", path+"/{server}", tag, "put-relay-server", "Register a sending server by IP address", ScopeAdmin)), s.putRelayServer)
	register(a, call("DELETE", path+"/{server}", tag, "remove-relay-server", "Revoke a server's permission to relay", ScopeAdmin), s.removeRelayServer)
	register(a, call("GET", "/relay/pool", tag, "relay-pool", "List the outbound source IPs and their status", ScopeRead), s.relayPool)
}

// ServerPath names a server of an account.
type ServerPath struct {
	LoginPath
	Server string `path:"server" doc:"the server's IP address, or the name of a sending account"`
}

func (s *Server) relayServerOut(r relay.Server) any {
	out := wire.RelayServer{Account: r.Login, Server: cmp.Or(r.Name, passwordServer), Note: r.Note, Added: r.Added.Std(), By: r.By}
	if st, err := s.deps.Node.Relay().Standing(r.Client()); err == nil {
		out.Trust = relayStatus(st, s.deps.Node.Now())
	}
	return out
}

func (s *Server) listRelayServers(_ context.Context, in *struct {
	LoginPath
	Page
}) (*huma.StreamResponse, error) {
	acct, err := s.accountOf(in.Login)
	if err != nil {
		return nil, err
	}
	login := acct.Login
	seq := func(errp *error) iter.Seq[relay.Server] { return s.senders(login, errp) }
	return list(s, seq, in.Limit, s.relayServerOut), nil
}

// senders gives the servers that are registered, and behind them who else is not trusted: the account
// itself, by its password, and servers that were removed.
func (s *Server) senders(login mail.Login, errp *error) iter.Seq[relay.Server] {
	rows, now := s.deps.Node.Relay(), s.deps.Node.Now()
	return func(yield func(relay.Server) bool) {
		for r := range rows.Servers(login, errp) {
			if !yield(r) {
				return
			}
		}
		for st := range rows.Standings(login, errp) {
			if st.At(now) == relay.Safe {
				continue
			}
			if r, err := rows.Server(st.Client); err != nil || r != nil {
				continue // it is above, or its row is damaged, which was said
			}
			if !yield(relay.Server{Login: login, Name: st.Client.Server}) {
				return
			}
		}
	}
}

func (s *Server) putRelayServer(ctx context.Context, in *struct {
	ServerPath
	Body wire.PutRelayServer
}) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return nil, s.deps.Node.PutServer(ctx, relay.PutServer{Login: login, Name: in.Server, Note: in.Body.Note, Most: s.deps.Relay.MaxServers(), By: callerOf(ctx).Name})
}

func (s *Server) removeRelayServer(ctx context.Context, in *ServerPath) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return nil, s.deps.Node.RemoveServer(ctx, relay.RemoveServer{Login: login, Name: in.Server, By: callerOf(ctx).Name})
}

// Relay is what the API needs to know of the desk for outgoing mail.
type Relay interface {
	MaxServers() int
	Plan(*directory.Account) relay.Plan // how much an account may send
	Prices() relay.Prices               // what that costs
	// SPF says whether customers' SPF records are watched, and names the provider's, which theirs
	// should include; empty: there is none.
	SPF() (watched bool, include mail.Domain)
}

// noRelay is that of a server without one.
type noRelay struct{}

func (noRelay) MaxServers() int { return relay.MaxServers }

func (noRelay) Plan(*directory.Account) relay.Plan { return relay.Plan{} }
func (noRelay) Prices() relay.Prices               { return relay.Prices{} }
func (noRelay) SPF() (bool, mail.Domain)           { return false, "" }

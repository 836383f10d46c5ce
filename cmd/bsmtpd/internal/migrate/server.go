package migrate

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// Server is what a bsmtpd server already has. The zero value, apart from ProviderDomains, is an empty server.
type Server struct {
	ProviderDomains []mail.Domain

	client   *client.Client
	accounts map[mail.Login]wire.Account
	domains  map[string]wire.Domain
	senders  map[string]string // wire.ListBlock or wire.ListAllow by pattern, for the global lists
	removed  map[string]bool   // the objects that the audit log shows as removed, such as "domain/example.com"

	node        string // the name of the queried node
	delimiters  directory.Delimiters
	smarthost   nexthop.Route
	maxForwards int               // 0 if it is unknown
	configured  wire.ServerLimits // zero if they are unknown

	serverAddresses

	// These are read for one account at a time; see load.
	loaded    map[mail.Login]bool
	forwards  map[string]wire.Forward // by forwardKey
	mailboxes map[mail.Login]wire.UserMailbox
	holders   map[string]mail.Login // by the addresses and aliases of the mailboxes that are not removed
}

// newServer reads only a server's settings.
func newServer(ctx context.Context, cl *client.Client) (*Server, error) {
	status, err := cl.Status(ctx)
	s := &Server{ProviderDomains: status.ProviderDomains, client: cl, accounts: map[mail.Login]wire.Account{},
		domains: map[string]wire.Domain{}, senders: map[string]string{}, removed: map[string]bool{}, loaded: map[mail.Login]bool{},
		forwards: map[string]wire.Forward{}, mailboxes: map[mail.Login]wire.UserMailbox{}, holders: map[string]mail.Login{}}
	s.node, s.maxForwards = status.Node, status.MaxForwards
	s.configured = status.Limits
	s.smarthost, _ = nexthop.ParseSmarthost(status.Smarthost) // the server has formatted it
	if status.RecipientDelimiter != nil {
		s.delimiters = cmp.Or(directory.Delimiters(*status.RecipientDelimiter), directory.NoDelimiters)
	}
	return s, err
}

// ReadServer reads a server's accounts, domains and global lists.
func ReadServer(ctx context.Context, cl *client.Client) (*Server, error) {
	s, err := newServer(ctx, cl)
	if err != nil {
		return nil, err
	}
	if err := s.readOtherSmarthosts(ctx); err != nil {
		return nil, err
	}
	for a, err := range cl.Accounts(ctx, client.Page{}) {
		if err != nil {
			return nil, err
		}
		s.accounts[a.Login] = a
	}
	for d, err := range cl.Domains(ctx, "", client.Page{}) {
		if err != nil {
			return nil, err
		}
		s.domains[string(d.Name)] = d
	}
	for e, err := range cl.Entries(ctx, client.ListFilter{}) {
		if err != nil {
			return nil, err
		}
		s.senders[e.Whom] = e.List
	}
	for _, kind := range []string{"account", "domain", "forward", "relay server", wire.ListBlock, wire.ListAllow} {
		for rec, err := range cl.Audit(ctx, client.AuditFilter{Action: kind + " remove"}, client.Page{}) {
			if err != nil {
				return nil, err
			}
			s.addRemoved(kind, rec)
		}
	}
	return s, nil
}

// readOtherSmarthosts replaces this node's smarthost with the weakest in the cluster, because any node may deliver a
// message. A node that does not report one counts as having none.
func (s *Server) readOtherSmarthosts(ctx context.Context) error {
	if s.smarthost.Host == "" {
		return nil
	}
	cluster, err := s.client.Cluster(ctx)
	for _, m := range cluster.Members {
		if other, _ := nexthop.ParseSmarthost(m.Rules["delivery.smarthost"]); m.Node != s.node && (other.Host == "" || isWeaker(other, s.smarthost)) {
			s.smarthost = other
		}
	}
	return err
}

func (s *Server) addRemoved(kind string, rec wire.AuditRecord) {
	var details struct {
		From    string `json:"from"`
		Account string `json:"account"`
		Server  string `json:"server"`
	}
	_ = json.Unmarshal([]byte(rec.Before+rec.After), &details) // the other kinds need no details
	switch {
	case kind == "forward":
		s.removed["forward/"+s.forwardKey(details.From)] = true
	case kind == "relay server":
		s.removed["server/"+details.Server] = true
	case strings.HasPrefix(rec.Object, "list/") && details.Account != "": // a customer's own entry
	default:
		s.removed[rec.Object] = true
	}
}

// limits returns the server's limits, or the defaults if they are unknown.
func (s *Server) limits() wire.ServerLimits { return cmp.Or(s.configured, defaultLimits) }

// has reports whether a login is that of an account or of a loaded user mailbox.
func (s *Server) has(login mail.Login) bool {
	return s.accounts[login].Login != "" || s.mailboxes[login].Login != ""
}

// defaultRoute returns the route of an account's domains that have none of their own, or "" if there is none.
func (s *Server) defaultRoute(login mail.Login) string {
	a := s.accounts[login]
	if a.Route == "" && len(a.Addresses) > 0 {
		return a.Addresses[0]
	}
	return a.Route
}

// pushesByLMTP reports whether a domain's mailboxes have been left on another server.
func (s *Server) pushesByLMTP(domain string) bool {
	route, _ := nexthop.Parse(s.domains[domain].Route)
	kind, _ := directory.ParseKind(s.domains[domain].Kind)
	return route.LMTP && kind == directory.KindPush
}

// knows reports whether an address in a customer's domain has a forward, or a mailbox of a loaded account.
func (s *Server) knows(address string) bool {
	local, domain, _ := postfix.SplitAddress(address)
	return s.holders[address] != "" || len(s.forwards[address].To) > 0 || slices.Contains(s.domains[domain].Addresses, local)
}

// hasLoginAddress reports whether a login exists and is an address at the provider's domains.
func (s *Server) hasLoginAddress(login mail.Login) bool {
	a, isAccount := s.accounts[login]
	return isAccount && (a.LoginAddress == nil || *a.LoginAddress) || s.mailboxes[login].LoginAddress
}

// noProviderDomain is a placeholder for the provider's domain while a plan is made for a server that has none.
const noProviderDomain = "provider.invalid"

// mailboxAddress returns the destination that names a mailbox by its login.
func (s *Server) mailboxAddress(login mail.Login) string {
	if len(s.ProviderDomains) == 0 {
		return string(login) + "@" + noProviderDomain
	}
	return string(login) + "@" + string(s.ProviderDomains[0])
}

// loginAt returns the login that a destination names, or "" if it is not at one of the provider's domains.
func (s *Server) loginAt(address string) mail.Login {
	local, _, _ := postfix.SplitAddress(address)
	if login, err := mail.ParseLogin(strings.ToLower(local)); err == nil && s.forwardKey(address) == s.mailboxAddress(login) {
		return login
	}
	return ""
}

// forwardKey returns the address under which the server lists a forward. A mailbox has only one forward for all of
// the provider's domains.
func (s *Server) forwardKey(from string) string {
	from = postfix.Normalize(from)
	if local, domain, _ := postfix.SplitAddress(from); slices.Contains(s.ProviderDomains, mail.Domain(domain)) {
		return s.mailboxAddress(mail.Login(local))
	}
	return from
}

// forwardsRestToOwner reports whether a domain's "@domain" forward leads only to its account's own mailbox.
func (s *Server) forwardsRestToOwner(d *Domain) bool {
	return slices.Equal(s.forwards["@"+d.Name].To, []mail.Address{mail.Address(s.mailboxAddress(d.Login))})
}

// load reads the forwards and user mailboxes of an account, if it exists.
func (s *Server) load(ctx context.Context, login mail.Login) error {
	if _, exists := s.accounts[login]; !exists || s.loaded[login] || s.client == nil {
		return nil
	}
	s.loaded[login] = true
	for f, err := range s.client.Forwards(ctx, login, client.Page{}) {
		if err != nil {
			return err
		}
		if f.Account == login {
			s.forwards[s.forwardKey(string(f.From))] = f
		}
	}
	list, err := s.client.UserMailboxes(ctx, login)
	for _, m := range list.Mailboxes {
		s.mailboxes[m.Login] = m
		for _, address := range append(slices.Clone(m.Aliases), m.Address) {
			if m.Removed.IsZero() {
				s.holders[string(address)] = m.Login
			}
		}
	}
	return err
}

// otherOwner returns the account that has a user mailbox with a login for which has is false, or "" if there is none.
func (s *Server) otherOwner(ctx context.Context, login mail.Login) (mail.Login, error) {
	if s.client == nil {
		return "", nil
	}
	info, err := s.client.Account(ctx, login)
	if mail.KindOf(err) == mail.NotFound {
		return "", nil
	}
	return info.Owner, err
}

// hasPassword reports whether an account has a local password for its own mailbox.
func (s *Server) hasPassword(ctx context.Context, login mail.Login) (bool, error) {
	if !s.has(login) || s.client == nil {
		return false, nil
	}
	for p, err := range s.client.Passwords(ctx, login) {
		if err != nil || p.Name == string(login) && p.For == "mail" && p.Revoked.IsZero() {
			return true, err
		}
	}
	return false, nil
}

// recipients returns the addresses on a domain's recipient list.
func (s *Server) recipients(ctx context.Context, domain string) (map[string]bool, error) {
	listed := map[string]bool{}
	if _, exists := s.domains[domain]; !exists {
		return listed, nil
	}
	for r, err := range s.client.Recipients(ctx, mail.Domain(domain), true, client.Page{}) {
		if err != nil {
			return nil, err
		}
		listed[strings.ToLower(string(r.Address))] = true
	}
	return listed, nil
}

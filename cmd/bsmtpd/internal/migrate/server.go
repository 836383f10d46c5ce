package migrate

import (
	"context"
	"encoding/json"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail"
)

// Server is what a bsmtpd server already has. The zero value, apart from ProviderDomains, is an empty server.
type Server struct {
	ProviderDomains []mail.Domain

	client   *client.Client
	accounts map[mail.Login]wire.Account
	domains  map[string]wire.Domain
	senders  map[string]string // wire.ListBlock or wire.ListAllow by pattern, for the global lists
	removed  map[string]bool   // the objects that the audit log shows as removed, such as "domain/example.com"
}

// ReadServer reads a server's accounts, domains and global lists.
func ReadServer(ctx context.Context, cl *client.Client) (*Server, error) {
	status, err := cl.Status(ctx)
	if err != nil {
		return nil, err
	}
	s := &Server{ProviderDomains: status.ProviderDomains, client: cl, accounts: map[mail.Login]wire.Account{},
		domains: map[string]wire.Domain{}, senders: map[string]string{}, removed: map[string]bool{}}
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
	for _, kind := range []string{"account", "domain", "forward", wire.ListBlock, wire.ListAllow} {
		for rec, err := range cl.Audit(ctx, client.AuditFilter{Action: kind + " remove"}, client.Page{}) {
			if err != nil {
				return nil, err
			}
			s.addRemoved(kind, rec)
		}
	}
	return s, nil
}

func (s *Server) addRemoved(kind string, rec wire.AuditRecord) {
	var details struct {
		From    string `json:"from"`
		Account string `json:"account"`
	}
	_ = json.Unmarshal([]byte(rec.Before+rec.After), &details) // the other kinds need no details
	switch {
	case kind == "forward":
		s.removed["forward/"+s.forwardKey(details.From)] = true
	case strings.HasPrefix(rec.Object, "list/") && details.Account != "": // a customer's own entry
	default:
		s.removed[rec.Object] = true
	}
}

// mailboxAddress returns the address of an account's mailbox, or "" if the provider has no domain.
func (s *Server) mailboxAddress(login mail.Login) string {
	if len(s.ProviderDomains) == 0 {
		return ""
	}
	return string(login) + "@" + string(s.ProviderDomains[0])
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

// forwards returns an account's forwards by forwardKey.
func (s *Server) forwards(ctx context.Context, login mail.Login) (map[string]wire.Forward, error) {
	forwards := map[string]wire.Forward{}
	if _, exists := s.accounts[login]; !exists {
		return forwards, nil
	}
	for f, err := range s.client.Forwards(ctx, login, client.Page{}) {
		if err != nil {
			return nil, err
		}
		forwards[s.forwardKey(string(f.From))] = f
	}
	return forwards, nil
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

package api

import (
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Guard looks after port 25 and open relays; account/port25/enforcer does. Errors are *mail.Error.
type Guard interface {
	Rows() port25.Reader
	Do(context.Context, port25.Command) (port25.Done, error)
	// Testable says why an address is not tested, whoever's it is; nil: it is.
	Testable(netip.Addr) error
	// FilterName is the Filter-Id of a line that is blocked.
	FilterName() string
	// Disconnect has an access server end a session; was false: it did not have it any more.
	Disconnect(ctx context.Context, login mail.Login, s *directory.Session, reason, by string) (was bool, err error)
}

func (s *Server) registerAccess(a huma.API) {
	const tag, path = "access", "/accounts/{login}/access"
	his := func(op huma.Operation) huma.Operation { return forAccount(ofLogin, op) }
	register(a, call("GET", "/access", tag, "list-access", "List accounts with port 25 exceptions or abuse cases, as JSON lines of Access; the cursor is a login", ScopeRead), s.listAccess)
	register(a, call("GET", "/access/summary", tag, "access-summary", "Get the number of addresses with port 25 open, and whether the export is withheld", ScopeRead), s.accessSummary)
	register(a, call("GET", "/access/export", tag, "export-access", "Export the addresses with port 25 open, for firewalls; returns 409 if the list is empty or has shrunk sharply", ScopeRead), s.exportAccess)
	register(a, call("POST", "/access/export/accept", tag, "accept-export", "Confirm that an empty or much shorter export is correct", ScopeAdmin), s.acceptExport)
	register(a, needs(ifCan, call("GET", "/access/filter", tag, "line-filter", "Get the packet filter for a connecting subscriber, for FreeRADIUS", ScopeLogin)), s.lineFilter)
	register(a, his(call("GET", path, tag, "get-access", "Get an account's port 25 exceptions, blocks and latest open relay tests", ScopeRead)), s.getAccess)
	register(a, call("PUT", path+"/line", tag, "set-access-line", "Set the line type: home office or business", ScopeAdmin), s.setAccessLine)
	register(a, his(call("POST", path+"/requests", tag, "request-access", "Request a port 25 exception for an IP address", ScopeAdmin)), s.requestAccess)
	register(a, call("POST", path+"/decisions", tag, "decide-access", "Grant, deny or revoke a port 25 exception", ScopeAdmin), s.decideAccess)
	register(a, his(call("POST", path+"/tests", tag, "test-relay", "Run an open relay test on one of the account's servers", ScopeHelp)), s.testRelay)
	register(a, call("POST", path+"/cases", tag, "complain", "Open an abuse case: block the server, then run an open relay test", ScopeAdmin), s.complain)
	register(a, his(call("GET", path+"/cases/{case}", tag, "get-case", "Get an abuse case with its complaints, findings and comments", ScopeRead)), s.getCase)
	register(a, his(call("POST", path+"/cases/{case}/notes", tag, "write-in-case", "Add a comment to an abuse case", ScopeHelp)), s.writeInCase)
	register(a, call("POST", path+"/cases/{case}/close", tag, "close-case", "Close an abuse case and lift its blocks", ScopeAdmin), s.closeCase)
	register(a, call("POST", path+"/disconnect", tag, "disconnect", "Ask the NAS to disconnect a session", ScopeHelp), s.disconnect)
}

// CasePath names a case of an account.
type CasePath struct {
	LoginPath
	Case int `path:"case" doc:"case number"`
}

func (s *Server) dossierOf(name string) (*port25.Dossier, error) {
	login, err := loginOf(name)
	if err != nil {
		return nil, err
	}
	return s.deps.Guard.Rows().Dossier(login)
}

// accessNames reads the account and the address of a call.
func accessNames(name, address string) (mail.Login, netip.Addr, error) {
	login, err := loginOf(name)
	if err != nil {
		return "", netip.Addr{}, err
	}
	a, err := netip.ParseAddr(strings.TrimSpace(address))
	if err != nil || a.Zone() != "" {
		return "", a, mail.Fail(mail.Invalid, fmt.Sprintf("address: %q is not a single IP address", address))
	}
	return login, a.Unmap(), nil
}

func (s *Server) changeAccess(ctx context.Context, c port25.Command) (*struct{}, error) {
	_, err := s.deps.Guard.Do(ctx, c)
	return nil, err
}

func (s *Server) listAccess(_ context.Context, in *struct {
	Page
	Waiting bool `query:"waiting" doc:"only accounts with a pending request, an open case, or a session whose packet filter was not updated"`
}) (*huma.StreamResponse, error) {
	from := s.deps.Guard.Rows().Dossiers
	if in.Waiting {
		from = s.deps.Guard.Rows().Busy
	}
	seq := func(errp *error) iter.Seq[wire.Access] {
		return func(yield func(wire.Access) bool) {
			stretch := func(after **port25.Dossier, errp *error) iter.Seq[*port25.Dossier] {
				if after == nil {
					return from(mail.Login(in.After), errp)
				}
				return from((*after).Login, errp)
			}
			for d := range pages(pageRows, stretch, errp) {
				if len(d.Exceptions)+len(d.Cases) == 0 {
					continue
				}
				out := s.accessOut(d)
				failed := slices.ContainsFunc(out.Sessions, func(s wire.AccessSession) bool { return s.Failed != "" })
				if (!in.Waiting || d.Waits() || failed) && !yield(out) {
					return
				}
			}
		}
	}
	return list(s, seq, in.Limit, func(a wire.Access) any { return a }), nil
}

func (s *Server) getAccess(_ context.Context, in *LoginPath) (*body[wire.Access], error) {
	d, err := s.dossierOf(in.Login)
	if err != nil {
		return nil, err
	}
	out := s.accessOut(d)
	out.Servers, err = s.accessServers(d)
	return &body[wire.Access]{out}, err
}

func (s *Server) setAccessLine(ctx context.Context, in *struct {
	LoginPath
	Body wire.PutAccessLine
}) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return s.changeAccess(ctx, port25.SetHome{Login: login, Home: in.Body.Home, By: callerOf(ctx).Name})
}

func (s *Server) requestAccess(ctx context.Context, in *struct {
	LoginPath
	Body wire.PutAccessRequest
}) (*struct{}, error) {
	login, a, err := accessNames(in.Login, in.Body.Address)
	if err != nil {
		return nil, err
	}
	return s.changeAccess(ctx, port25.Request{Login: login, Address: a, Ground: port25.Ground(in.Body.Ground), Why: in.Body.Why, By: callerOf(ctx).Name})
}

var decisions = map[string]port25.State{"grant": port25.Granted, "refuse": port25.Refused, "withdraw": port25.Withdrawn}

func (s *Server) decideAccess(ctx context.Context, in *struct {
	LoginPath
	Body wire.PutAccessDecision
}) (*struct{}, error) {
	login, a, err := accessNames(in.Login, in.Body.Address)
	if err != nil {
		return nil, err
	}
	return s.changeAccess(ctx, port25.Decide{Login: login, Address: a, To: decisions[in.Body.Decision], Reason: in.Body.Reason, By: callerOf(ctx).Name})
}

func (s *Server) testRelay(ctx context.Context, in *struct {
	LoginPath
	Body wire.PutAccessTest
}) (*struct{}, error) {
	login, a, err := accessNames(in.Login, in.Body.Address)
	if err == nil {
		err = s.deps.Guard.Testable(a)
	}
	if err != nil {
		return nil, err
	}
	c := callerOf(ctx)
	return s.changeAccess(ctx, port25.Ask{Login: login, Address: a, Emptied: in.Body.QueueEmptied, Customer: c.Account != "", By: c.Name})
}

func (s *Server) complain(ctx context.Context, in *struct {
	LoginPath
	Body wire.PutAccessComplaint
}) (*body[wire.AccessCase], error) {
	c := port25.Complain{Text: in.Body.Text, By: callerOf(ctx).Name}
	var err error
	if c.Login, err = loginOf(in.Login); in.Body.Address != "" {
		c.Login, c.Address, err = accessNames(in.Login, in.Body.Address)
		c.Test = s.deps.Guard.Testable(c.Address) == nil
	}
	if err != nil {
		return nil, err
	}
	if !isText(c.Text) {
		return nil, mail.Fail(mail.Invalid, "complaint: not a text file; save the message with its headers as .eml or .txt")
	}
	if len(c.Text) > port25.MaxComplaint { // the headers come first, and nothing shall keep the block back
		const cut = wire.ComplaintCut
		c.Text = strings.ToValidUTF8(c.Text[:port25.MaxComplaint-len(cut)], "") + cut
	}
	done, err := s.deps.Guard.Do(ctx, c)
	if err != nil {
		return nil, err
	}
	return s.getCase(ctx, &CasePath{in.LoginPath, done.Case})
}

// isText allows a few control characters, for spam has them; of pictures and archives they are a tenth.
func isText(s string) bool {
	const bytesAControl = 50
	controls := 0
	for _, r := range s {
		if r < ' ' && !strings.ContainsRune("\t\n\f\r\x1b", r) {
			controls++
		}
	}
	return controls <= 1+len(s)/bytesAControl
}

func (s *Server) getCase(ctx context.Context, in *CasePath) (*body[wire.AccessCase], error) {
	d, err := s.dossierOf(in.Login)
	if err != nil {
		return nil, err
	}
	c := d.Case(in.Case)
	if c == nil {
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no case %d", d.Login, in.Case))
	}
	out := caseOut(d, c, s.deps.Node.Now())
	notes, err := s.deps.Guard.Rows().Notes(d.Login, c.Number)
	for _, n := range notes {
		if n.Kind == port25.Complaint && callerOf(ctx).Scope != ScopeAdmin {
			n.Text = ""
		}
		out.Notes = append(out.Notes, wire.AccessNote{Kind: string(n.Kind), At: n.At.Std(), By: n.By, Text: n.Text, Dialogue: dialogueOut(n.Lines), Lists: n.Lists})
	}
	return &body[wire.AccessCase]{out}, err
}

func (s *Server) writeInCase(ctx context.Context, in *struct {
	CasePath
	Body wire.PutAccessNote
}) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	c := callerOf(ctx)
	return s.changeAccess(ctx, port25.Write{Login: login, Case: in.Case, Text: in.Body.Text, Customer: in.Body.Customer || c.Account != "", By: c.Name})
}

func (s *Server) closeCase(ctx context.Context, in *struct {
	CasePath
	Body wire.CloseAccessCase
}) (*struct{}, error) {
	login, err := loginOf(in.Login)
	if err != nil {
		return nil, err
	}
	return s.changeAccess(ctx, port25.Conclude{Login: login, Case: in.Case, Reason: in.Body.Reason, Anyway: in.Body.Anyway, By: callerOf(ctx).Name})
}

// namedSessions are those of an account that an access server can be asked about.
func (s *Server) namedSessions(login mail.Login) ([]directory.Session, error) {
	now, life := s.sessions()
	p, err := s.deps.Node.Directory().Presence(login, now, life)
	return slices.DeleteFunc(p.Sessions, func(one directory.Session) bool { return !one.Live() || one.ID == "" }), err
}

func (s *Server) disconnect(ctx context.Context, in *struct {
	LoginPath
	Body wire.Disconnect
}) (*body[wire.Disconnected], error) {
	acct, err := s.accountOf(in.Login)
	if err != nil {
		return nil, err
	}
	all, err := s.namedSessions(acct.Login)
	all = slices.DeleteFunc(all, func(one directory.Session) bool {
		return in.Body.Session != "" && one.ID != in.Body.Session || in.Body.NAS != "" && one.NAS != in.Body.NAS
	})
	switch {
	case err != nil:
		return nil, err
	case len(all) == 0:
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no matching online session; see: bsmtpd port25 show %[1]s", acct.Login))
	case len(all) > 1:
		return nil, mail.Fail(mail.Conflict, fmt.Sprintf("account %s has %d matching sessions; specify one from: bsmtpd port25 show %[1]s", acct.Login, len(all)))
	}
	was, err := s.deps.Guard.Disconnect(ctx, acct.Login, &all[0], in.Body.Reason, callerOf(ctx).Name)
	return &body[wire.Disconnected]{wire.Disconnected{NAS: all[0].NAS, Session: all[0].ID, Was: was}}, err
}

// lineFilter knows no errors about the name: who dials in need not have an account here.
func (s *Server) lineFilter(_ context.Context, in *struct {
	Login string `query:"login" doc:"login without the realm"`
}) (*body[wire.LineFilter], error) {
	var out wire.LineFilter
	filtered := false
	acct, err := s.accountOf(in.Login)
	if err == nil {
		filtered, err = s.deps.Guard.Rows().Filtered(acct.Login)
	}
	switch kind := mail.KindOf(err); {
	case filtered:
		out.FilterID = s.deps.Guard.FilterName()
	case err != nil && kind != mail.Invalid && kind != mail.NotFound:
		return nil, err
	}
	return &body[wire.LineFilter]{out}, nil
}

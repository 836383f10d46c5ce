package lineaccess

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Enforcer manages port 25 blocks and open relay tests. Package account/port25/enforcer implements it. Errors are
// *mail.Error.
type Enforcer interface {
	Reader() port25.Reader
	Propose(context.Context, port25.Command) (port25.Result, error)
	// CheckTestable returns an error if the configuration does not allow an open relay test of an address. It does
	// not check who owns the address.
	CheckTestable(netip.Addr) error
	// FilterName returns the RADIUS Filter-Id for a blocked line.
	FilterName() string
	// Disconnect asks the NAS to end a session. wasOnline is false if the NAS no longer had that session.
	Disconnect(ctx context.Context, login mail.Login, s *directory.Session, reason, by string) (wasOnline bool, err error)
}

// Handler serves port 25 access, open-relay tests and abuse cases.
type Handler struct {
	Node     Node
	Enforcer Enforcer

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *Handler) Register(a huma.API) {
	const path = "/accounts/{login}/access"
	g := endpoint.NewGroup(a, "access")
	byLogin := g.ForAccount(endpoint.ByLogin)
	g.WithReadScope().Handle("GET", "/access", "list-access",
		"List accounts with port 25 exceptions or abuse cases, as JSON lines of Access; the cursor is a login", h.listAccess)
	g.WithReadScope().Handle("GET", "/access/summary", "access-summary",
		"Get the number of addresses with port 25 open, and whether the export is withheld", h.getSummary)
	g.WithReadScope().Handle("GET", "/access/export", "export-access",
		"Export the addresses with port 25 open, for firewalls; returns 409 if the list is empty or has shrunk sharply", h.exportAccess)
	g.Handle("POST", "/access/export/accept", "accept-export", "Confirm that an empty or much shorter export is correct", h.acceptExport)
	g.WithFreshness(endpoint.BestEffort).WithScope(endpoint.ScopeLogin).Handle("GET", "/access/filter", "line-filter",
		"Get the packet filter or rejection for a connecting subscriber, for FreeRADIUS", h.getPacketFilter)
	byLogin.WithReadScope().Handle("GET", path, "get-access", "Get an account's port 25 exceptions, blocks and latest open relay tests", h.getAccess)
	g.Handle("PUT", path+"/line", "set-access-line", "Set the line type: home office or business", h.setAccessLine)
	byLogin.Handle("POST", path+"/requests", "request-access", "Request a port 25 exception for an IP address", h.requestAccess)
	byLogin.Handle("POST", path+"/answers", "answer-access", "Answer a request for more information about a port 25 exception", h.answerQuestion)
	g.Handle("POST", path+"/decisions", "decide-access", "Grant, deny or revoke a port 25 exception, or ask for more information", h.decideAccess)
	byLogin.WithScope(endpoint.ScopeHelpdesk).Handle("POST", path+"/tests", "test-relay",
		"Run an open relay test on one of the account's servers", h.testRelay)
	g.Handle("POST", path+"/cases", "complain", "Open an abuse case: block the server, then run an open relay test", h.addComplaint)
	byLogin.WithReadScope().Handle("GET", path+"/cases/{case}", "get-case", "Get an abuse case with its complaints, findings and comments", h.getCase)
	byLogin.WithScope(endpoint.ScopeHelpdesk).Handle("POST", path+"/cases/{case}/notes", "write-in-case", "Add a comment to an abuse case", h.addComment)
	g.Handle("POST", path+"/cases/{case}/close", "close-case", "Close an abuse case and lift its blocks", h.closeCase)
	g.Handle("POST", path+"/cases/{case}/close-line", "close-line", "Close the ADSL line of an account whose abuse case is overdue", h.closeLine)
	g.Handle("POST", path+"/reopen-line", "reopen-line", "Reopen a closed ADSL line", h.reopenLine)
	g.WithScope(endpoint.ScopeHelpdesk).Handle("POST", path+"/disconnect", "disconnect", "Ask the NAS to disconnect a session", h.disconnect)
}

// CasePath holds the path parameters that identify an abuse case.
type CasePath struct {
	endpoint.LoginPath
	Case int `path:"case" doc:"case number"`
}

// parseAddress parses the IP address in a request.
func parseAddress(address string) (netip.Addr, error) {
	a, err := netip.ParseAddr(strings.TrimSpace(address))
	if err != nil || a.Zone() != "" {
		return a, mail.InvalidField("address", "%q is not a single IP address", address)
	}
	return a.Unmap(), nil
}

func (h *Handler) propose(ctx context.Context, c port25.Command) (*struct{}, error) {
	_, err := h.Enforcer.Propose(ctx, c)
	return nil, err
}

func (h *Handler) listAccess(_ context.Context, in *struct {
	endpoint.Page
	Pending bool `query:"waiting" doc:"only accounts with a pending request, an open case, or a session whose packet filter was not updated"`
}) (*huma.StreamResponse, error) {
	scan := h.Enforcer.Reader().Records
	if in.Pending {
		scan = h.Enforcer.Reader().ActiveRecords
	}
	seq := func(errp *error) iter.Seq[wire.Port25Status] {
		return func(yield func(wire.Port25Status) bool) {
			fetch := func(after **port25.Record, errp *error) iter.Seq[*port25.Record] {
				if after == nil {
					return scan(mail.Login(in.After), errp)
				}
				return scan((*after).Login, errp)
			}
			for rec := range endpoint.Paginate(endpoint.PageSize, fetch, errp) {
				if len(rec.Exceptions)+len(rec.Cases) == 0 {
					continue
				}
				out := h.recordToWire(rec)
				failed := slices.ContainsFunc(out.Sessions, func(s wire.Port25Session) bool { return s.Failed != "" })
				if (!in.Pending || rec.HasOpenItems() || failed) && !yield(out) {
					return
				}
			}
		}
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(a wire.Port25Status) any { return a }), nil
}

func (h *Handler) getAccess(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.Port25Status], error) {
	rec, err := h.Enforcer.Reader().Record(in.Login)
	if err != nil {
		return nil, err
	}
	out := h.recordToWire(rec)
	out.Servers, err = h.serversToWire(rec)
	return endpoint.Respond(out), err
}

func (h *Handler) setAccessLine(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutLineType
}) (*struct{}, error) {
	return h.propose(ctx, port25.SetHomeOffice{Login: in.Login, HomeOffice: in.Body.Home, By: endpoint.CallerOf(ctx).Name})
}

func (h *Handler) requestAccess(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutPort25Request
}) (*struct{}, error) {
	a, err := parseAddress(in.Body.Address)
	if err != nil {
		return nil, err
	}
	return h.propose(ctx, port25.RequestException{Login: in.Login, Address: a, Category: port25.Category(in.Body.Ground),
		Justification: in.Body.Why, By: endpoint.CallerOf(ctx).Name})
}

var decisionStates = map[string]port25.ExceptionState{"grant": port25.Granted, "refuse": port25.Refused, "withdraw": port25.Withdrawn}

func (h *Handler) decideAccess(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutPort25Decision
}) (*queues.WarningResponse, error) {
	a, err := parseAddress(in.Body.Address)
	if err != nil {
		return nil, err
	}
	by := endpoint.CallerOf(ctx).Name
	var c port25.Command = port25.DecideException{Login: in.Login, Address: a, To: decisionStates[in.Body.Decision], Reason: in.Body.Reason, By: by}
	if in.Body.Decision == "ask" {
		c = port25.AskQuestion{Login: in.Login, Address: a, Text: in.Body.Reason, By: by}
	}
	if _, err := h.propose(ctx, c); err != nil || in.Body.Decision != "grant" {
		return nil, err
	}
	return h.remainingBlocks(in.Login), nil
}

func (h *Handler) answerQuestion(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutPort25Answer
}) (*struct{}, error) {
	a, err := parseAddress(in.Body.Address)
	if err != nil {
		return nil, err
	}
	return h.propose(ctx, port25.AnswerQuestion{Login: in.Login, Address: a, Text: in.Body.Text, By: endpoint.CallerOf(ctx).Name})
}

func (h *Handler) testRelay(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutRelayTest
}) (*struct{}, error) {
	a, err := parseAddress(in.Body.Address)
	if err == nil {
		err = h.Enforcer.CheckTestable(a)
	}
	if err != nil {
		return nil, err
	}
	c := endpoint.CallerOf(ctx)
	return h.propose(ctx, port25.RequestTest{Login: in.Login, Address: a, QueueEmptied: in.Body.QueueEmptied, ByCustomer: c.Account != "", By: c.Name})
}

func (h *Handler) addComplaint(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.PutPort25Complaint
}) (*endpoint.Response[wire.Port25Case], error) {
	c := port25.AddComplaint{Login: in.Login, Text: in.Body.Text, By: endpoint.CallerOf(ctx).Name}
	if in.Body.Address != "" {
		var err error
		if c.Address, err = parseAddress(in.Body.Address); err != nil {
			return nil, err
		}
		c.Testable = h.Enforcer.CheckTestable(c.Address) == nil
	}
	if !isText(c.Text) {
		return nil, mail.InvalidField("complaint", "not a text file; save the message with its headers as .eml or .txt")
	}
	if len(c.Text) > port25.MaxComplaintBytes { // truncate rather than delay the block; the headers come first
		const truncationMark = wire.ComplaintTruncated
		c.Text = mail.Truncate(c.Text, port25.MaxComplaintBytes-len(truncationMark)) + truncationMark
	}
	result, err := h.Enforcer.Propose(ctx, c)
	if err != nil {
		return nil, err
	}
	return h.getCase(ctx, &CasePath{in.LoginPath, result.Case})
}

// isText reports whether s appears to be text. It allows about 2% control characters, because spam contains some.
// Images and archives contain about 10%.
func isText(s string) bool {
	const bytesPerControl = 50
	controls := 0
	for _, r := range s {
		if r < ' ' && !strings.ContainsRune("\t\n\f\r\x1b", r) {
			controls++
		}
	}
	return controls <= 1+len(s)/bytesPerControl
}

func (h *Handler) getCase(ctx context.Context, in *CasePath) (*endpoint.Response[wire.Port25Case], error) {
	rec, err := h.Enforcer.Reader().Record(in.Login)
	if err != nil {
		return nil, err
	}
	c := rec.Case(in.Case)
	if c == nil {
		return nil, mail.Failf(mail.NotFound, "account %s has no case %d", rec.Login, in.Case)
	}
	out := CaseToWire(rec, c, h.Node.Now())
	notes, err := h.Enforcer.Reader().Notes(rec.Login, c.Number)
	caller := endpoint.CallerOf(ctx)
	isOperator := caller.IsProvider() && caller.Scope == endpoint.ScopeAdmin
	for _, n := range notes {
		if n.Kind == port25.NoteComplaint && !isOperator { // it quotes mail, and identifies the complainant
			n.Text = ""
		}
		out.Notes = append(out.Notes, wire.Port25Note{Kind: string(n.Kind), At: n.At.Std(), By: n.By, Text: n.Text, Dialogue: transcriptToWire(n.Transcript), Lists: n.Blocklists})
	}
	return endpoint.Respond(out), err
}

func (h *Handler) addComment(ctx context.Context, in *struct {
	CasePath
	Body wire.PutPort25Note
}) (*struct{}, error) {
	c := endpoint.CallerOf(ctx)
	return h.propose(ctx, port25.AddComment{Login: in.Login, Case: in.Case, Text: in.Body.Text, ByCustomer: in.Body.Customer || c.Account != "", By: c.Name})
}

func (h *Handler) closeCase(ctx context.Context, in *struct {
	CasePath
	Body wire.ClosePort25Case
}) (*queues.WarningResponse, error) {
	_, err := h.propose(ctx, port25.CloseCase{Login: in.Login, Case: in.Case, Reason: in.Body.Reason, Force: in.Body.Anyway, By: endpoint.CallerOf(ctx).Name})
	return h.remainingBlocks(in.Login), err
}

// remainingBlocks returns a warning for each open case of an account. It follows a change, so it ignores an unreadable record.
func (h *Handler) remainingBlocks(login mail.Login) *queues.WarningResponse {
	var out queues.WarningResponse
	rec, err := h.Enforcer.Reader().Record(login)
	if err != nil {
		return &out
	}
	for _, stored := range rec.Cases {
		if c := CaseToWire(rec, &stored, h.Node.Now()); stored.IsOpen() {
			out.Warnings = append(out.Warnings, fmt.Sprintf("case %d still blocks %s: %s", c.Number, cmp.Or(c.Address, "the whole account"), c.DescribeBlocks()))
		}
	}
	return &out
}

// onlineSessionsWithID returns an account's online sessions that have a session ID, which is needed to refer to
// them in a request to the NAS.
func (h *Handler) onlineSessionsWithID(login mail.Login) ([]directory.Session, error) {
	now, lifetime := endpoint.SessionClock(h.Node)
	p, err := h.Node.Directory().Presence(login, now, lifetime)
	return slices.DeleteFunc(p.Sessions, func(session directory.Session) bool { return !session.IsOnline() || session.ID == "" }), err
}

func (h *Handler) disconnect(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.Disconnect
}) (*endpoint.Response[wire.Disconnected], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	sessions, err := h.onlineSessionsWithID(acct.Login)
	sessions = slices.DeleteFunc(sessions, func(session directory.Session) bool {
		return in.Body.Session != "" && session.ID != in.Body.Session || in.Body.NAS != "" && session.NAS != in.Body.NAS
	})
	switch {
	case err != nil:
		return nil, err
	case len(sessions) == 0:
		return nil, mail.Failf(mail.NotFound, "account %s has no matching online session; see: bsmtpd port25 show %[1]s", acct.Login)
	case len(sessions) > 1:
		return nil, mail.Failf(mail.Conflict, "account %s has %d matching sessions; specify one from: bsmtpd port25 show %[1]s", acct.Login, len(sessions))
	}
	wasOnline, err := h.Enforcer.Disconnect(ctx, acct.Login, &sessions[0], in.Body.Reason, endpoint.CallerOf(ctx).Name)
	return endpoint.Respond(wire.Disconnected{NAS: sessions[0].NAS, Session: sessions[0].ID, Was: wasOnline}), err
}

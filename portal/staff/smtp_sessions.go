package staff

import (
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// registerSMTPSessions registers the staff pages that list and trace open SMTP sessions.
func registerSMTPSessions(s *web.Site) {
	s.HandleStaff("GET /sessions", showSessions)
	s.HandleStaffForm("trace", "/sessions/trace", showTraceForm, traceSessions)
}

// maxTraceLines limits the lines on the trace page. The trace stops at this limit.
const maxTraceLines = 2000

// traceDurations are the durations that the form offers. They are short because the browser waits for the whole
// trace.
var traceDurations = []string{"5s", "10s", "20s"}

// sessionsPage is the template data of the list of open SMTP sessions.
type sessionsPage struct {
	web.Frame
	Live     wire.Live
	Sessions []wire.LiveSession
	Open     int
}

func showSessions(req *web.Request) error {
	live, err := req.API.Live(req.Ctx)
	if err != nil {
		return err
	}
	p := &sessionsPage{Title: "Sessions", Current: "cluster", Live: live}
	for _, n := range live.Nodes {
		p.Sessions, p.Open = append(p.Sessions, n.Sessions...), p.Open+n.In+n.Out
	}
	slices.SortStableFunc(p.Sessions, func(a, b wire.LiveSession) int { return a.Since.Compare(b.Since) })
	return req.Render("sessions", p)
}

// tracePage is the template data of the SMTP trace form and its result.
type tracePage struct {
	web.Frame
	Fields    web.Fields
	Times     []string
	Done      bool
	Notes     []wire.TraceLine   // messages about nodes and dropped lines
	Sessions  [][]wire.TraceLine // lines grouped by session, in order of first appearance
	Truncated bool
}

func newTracePage(f web.Fields) *tracePage {
	return &tracePage{Title: "Trace sessions", Current: "cluster", Fields: f, Times: traceDurations}
}

func showTraceForm(req *web.Request) error {
	return req.Render("trace", newTracePage(web.NewFields("account", req.Query("account"), "client", req.Query("client"), "address", req.Query("address"), "for", "10s")))
}

func traceSessions(req *web.Request) error {
	p := newTracePage(req.PostedFields())
	q := wire.TraceQuery{Account: req.Form("account"), Client: req.Form("client"), Address: req.Form("address"), For: req.Form("for")}
	if !slices.Contains(traceDurations, q.For) {
		q.For = traceDurations[0]
	}
	n := 0
	for l, err := range req.API.Trace(req.Ctx, q) {
		if err == nil && n == 0 && q.Account != "" && req.Form("try") != "" { // the trace is now active
			_, err = req.API.RetryQueue(req.Ctx, "account/"+q.Account)
		}
		if err != nil {
			return req.RenderFormError("trace", p, &p.Fields, err, "client", "address", "account")
		}
		if n++; n > maxTraceLines {
			p.Truncated = true
			break
		}
		p.add(l)
	}
	p.Done = true
	return req.Render("trace", p)
}

// add appends a trace line to its session, or to the notes if it has no session.
func (p *tracePage) add(l wire.TraceLine) {
	i := slices.IndexFunc(p.Sessions, func(s []wire.TraceLine) bool { return s[0].Node == l.Node && s[0].Session == l.Session })
	switch {
	case l.Kind == wire.TraceEnd:
	case l.Session == 0:
		p.Notes = append(p.Notes, l)
	case i < 0:
		p.Sessions = append(p.Sessions, []wire.TraceLine{l})
	default:
		p.Sessions[i] = append(p.Sessions[i], l)
	}
}

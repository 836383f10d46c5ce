package staff

import (
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// The SMTP sessions that are open, and what is said in some of them.
func livePages(s *web.Site) {
	s.HandleStaff("GET /sessions", sessionsPage)
	s.HandleOperatorForm("/sessions/trace", tracePage, traceSessions)
}

// tracedLines are shown on a page; then the trace ends.
const tracedLines = 2000

// traceTimes can be chosen: a browser waits that long for the page.
var traceTimes = []string{"5s", "10s", "20s"}

type sessionsPageData struct {
	web.Frame
	Live     wire.Live
	Sessions []wire.LiveSession
	Open     int
}

func sessionsPage(v *web.Request) error {
	live, err := v.API.Live(v.Ctx)
	if err != nil {
		return err
	}
	p := &sessionsPageData{Frame: web.Frame{Title: "Sessions", Current: "cluster"}, Live: live}
	for _, n := range live.Nodes {
		p.Sessions, p.Open = append(p.Sessions, n.Sessions...), p.Open+n.In+n.Out
	}
	slices.SortStableFunc(p.Sessions, func(a, b wire.LiveSession) int { return a.Since.Compare(b.Since) })
	return v.Render("sessions", p)
}

type tracePageData struct {
	web.Frame
	Fields   web.Fields
	Times    []string
	Done     bool
	Notes    []wire.TraceLine   // about nodes, and lines that were dropped
	Sessions [][]wire.TraceLine // each begins with its first line that was seen
	Cut      bool
}

func newTrace(f web.Fields) *tracePageData {
	return &tracePageData{Frame: web.Frame{Title: "Trace sessions", Current: "cluster"}, Fields: f, Times: traceTimes}
}

func tracePage(v *web.Request) error {
	return v.Render("trace", newTrace(web.NewFields("account", v.Query("account"), "client", v.Query("client"), "address", v.Query("address"), "for", "10s")))
}

func traceSessions(v *web.Request) error {
	p := newTrace(v.PostedFields())
	q := wire.TraceQuery{Account: v.Form("account"), Client: v.Form("client"), Address: v.Form("address"), For: v.Form("for")}
	if !slices.Contains(traceTimes, q.For) {
		q.For = traceTimes[0]
	}
	n := 0
	for l, err := range v.API.Trace(v.Ctx, q) {
		if err == nil && n == 0 && q.Account != "" && v.Form("try") != "" { // the trace has begun
			_, err = v.API.RetryQueue(v.Ctx, "account/"+q.Account)
		}
		if err != nil {
			return v.RenderFormError("trace", p, &p.Fields, err, "client", "client:", "address", "address:", "account", "no account")
		}
		if n++; n > tracedLines {
			p.Cut = true
			break
		}
		p.add(l)
	}
	p.Done = true
	return v.Render("trace", p)
}

// add puts a line to those of its session.
func (p *tracePageData) add(l wire.TraceLine) {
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

package portal

import (
	"slices"

	"bsmtpd/api/wire"
)

// The SMTP sessions that are open, and what is said in some of them.
func (s *Server) livePages() {
	s.office("GET /sessions", sessionsPage)
	s.change("/sessions/trace", tracePage, traceSessions)
}

// tracedLines are shown on a page; then the trace ends.
const tracedLines = 2000

// traceTimes can be chosen: a browser waits that long for the page.
var traceTimes = []string{"5s", "10s", "20s"}

type sessionsPageData struct {
	Frame
	Live     wire.Live
	Sessions []wire.LiveSession
	Open     int
}

func sessionsPage(v *visit) error {
	live, err := v.api.Live(v.ctx)
	if err != nil {
		return err
	}
	p := &sessionsPageData{Frame: Frame{Title: "Sessions", Current: "cluster"}, Live: live}
	for _, n := range live.Nodes {
		p.Sessions, p.Open = append(p.Sessions, n.Sessions...), p.Open+n.In+n.Out
	}
	slices.SortStableFunc(p.Sessions, func(a, b wire.LiveSession) int { return a.Since.Compare(b.Since) })
	return v.show("sessions", p)
}

type tracePageData struct {
	Frame
	Fields   Fields
	Times    []string
	Done     bool
	Notes    []wire.TraceLine   // about nodes, and lines that were dropped
	Sessions [][]wire.TraceLine // each begins with its first line that was seen
	Cut      bool
}

func newTrace(f Fields) *tracePageData {
	return &tracePageData{Frame: Frame{Title: "Trace sessions", Current: "cluster"}, Fields: f, Times: traceTimes}
}

func tracePage(v *visit) error {
	return v.show("trace", newTrace(filled("account", v.query("account"), "client", v.query("client"), "address", v.query("address"), "for", "10s")))
}

func traceSessions(v *visit) error {
	p := newTrace(v.given())
	q := wire.TraceQuery{Account: v.form("account"), Client: v.form("client"), Address: v.form("address"), For: v.form("for")}
	if !slices.Contains(traceTimes, q.For) {
		q.For = traceTimes[0]
	}
	n := 0
	for l, err := range v.api.Trace(v.ctx, q) {
		if err == nil && n == 0 && q.Account != "" && v.form("try") != "" { // the trace has begun
			_, err = v.api.RetryQueue(v.ctx, "account/"+q.Account)
		}
		if err != nil {
			return v.again("trace", p, &p.Fields, err, "client", "client:", "address", "address:", "account", "no account")
		}
		if n++; n > tracedLines {
			p.Cut = true
			break
		}
		p.add(l)
	}
	p.Done = true
	return v.show("trace", p)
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

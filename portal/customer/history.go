package customer

import (
	"net/url"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const waysShown = 50 // of the history on a page

type customerHistoryPage struct {
	web.Frame
	Q, Way, State string
	Rows          []wire.Told
	Next          string // address of what comes after these
	Begun         bool   // it is not the first part
}

func customerHistory(v *web.Request) error {
	p := &customerHistoryPage{Frame: web.Frame{Title: v.Text("menu.history"), Current: "history"},
		Q: v.Query("q"), Way: v.Query("way"), State: v.Query("state"), Begun: v.Query("after") != ""}
	if _, err := mail.ParseID(p.Q); err == nil { // as letters name messages
		return v.Redirect(v.Base + "/history/" + url.PathEscape(p.Q))
	}
	f := wire.HistoryFilter{Account: v.Login(), Whom: p.Q, Way: p.Way, State: p.State}
	found, err := v.API.HistoryTold(v.Ctx, f, v.Query("after"), waysShown)
	if err != nil {
		return err
	}
	if p.Rows = found.Rows; found.Next != "" {
		p.Next = further(v, found.Next)
	}
	return v.Render("customer-history", p)
}

// further is this page's address with another place to go on from.
func further(v *web.Request, after string) string {
	q := v.HTTP.URL.Query()
	q.Set("after", after)
	return v.HTTP.URL.Path + "?" + q.Encode()
}

// doer is how a customer knows who did something to his mail: a mail server by its name, and of us nobody's login.
func doer(v *web.Request, e *wire.HistoryEvent) string {
	if who, ok := himself(v, e.By); ok {
		return who
	}
	kind, name, _ := strings.Cut(e.By, "/")
	switch {
	case e.By == "":
		return ""
	case e.What == "collected" || e.What == "deleted": // he himself: by what, and from where
		if protocol, address, ok := strings.Cut(e.By, " from "); ok {
			return v.Text("way.client", "protocol", protocol, "address", address)
		}
		return e.By
	case kind == "reader":
		return name
	case !isUser(e.By) && slices.Contains(byServers, e.What):
		return e.By
	}
	return v.Text("way.us")
}

// adminSocket is the actor recorded for a command whose system user is unknown.
const adminSocket = "admin.sock"

// isUser reports whether an actor is a user or an API token, as opposed to a mail server.
func isUser(actor string) bool {
	return actor == adminSocket || strings.ContainsAny(actor, "/@") || strings.HasPrefix(actor, "token:")
}

// byServers are the events that a mail server makes, if nobody here does.
var byServers = []string{"delivered", "returned", "forwarded", "copied"}

type customerWayPage struct {
	web.Frame
	Row   wire.HistoryRow
	Steps []step
	Kept  bool // it is in quarantine
}

// step is one station of a message's way.
type step struct {
	At    time.Time
	Name  string // of a sentence below "way."
	By    string
	To    string
	Said  string
	Times int64 // it happened so often
	Wrong bool
	Next  bool // it is still to come
}

func customerWay(v *web.Request) error {
	way, err := v.API.Way(v.Ctx, v.HTTP.PathValue("id"))
	if err != nil {
		return err
	}
	row := way.Rows[0]
	p := &customerWayPage{Frame: web.Frame{Title: v.Text("way.title"), Current: "history"}, Row: row, Kept: row.State == "quarantined"}
	came := step{At: row.Time, Name: "came", By: row.Client, To: strings.Join(row.Recipients, ", ")}
	switch {
	case row.PutOff():
		came.Name, came.Said = "put-off", v.LocalReply(row.Reply)
	case row.State == "refused":
		came.Name, came.Said, came.Wrong = "refused", v.LocalReply(row.Reply), true
		if row.Times > 1 {
			came.Name = "refused-often"
		}
	case row.Sent:
		came.Name = "sent"
	}
	for _, t := range row.Tries {
		if t.What == "put-off" {
			p.Steps = append(p.Steps, step{At: t.Time, Name: "put-off-before", Said: v.LocalReply(t.Words), Times: t.Times})
		}
	}
	p.Steps = append(p.Steps, came)
	if row.Verdict == "quarantine" && !slices.ContainsFunc(row.Events, func(e wire.HistoryEvent) bool { return e.What == "quarantined" }) {
		p.Steps = append(p.Steps, step{At: row.Time, Name: "quarantined"})
	}
	events := slices.Concat(row.Events, row.Holds)
	if row.State != "waiting" {
		for _, t := range row.Tries {
			if t.What == "tried" {
				events = append(events, t)
			}
		}
	}
	slices.SortStableFunc(events, func(a, b wire.HistoryEvent) int { return a.Time.Compare(b.Time) })
	for _, e := range events {
		s := step{At: e.Time, Name: e.What, By: doer(v, &e), To: strings.Join(e.Recipients, ", "), Said: eventText(v, &e), Wrong: e.What == "returned" || e.What == "expired" || e.What == "tried"}
		if row.Sent && e.What == "delivered" {
			s.Name = "delivered-there"
		}
		if e.What == "returned" && isUser(e.By) {
			s.Name = "canceled"
		} else if e.What == "returned" && (e.By == "" || strings.HasPrefix(e.Words, "4")) { // nobody has refused it for good
			s.Name = "given-up"
		}
		p.Steps = append(p.Steps, s)
	}
	if row.State == "waiting" && !row.InMailbox {
		next := step{Next: true, Name: "waits"}
		if q, err := v.API.Queue(v.Ctx, "account/"+string(v.Login())); err == nil && !row.Sent { // there is more to say
			if next.At = q.NextAttempt; !next.At.IsZero() {
				next.Name = "next"
			}
		}
		for _, t := range row.Tries {
			if t.What == "tried" {
				p.Steps = append(p.Steps, step{At: t.Time, Name: "tried", Said: v.Diagnostic(t.Words), Times: t.Times, Wrong: true})
			}
		}
		p.Steps = append(p.Steps, next)
	}
	return v.Render("customer-way", p)
}

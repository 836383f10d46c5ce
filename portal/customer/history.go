package customer

import (
	"cmp"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const historyPageSize = 50 // rows per page

// historyPage is the template data for the message history.
type historyPage struct {
	web.Frame
	Q, Direction, State string
	MessageID, Subject  string
	Rows                []wire.MergedHistoryRow
	Next                string     // URL of the next page; empty on the last page
	First               string     // URL of the first page; empty on that page
	Fields              web.Fields // the dates, and the error of the search form
}

func showHistory(req *web.Request) error {
	p := &historyPage{Title: req.Text("menu.history"), Current: "history",
		Q: req.Query("q"), Direction: req.Query("way"), State: req.Query("state"), MessageID: req.Query("message_id"), Subject: req.Query("subject"),
		Fields: web.NewFields("since", req.Query("since"), "until", req.Query("until"))}
	if _, err := mail.ParseID(p.Q); err == nil { // a queue ID, as quoted in notifications
		return req.Redirect(req.Base + "/history/" + url.PathEscape(p.Q))
	}
	f := wire.HistoryFilter{Account: req.Login(), Whom: p.Q, Way: p.Direction, State: p.State, MessageID: p.MessageID, Subject: p.Subject}
	var err error
	switch f.Since, f.Until, err = req.Period(); {
	case err != nil:
		return req.RenderFormError("customer-history", p, &p.Fields, err)
	case p.MessageID == "" && isKnownMessageID(req, p.Q) && !hasHistory(req, f): // it looks like an address
		q := req.HTTP.URL.Query()
		q.Del("q")
		q.Set("message_id", p.Q)
		return req.Redirect(req.Base + "/history?" + q.Encode())
	case req.WantsCSV():
		err = req.ExportHistory(f)
	default:
		err = renderHistory(req, p, f)
	}
	if err != nil && mail.KindOf(err) == mail.Invalid {
		return req.RenderFormError("customer-history", p, &p.Fields, mail.Fail(mail.Invalid, req.ErrorText(err)))
	}
	return err
}

func renderHistory(req *web.Request, p *historyPage, f wire.HistoryFilter) error {
	found, err := req.API.MergedHistory(req.Ctx, f, req.Query("after"), historyPageSize)
	if err != nil {
		return err
	}
	if req.Query("after") != "" {
		p.First = nextPageURL(req, "")
	}
	if p.Rows = found.Rows; found.Next != "" {
		p.Next = nextPageURL(req, found.Next)
	}
	return req.Render("customer-history", p)
}

// isKnownMessageID reports whether the customer's history has a message with the Message-ID text.
func isKnownMessageID(req *web.Request, text string) bool {
	return text != "" && hasHistory(req, wire.HistoryFilter{Account: req.Login(), MessageID: text})
}

// hasHistory reports whether a history entry matches f.
func hasHistory(req *web.Request, f wire.HistoryFilter) bool {
	rows, _, _ := web.Collect(req.API.History(req.Ctx, f, web.ClientPage("", 1)), 1)
	return len(rows) > 0
}

// nextPageURL returns the current URL with its cursor set to after. An empty cursor selects the first page.
func nextPageURL(req *web.Request, after string) string {
	q := req.HTTP.URL.Query()
	if q.Set("after", after); after == "" {
		q.Del("after")
	}
	return req.HTTP.URL.Path + "?" + q.Encode()
}

// actorLabel returns the label that a customer sees for the actor of a history event. Mail servers are shown by
// name. Staff and tokens are shown only as the provider.
func actorLabel(req *web.Request, e *wire.HistoryEvent) string {
	if label, ok := customerLabel(req, e.By); ok {
		return label
	}
	kind, name, _ := strings.Cut(e.By, "/")
	switch {
	case e.By == "" || e.IsEviction():
		return ""
	case e.What == "collected" || e.What == "deleted": // the customer did this; show the protocol and IP address
		if protocol, address, ok := splitClient(e.By); ok {
			return req.Text("timeline.client", "protocol", protocol, "address", address)
		}
		return e.By
	case kind == "reader":
		return name
	case !isUser(e.By) && slices.Contains(serverEvents, e.What):
		return e.By
	}
	return req.Text("timeline.provider")
}

// splitClient splits the actor of a mailbox session, which starts with the protocol and ends with the client's IP address.
func splitClient(actor string) (protocol, address string, ok bool) {
	words := strings.Fields(actor)
	if len(words) < 2 {
		return "", "", false
	}
	address = words[len(words)-1]
	_, err := netip.ParseAddr(address)
	return words[0], address, err == nil
}

// adminSocket is the actor recorded for a command whose system user is unknown.
const adminSocket = "admin.sock"

// isUser reports whether an actor is a user or an API token, as opposed to a mail server.
func isUser(actor string) bool {
	return actor == adminSocket || strings.ContainsAny(actor, "/@") || strings.HasPrefix(actor, "token:")
}

// serverEvents lists the history events whose actor, unless it is a user, is a mail server.
var serverEvents = []string{"delivered", "returned", "forwarded", "copied", "unconfirmed"}

// timelinePage is the template data for the history of one message.
type timelinePage struct {
	web.Frame
	Row         wire.HistoryRow
	Steps       []timelineStep
	Quarantined bool // the message is currently in the user's quarantine

	InUsersMailbox bool // an owner is viewing a message in a user mailbox
}

// CanDelete reports whether the user may delete the message, which is held for a virus.
func (p *timelinePage) CanDelete() bool {
	isOwner := p.Me.Role == "customer" && !p.ViewingAsCustomer
	return isOwner && p.Row.Virus != ""
}

// timelineStep is one event in a message's timeline.
type timelineStep struct {
	At      time.Time
	Name    string // catalog key without the prefix "timeline."
	By      string
	To      string
	Reply   string
	Count   int64 // number of occurrences
	Failed  bool
	Pending bool // the step has not happened yet
}

// reasonWithoutCallout returns a message's reason without its last part, if that quotes a callout refusal. The page
// shows the refusal separately.
func reasonWithoutCallout(row *wire.HistoryRow) string { //textmatch: layout
	rest, ok := strings.CutSuffix(row.Reason, row.Callout)
	if !ok || row.Callout == "" {
		return row.Reason
	}
	return rest[:max(strings.LastIndex(rest, "; "), 0)]
}

// isUndeliverable reports whether an event is a bounce without a permanent rejection.
func isUndeliverable(e *wire.HistoryEvent) bool { //textmatch: the class of an SMTP reply code
	if e.What != "returned" {
		return false
	}
	return e.By == "" || strings.HasPrefix(e.Words, "4")
}

func showTimeline(req *web.Request) error {
	history, err := req.API.MessageHistory(req.Ctx, req.HTTP.PathValue("id"))
	if err != nil {
		return err
	}
	login := mail.Login(cmp.Or(req.Query("mailbox"), string(req.Login()))) // an owner also gets the rows of its user mailboxes
	row := history.Rows[max(0, slices.IndexFunc(history.Rows, func(r wire.HistoryRow) bool { return r.Account == login }))]
	row.Reason = reasonWithoutCallout(&row)
	p := &timelinePage{Title: req.Text("timeline.title"), Current: "history", Row: row}
	hasOwnCopy := row.Account == req.Login() && len(row.RecipientsWithEvent("forwarded")) < len(row.Recipients)
	p.Quarantined = row.State == "quarantined" && hasOwnCopy
	p.InUsersMailbox = row.InMailbox && row.Account != req.Login()
	arrival := timelineStep{At: row.Time, Name: "received", By: row.Client, To: strings.Join(row.Recipients, ", ")}
	switch {
	case row.IsDeferred():
		arrival.Name, arrival.Reply = "put-off", req.TranslateReply(row.Reply)
	case row.State == "refused":
		arrival.Name, arrival.Reply, arrival.Failed = "refused", req.TranslateReply(row.Reply), true
		if row.Times > 1 {
			arrival.Name = "refused-often"
		}
	case row.Sent:
		arrival.Name = "sent"
	}
	for _, t := range row.Tries {
		if t.What == "put-off" {
			p.Steps = append(p.Steps, timelineStep{At: t.Time, Name: "deferred-earlier", Reply: req.TranslateReply(t.Words), Count: t.Times})
		}
	}
	p.Steps = append(p.Steps, arrival)
	if row.Verdict == "quarantine" && !slices.ContainsFunc(row.Events, func(e wire.HistoryEvent) bool { return e.What == "quarantined" }) {
		p.Steps = append(p.Steps, timelineStep{At: row.Time, Name: "quarantined"})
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
		s := timelineStep{At: e.Time, Name: e.What, By: actorLabel(req, &e), To: strings.Join(e.Recipients, ", "), Reply: eventText(req, &e), Failed: e.What == "returned" || e.What == "expired" || e.What == "tried"}
		if e.IsEviction() {
			s.Name = "evicted"
		}
		if row.Sent && e.What == "delivered" {
			s.Name = "delivered-outbound"
		}
		if e.What == "returned" && isUser(e.By) {
			s.Name = "canceled"
		} else if e.Meaning == "withheld" {
			s.Name = "not-returned"
			s.Reply = e.Quote
		} else if isUndeliverable(&e) {
			s.Name = "undeliverable"
		}
		p.Steps = append(p.Steps, s)
	}
	if row.State == "waiting" && !row.InMailbox {
		next := timelineStep{Pending: true, Name: "awaiting-retry"}
		// optional: add the time of the next attempt
		if q, err := req.API.Queue(req.Ctx, "account/"+string(req.Login())); err == nil && !row.Sent {
			if next.At = q.NextAttempt; !next.At.IsZero() {
				next.Name = "next"
			}
		}
		for _, t := range row.Tries {
			if t.What == "tried" {
				p.Steps = append(p.Steps, timelineStep{At: t.Time, Name: "tried", Reply: req.TranslateDiagnostic(t.Words, t.Failure), Count: t.Times, Failed: true})
			}
		}
		if !row.OnHold {
			p.Steps = append(p.Steps, next)
		}
	}
	return req.Render("customer-history-message", p)
}

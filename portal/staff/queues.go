package staff

import (
	"cmp"
	"math"
	"net/url"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// queuePageSize is the number of queues or messages per page.
const queuePageSize = 50

// queueFilter holds the query parameters of the Queues page.
type queueFilter struct {
	By, Name, Reason, Older, Search, Sort string // for the lists of queues, senders and clients

	Queue, Sender, To, Client, Younger, State, Rule, HeldFor string // for the list of messages
	Account, Way, SentBy                                     string // likewise
}

func requestedQueueFilter(req *web.Request) queueFilter {
	f := parseQueueFilter(req.Query)
	if f.By != "sender" && f.By != "client" && f.By != "message" {
		f.By = "queue"
	}
	return f
}

// parseQueueFilter reads every field of the filter. Both the list and the actions on the listed mail use it.
func parseQueueFilter(value func(name string) string) queueFilter {
	return queueFilter{By: value("by"), Name: value("name"), Reason: value("why"), Older: value("older"), Search: value("words"), Sort: value("sort"),
		Queue: value("queue"), Sender: value("sender"), To: value("to"), Client: value("client"), Younger: value("younger"), State: value("state"), Rule: value("rule"),
		HeldFor: value("held_for"), Account: value("account"), Way: value("way"), SentBy: value("sent_by")}
}

// values returns the non-empty fields of the filter as query parameters.
func (f *queueFilter) values() url.Values {
	q := url.Values{}
	for name, value := range map[string]string{"by": f.By, "name": f.Name, "why": f.Reason, "older": f.Older, "words": f.Search, "sort": f.Sort,
		"queue": f.Queue, "sender": f.Sender, "to": f.To, "client": f.Client, "younger": f.Younger, "state": f.State, "rule": f.Rule,
		"held_for": f.HeldFor, "account": f.Account, "way": f.Way, "sent_by": f.SentBy} {
		if value != "" {
			q.Set(name, value)
		}
	}
	return q
}

// messageFilter converts the filter to its API form.
func (f *queueFilter) messageFilter() wire.Filter {
	rule, err := strconv.ParseUint(f.Rule, 10, 64)
	if f.Rule != "" && (err != nil || rule == 0) {
		rule = math.MaxInt32 // an invalid rule number must match nothing; 0 would match all mail
	}
	sender := f.Sender
	if sender != wire.UnknownSender {
		sender = web.AddressPattern(sender)
	}
	return wire.Filter{Queue: f.Queue, Sender: sender, Recipient: web.AddressPattern(f.To), Whom: f.Client,
		MinAge: f.Older, MaxAge: f.Younger, State: f.State, Rule: rule, HeldFor: f.HeldFor,
		Account: mail.Login(f.Account), Way: f.Way, SentBy: f.SentBy}
}

// AllField returns the name of the form field that selects all matches. During an upgrade, the form may be submitted to
// a 1.2.0 node, which ignores the conditions that it lacks. Under the other name, it selects nothing instead of all mail.
func (f queueFilter) AllField() string {
	if f.Account+f.Way+f.SentBy+f.HeldFor != "" {
		return fieldAllMatches
	}
	return fieldAll
}

// SelectsHeldOutbound reports whether the list has only one customer's held outbound mail, of which support can release spam.
func (f queueFilter) SelectsHeldOutbound() bool {
	namesCustomer := f.Way != "" && f.Account != ""
	return f.State == wire.StateHold && (namesCustomer || f.SentBy != "")
}

// queuesPage is the template data of the Queues page.
type queuesPage struct {
	web.Frame
	Filter  queueFilter
	Page    wire.QueuesPage
	Rows    []queueRow
	Mail    []mailRow
	Next    string // URL of the next page
	Ages    []string
	Reasons []selectOption
	Hidden  url.Values // hidden fields of the form that acts on selected rows
	Error   string
}

// selectOption is an option of an HTML select element.
type selectOption struct{ Value, Text string }

// queueRow summarizes the queued mail of one queue, sender domain or client.
type queueRow struct {
	wire.QueueAge
	Short, Link string
	State       badge
	Quota       badge
}

// mailRow is one message in one queue.
type mailRow struct {
	wire.QueueRow
	To      []string
	Reason  string
	Arrived time.Time
	State   badge
}

// reasonBadges maps the reasons why a queue is waiting to status badges.
var reasonBadges = map[string]badge{
	wire.WaitsHeld: {"on hold", "hold"}, wire.WaitsRefused: {"rejecting all mail", "wrong"}, wire.WaitsOffline: {"offline", ""}, wire.WaitsTimeout: {"failing", "wrong"},
	wire.WaitsClosed: {"failing", "wrong"}, wire.WaitsDeferred: {"deferred", "look"}, wire.WaitsDenied: {"rejected", "wrong"}, wire.WaitsFailing: {"failing", "wrong"},
	wire.WaitsStorage: {"unreadable", "wrong"}, wire.WaitsPushing: {"delivering", "busy"}, wire.WaitsMailbox: {"mailbox", ""}, wire.WaitsDue: {"due", ""},
}

var reasonOrder = []string{wire.WaitsOffline, wire.WaitsTimeout, wire.WaitsClosed, wire.WaitsFailing, wire.WaitsDeferred, wire.WaitsDenied, wire.WaitsRefused, wire.WaitsStorage, wire.WaitsHeld, wire.WaitsPushing, wire.WaitsMailbox, wire.WaitsDue}

func queueLink(name string) string {
	kind, rest, _ := strings.Cut(name, "/")
	return "/queues/" + url.PathEscape(kind) + "/" + url.PathEscape(rest)
}

func showQueues(req *web.Request) error {
	p := &queuesPage{Title: "Queues", Current: "queues", Filter: requestedQueueFilter(req)}
	for _, reason := range reasonOrder {
		p.Reasons = append(p.Reasons, selectOption{reason, reasonLabels[reason]})
	}
	p.Hidden = p.Filter.values()
	var err error
	if p.Filter.By == "message" {
		err = p.listMail(req)
	} else {
		err = p.listQueues(req)
	}
	if err == nil {
		return req.Render("queues", p)
	}
	if kind := mail.KindOf(err); kind == mail.Invalid || kind == mail.NotFound { // a mistake in the filter
		p.Error = err.Error()
		return req.RenderStatus("queues", wire.StatusOf(kind), p)
	}
	return err
}

// Sorted returns the URL of the same list in the given sort order.
func (p *queuesPage) Sorted(by string) string {
	f := p.Filter
	f.Sort = by
	return "/queues?" + f.values().Encode()
}

// Unfiltered reports whether no filter restricts the list.
func (p *queuesPage) Unfiltered() bool {
	return p.Filter == queueFilter{By: p.Filter.By, Sort: p.Filter.Sort}
}

// Stored reports whether the page lists mailboxes instead of queues.
func (p *queuesPage) Stored() bool { return len(p.Rows) > 0 && p.Rows[0].Why == wire.WaitsMailbox }

func (p *queuesPage) listQueues(req *web.Request) (err error) {
	f := &p.Filter
	p.Page, err = req.API.Waiting(req.Ctx, wire.QueuesView{By: f.By, Name: f.Name, Why: f.Reason, Older: f.Older, Words: f.Search, Sort: f.Sort, After: req.Query("after"), Limit: queuePageSize})
	if err != nil {
		return err
	}
	p.At = p.Page.At
	for _, r := range p.Page.Rows {
		row := queueRow{QueueAge: r, Short: r.Name, State: reasonBadges[r.Why]}
		if r.Trying {
			row.State.Label = "retrying after failure"
		}
		switch f.By {
		case "sender":
			sender := "@" + r.Name
			if r.Name == wire.NullSender {
				sender = "<>"
			}
			row.Link = "/queues?" + url.Values{"by": {"message"}, "state": {wire.StateQueued}, "sender": {sender}}.Encode()
		case "client":
			if r.Name == wire.NoClient {
				row.Short = "this server"
				row.Link = "/queues?" + url.Values{"by": {"message"}, "state": {wire.StateQueued}, "sender": {"<>"}}.Encode()
				break
			}
			row.Link = "/queues?" + url.Values{"by": {"message"}, "state": {wire.StateQueued}, "client": {r.Name}}.Encode()
		default:
			row.Link = queueLink(r.Name)
			row.Short = cmp.Or(strings.TrimPrefix(r.Name, "account/"), r.Name)
		}
		switch {
		case r.Quota >= 95:
			row.Quota.Class = "wrong"
		case r.Quota >= 80:
			row.Quota.Class = "look"
		}
		p.Rows = append(p.Rows, row)
	}
	if p.Page.Next != "" {
		q := f.values()
		q.Set("after", p.Page.Next)
		p.Next = "/queues?" + q.Encode()
	}
	return nil
}

func (p *queuesPage) listMail(req *web.Request) (err error) {
	var cursor string
	p.Mail, cursor, err = loadMailRows(req, p.Filter.messageFilter(), req.Query("after"))
	if cursor != "" {
		q := p.Filter.values()
		q.Set("after", cursor)
		p.Next = "/queues?" + q.Encode()
	}
	return err
}

// loadMailRows reads one page of messages. It returns the cursor of the next page, or "" on the last page.
func loadMailRows(req *web.Request, f wire.Filter, after string) (out []mailRow, cursor string, err error) {
	for r, err := range req.API.Messages(req.Ctx, f, client.Page{After: after, Limit: queuePageSize + 1}) {
		if err != nil {
			return out, "", err
		}
		if len(out) == queuePageSize {
			end := &out[queuePageSize-1]
			return out, end.Queue + ":" + end.QueueID, nil
		}
		row := mailRow{QueueRow: r, Arrived: time.Unix(r.ArrivalTime, 0), State: stateBadges[r.QueueName]}
		for _, to := range r.Recipients {
			row.To = append(row.To, to.Address)
			row.Reason = cmp.Or(row.Reason, to.DelayReason)
		}
		if r.QueueName == wire.StateHold {
			row.Reason, row.Failures = "", 0 // the message waits because of the hold, not the last failure
		}
		row.Recipients = nil // the iterator reuses this slice for the next message
		out = append(out, row)
	}
	return out, "", nil
}

// queuePage is the template data of one queue's detail page.
type queuePage struct {
	web.Frame
	Name    string
	Short   string
	Queue   wire.QueueSummary
	Empty   bool
	State   badge
	Mail    []mailRow
	Next    string
	Rules   []wire.Rule // rules that hold or suspend mail in this queue
	Pushed  bool
	Command string
}

func showQueue(req *web.Request) error {
	kind, short := req.HTTP.PathValue("kind"), req.HTTP.PathValue("name")
	if kind == "quarantine" {
		return req.Redirect("/quarantine?" + url.Values{"account": {short}}.Encode())
	}
	p := &queuePage{Title: short, Current: "queues", Name: kind + "/" + short, Short: short, Pushed: kind != "mailbox"}
	var err error
	p.Queue, err = req.API.Queue(req.Ctx, p.Name)
	if mail.KindOf(err) == mail.NotFound && err != nil {
		if _, aerr := req.API.Account(req.Ctx, mail.Login(short)); kind == "out" || aerr != nil {
			return err
		}
		p.Empty = true
		return req.Render("queue", p)
	}
	if err != nil {
		return err
	}
	if p.Rules, err = web.Optional(req.API.Rules(req.Ctx, p.Name)); err != nil {
		return err
	}
	var cursor string
	p.Mail, cursor, err = loadMailRows(req, wire.Filter{Queue: p.Name}, req.Query("after"))
	for i := range p.Mail {
		if m := &p.Mail[i]; m.Reason == p.Queue.LastWords { // already shown for the whole queue
			m.Reason, m.Failures = "", 0
		}
	}
	if cursor != "" {
		p.Next = queueLink(p.Name) + "?" + url.Values{"after": {cursor}}.Encode()
	}
	return cmp.Or(err, req.Render("queue", p))
}

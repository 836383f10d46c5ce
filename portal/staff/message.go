package staff

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

type messagePage struct {
	web.Frame
	ID      string
	Message *wire.Message // nil: it waits nowhere, and is not kept
	Head    string        // its subject, or who wrote to whom
	Sender  string
	Arrived time.Time
	Size    int64
	Way     []wayStep
	To      []reached
	Verdict state // class and sentence
	Why     string
	Queues  []string
	Waits   bool // it can be held, returned and removed
	Held    bool
	Kept    bool // in quarantine
	Gone    bool // it was removed, and can be brought back
	May     bool
	f       web.Formatter
}

// wayStep is one thing that happened to a message.
type wayStep struct {
	At    time.Time
	Class string // "", wrong, or next: it has not happened yet
	Title string
	Text  string
	Said  string // others' words

	Fixes  []staffFix
	Advice string
}

// reached is how far a recipient is.
type reached struct {
	Address string
	State   state
}

func message(v *web.Request) error {
	p := &messagePage{Frame: web.Frame{Current: "history"}, ID: strings.ToUpper(v.HTTP.PathValue("id")), May: v.Me.Role == "operator", f: v.Site.Formatter(v.Lang)}
	m, err := v.API.Message(v.Ctx, p.ID)
	if err == nil {
		p.Message = &m
	} else if k := mail.KindOf(err); k != mail.NotFound && k != mail.Invalid { // a refused attempt has an ID of its own
		return err
	}
	past, herr := v.API.Way(v.Ctx, p.ID)
	if herr != nil && (p.Message == nil || mail.KindOf(herr) != mail.NotFound) {
		return herr
	}
	for i := range past.Rows {
		p.past(&past.Rows[i], len(past.Rows) > 1)
	}
	if p.Message != nil {
		p.present(len(past.Rows) == 0)
	}
	slices.SortStableFunc(p.Way, func(a, b wayStep) int {
		switch {
		case a.Class == "next" && b.Class != "next":
			return 1
		case a.Class != "next" && b.Class == "next":
			return -1
		}
		return a.At.Compare(b.At)
	})
	p.judge()
	if p.Head == "" && p.Sender != "" {
		p.Head = "Message from " + p.Sender
	}
	p.Head = cmp.Or(p.Head, "Rejected message")
	p.Title = p.Head
	return v.Render("message", p)
}

func (p *messagePage) reach(to []string, s state) {
	for _, address := range to {
		if i := slices.IndexFunc(p.To, func(r reached) bool { return r.Address == address }); i >= 0 {
			p.To[i].State = s
		} else {
			p.To = append(p.To, reached{address, s})
		}
	}
}

// verdicts say what the filter made of a message.
var verdicts = map[string]string{"accept": "Accepted by the filter", "tag": "Accepted and tagged by the filter", "quarantine": "Quarantined by the filter", "reject": "Rejected", "defer": "Deferred"}

// past adds what the history tells of one account.
func (p *messagePage) past(r *wire.HistoryRow, several bool) {
	p.Sender, p.Arrived, p.Size = r.Sender, r.Time, max(p.Size, r.Size)
	if len(p.Way) == 0 {
		came := wayStep{At: r.Time, Title: "Received from " + cmp.Or(r.Helo, r.Client, "an unknown server")}
		if r.Sent {
			came.Title = "Submitted by " + string(r.Account)
		}
		if r.Client != "" && r.Helo != "" {
			came.Text = "Client IP: " + r.Client
		}
		if r.Times > 1 {
			came.Title = fmt.Sprintf("%s tried %d times since %s", cmp.Or(r.Client, "A client"), r.Times, p.f.Clock(*r.First))
			came.Text = "Similar attempts are combined into one entry."
		}
		p.Way = append(p.Way, came)
	}
	judged := wayStep{At: r.Time, Title: verdicts[r.Verdict], Text: r.Reason, Said: r.Reply}
	if several {
		judged.Title += " for " + string(r.Account)
	}
	if r.Score != 0 {
		judged.Title += fmt.Sprintf(" (score %.1f)", r.Score)
	}
	if r.Verdict == "reject" {
		judged.Class = "wrong"
	}
	p.Way = append(p.Way, judged)
	switch {
	case r.Verdict == "reject":
		p.reach(r.Recipients, stateWords["refused"])
	case r.Verdict == "defer":
		p.reach(r.Recipients, stateWords[putOff])
	case r.Verdict == "quarantine":
		p.reach(r.Recipients, stateWords["quarantined"])
	default:
		p.reach(r.Recipients, stateWords["waiting"])
	}
	for _, e := range r.Events {
		p.event(r, &e)
	}
	for _, t := range r.Tries {
		if t.What == "put-off" { // how it was tried since stands with its queue
			s := wayStep{At: t.Time, Title: "Deferred", Said: t.Words}
			if t.Times > 1 {
				s.Text = fmt.Sprintf("Deferred %d times. Last response:", t.Times)
			}
			p.Way = append(p.Way, s)
		} else if t.Times == 0 {
			p.Way = append(p.Way, wayStep{At: t.Time, Title: "Delivery attempt failed", Text: "Last failure before delivery:", Said: t.Words, Class: "wrong"})
		}
	}
	for _, h := range r.Holds {
		p.Way = append(p.Way, wayStep{At: h.Time, Title: map[string]string{"held": "Put on hold", "let-go": "Released from hold"}[h.What], Text: "by " + web.NameOf(h.By), Said: h.Words})
	}
}

// happened are the events of the history, as phrases that precede the recipients.
var happened = map[string]struct {
	does  string
	state string
	wrong bool
}{
	"delivered": {"Delivered to", "delivered", false}, "returned": {"Bounced for", "returned", true}, "removed": {"Removed from the queue for", "removed", true},
	"restored": {"Restored for", "waiting", false}, "released": {"Released from quarantine for", "waiting", false},
	"expired": {"Expired in quarantine for", "expired", true}, "purged": {"Purged for", "removed", true},
	"quarantined": {"Quarantined for", "quarantined", true}, "forwarded": {"Forwarded for", "delivered", false}, "copied": {"Forwarded with a local copy for", "", false},
	"collected": {"Fetched by the customer for", "delivered", false}, "deleted": {"Deleted by the customer for", "removed", false},
}

func (p *messagePage) event(r *wire.HistoryRow, e *wire.HistoryEvent) {
	h := happened[e.What]
	to := e.Recipients
	if len(to) == 0 {
		to = r.Recipients
	}
	who := strings.Join(to, ", ")
	if len(to) > 3 {
		who = fmt.Sprintf("%s and %d others", to[0], len(to)-1)
	}
	s := wayStep{At: e.Time, Title: cmp.Or(h.does, e.What) + " " + who, Said: e.Words}
	if e.By != "" {
		s.Text = "by " + web.NameOf(e.By)
		if e.What == "delivered" {
			s.Text = "Server: " + e.By
		}
	}
	if h.wrong {
		s.Class = "wrong"
	}
	p.Way = append(p.Way, s)
	if h.state != "" {
		p.reach(to, stateWords[h.state])
	}
}

// present adds what the queues tell. alone: the history knows nothing of it, as of our own letters.
func (p *messagePage) present(alone bool) {
	m := p.Message
	p.Head = strings.TrimSpace(web.Plain(m.Subject))
	for i := range m.Rows {
		r := &m.Rows[i]
		p.Sender, p.Arrived, p.Size = r.Sender, r.Arrived, max(p.Size, r.MessageSize)
		if alone && i == 0 {
			p.Way = append(p.Way, wayStep{At: r.Arrived, Title: "Queued"})
		}
		var to []string
		why := ""
		for _, rcpt := range r.Recipients {
			to = append(to, rcpt.Address)
			why = cmp.Or(why, rcpt.DelayReason)
		}
		switch r.QueueName {
		case wire.StateTrash:
			p.Gone = true
			continue
		case wire.StateDeleted:
			p.Way = append(p.Way, wayStep{Class: "next", Title: "Deleted by the customer", Advice: "To restore it: bsmtpd queue requeue --deleted " + r.QueueID})
			continue
		case wire.StateQuarantine:
			p.Kept = true
			continue
		case wire.StateMailbox:
			p.reach(to, stateWords[wire.StateMailbox])
			p.Way = append(p.Way, wayStep{Class: "next", Title: "Stored in the mailbox of " + string(r.Account)})
			continue
		}
		p.Waits = true
		p.Queues = append(p.Queues, r.Queue)
		p.waiting(r, to, why)
	}
}

// waiting tells of a message that is to be pushed: the last attempt, and the next.
func (p *messagePage) waiting(r *wire.MessageInfo, to []string, why string) {
	var q *wire.QueueSummary
	for _, one := range p.Message.Queues {
		if one.Queue == r.Queue {
			q = one
		}
	}
	p.reach(to, state{"queued", "look"})
	if q != nil && !q.LastAttempt.IsZero() && q.LastAttempt.After(r.Arrived) && why != "" {
		s := wayStep{At: q.LastAttempt, Class: "wrong", Title: "Delivery to " + strings.Join(to, ", ") + " failed", Said: why}
		if n := r.Tries(); n != "0" && n != "1" {
			s.Text = "Attempts: " + n + ". Last response:"
		}
		if q.Account != "" {
			s.Fixes = []staffFix{staffLink("View customer", customerPath(q.Account))}
			s.Advice = "To diagnose the problem: bsmtpd account explain " + string(q.Account)
		}
		p.Way = append(p.Way, s)
		p.Why = why
	}
	next := wayStep{Class: "next", Title: "Next attempt starts shortly"}
	switch hold := cmp.Or(r.Hold, holdOf(q)); {
	case r.QueueName == wire.StateActive:
		next.Title = "Delivery in progress"
		p.reach(to, stateWords[wire.StateActive])
	case r.QueueName == wire.StateHold:
		p.Held = r.Hold != nil
		next.Title = "On hold until released"
		if hold != nil {
			next.Title = "Put on hold by " + web.NameOf(hold.By)
			next.Text = hold.Reason
		}
		next.Fixes = []staffFix{staffLink("View queue", queueLink(r.Queue))} // for a queue hold, suspension or rule
		// A release by ID affects the copies in all queues.
		if p.Held && p.May && len(p.Message.Rows) == 1 {
			next.Fixes = slices.Insert(next.Fixes, 0, operatorLink("Release…", "/confirm?do=release&id="+r.QueueID))
			next.Advice = "To release it: bsmtpd queue release " + r.QueueID
		}
		p.reach(to, stateWords[wire.StateHold])
	case r.NextAttempt > 0:
		next.At, next.Title = time.Unix(r.NextAttempt, 0), "Next attempt"
		if r.Account != "" {
			next.Text = "Delivery also starts as soon as the customer comes online. Inbound mail expires only if its domain has a queue lifetime."
		}
	}
	if !r.Expires.IsZero() && r.QueueName != wire.StateHold { // held mail has no end
		next.Text = strings.TrimSpace(next.Text + " Bounces if not delivered by " + p.f.Clock(r.Expires) + ".")
	}
	p.Way = append(p.Way, next)
}

func holdOf(q *wire.QueueSummary) *wire.Hold {
	if q == nil {
		return nil
	}
	return q.Hold
}

// judge says in a sentence where it is.
func (p *messagePage) judge() {
	done, other := 0, state{}
	for _, r := range p.To {
		if r.State.Class == "ok" {
			done++
		} else if other.Word == "" {
			other = r.State
		}
	}
	all := len(p.To)
	switch {
	case all == 0:
	case done == all && all == 1:
		p.Verdict = state{"Delivered.", "ok"}
	case done == all:
		p.Verdict = state{fmt.Sprintf("Delivered to all %s recipients.", count(all)), "ok"}
	case done > 0:
		p.Verdict = state{fmt.Sprintf("Delivered to %d of %d recipients. Others: %s.", done, all, other.Word), "look"}
	case other.Class == "wrong":
		p.Verdict = state{capital(other.Word) + ".", "wrong"}
	default:
		p.Verdict = state{capital(other.Word) + ".", "look"}
	}
}

type textPage struct {
	web.Frame
	ID     string
	Part   string // what is open; empty: nothing yet
	Text   string
	May    bool
	Cut    bool
	Header bool
}

// maxShown bounds what is shown of a message: a browser has to bear it.
const maxShown = 128 << 10

func textQuestion(v *web.Request) error {
	return v.Render("text", &textPage{Frame: web.Frame{Title: "Open message?", Current: "history"}, ID: v.HTTP.PathValue("id"), May: v.Me.Role == "operator"})
}

// openText shows a text in the answer to the form itself: no address leads to it.
func openText(v *web.Request) error {
	p := &textPage{Frame: web.Frame{Title: "Message content", Current: "history"}, ID: v.HTTP.PathValue("id"), Part: v.Form("part"), May: true}
	var b bounded
	var err error
	if p.Header = p.Part == "header"; p.Header {
		err = v.API.Body(v.Ctx, &b, p.ID, true)
	} else {
		p.Part = "text"
		err = v.API.Text(v.Ctx, &b, p.ID)
	}
	if err != nil {
		return err
	}
	var lines []string
	for line := range strings.SplitSeq(strings.ToValidUTF8(b.String(), "\uFFFD"), "\n") {
		lines = append(lines, web.Plain(strings.TrimSuffix(line, "\r")))
	}
	p.Text, p.Cut = strings.Join(lines, "\n"), b.cut
	return v.RenderStatus("text", http.StatusOK, p)
}

// bounded keeps the first bytes of what is written to it.
type bounded struct {
	bytes.Buffer
	cut bool
}

// Write implements io.Writer.
func (b *bounded) Write(p []byte) (int, error) {
	n := min(len(p), maxShown-b.Len())
	b.cut = b.cut || n < len(p)
	b.Buffer.Write(p[:n])
	return len(p), nil
}

package portal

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
)

type messagePage struct {
	Frame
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
	f       forms
}

// wayStep is one thing that happened to a message.
type wayStep struct {
	At    time.Time
	Class string // "", wrong, or next: it has not happened yet
	Title string
	Text  string
	Said  string // others' words
}

// reached is how far a recipient is.
type reached struct {
	Address string
	State   state
}

func message(v *visit) error {
	p := &messagePage{Frame: Frame{Current: "history"}, ID: strings.ToUpper(v.r.PathValue("id")), May: v.me.Role == "operator", f: v.s.forms(v.lang)}
	m, err := v.api.Message(v.ctx, p.ID)
	if err == nil {
		p.Message = &m
	} else if k := mail.KindOf(err); k != mail.NotFound && k != mail.Invalid { // a refused attempt has an ID of its own
		return err
	}
	past, herr := v.api.Way(v.ctx, p.ID)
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
		p.Head = "Mail from " + p.Sender
	}
	p.Head = cmp.Or(p.Head, "Mail that was refused")
	p.Title = p.Head
	return v.show("message", p)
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
var verdicts = map[string]string{"accept": "The filter let it pass", "tag": "The filter let it pass, and marked it", "quarantine": "The filter keeps it in quarantine", "reject": "It was refused", "defer": "Its sender was asked to come again"}

// past adds what the history tells of one account.
func (p *messagePage) past(r *wire.HistoryRow, several bool) {
	p.Sender, p.Arrived, p.Size = r.Sender, r.Time, max(p.Size, r.Size)
	if len(p.Way) == 0 {
		came := wayStep{At: r.Time, Title: cmp.Or(r.Helo, r.Client, "A server") + " brought it"}
		if r.Sent {
			came.Title = string(r.Account) + " sent it to others"
		}
		if r.Client != "" && r.Helo != "" {
			came.Text = "from " + r.Client
		}
		if r.Times > 1 {
			came.Title = fmt.Sprintf("%s tried %d times since %s", cmp.Or(r.Client, "Somebody"), r.Times, p.f.clock(*r.First))
			came.Text = "They were too many of one kind to be written down one by one."
		}
		p.Way = append(p.Way, came)
	}
	judged := wayStep{At: r.Time, Title: verdicts[r.Verdict], Text: r.Reason, Said: r.Reply}
	if several {
		judged.Title += ", for " + string(r.Account)
	}
	if r.Score != 0 {
		judged.Title += fmt.Sprintf(": %.1f points", r.Score)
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
			s := wayStep{At: t.Time, Title: "Its sender was asked to come again", Said: t.Words}
			if t.Times > 1 {
				s.Text = fmt.Sprintf("%d times since then; this is what was said at the last", t.Times)
			}
			p.Way = append(p.Way, s)
		} else if t.Times == 0 {
			p.Way = append(p.Way, wayStep{At: t.Time, Title: "It was tried, and not taken", Text: "the last time before it got there", Said: t.Words, Class: "wrong"})
		}
	}
	for _, h := range r.Holds {
		p.Way = append(p.Way, wayStep{At: h.Time, Title: map[string]string{"held": "It was held", "let-go": "It was no longer held"}[h.What], Text: "by " + nameOf(h.By), Said: h.Words})
	}
}

// happened are the events of the history, as sentences behind who they are about.
var happened = map[string]struct {
	does  string
	state string
	wrong bool
}{
	"delivered": {"has it", "delivered", false}, "returned": {"could not get it, and its sender was told", "returned", true}, "removed": {"will not get it: it was removed", "removed", true},
	"restored": {"may get it after all: it was brought back", "waiting", false}, "released": {"may get it: it was released from quarantine", "waiting", false},
	"expired": {"did not get it: its time in quarantine was over", "expired", true}, "purged": {"will never get it: it was purged", "removed", true},
	"quarantined": {"does not get it: it is kept in quarantine", "quarantined", true}, "forwarded": {"has his mail forwarded", "delivered", false}, "copied": {"has his mail forwarded, and keeps a copy", "", false},
	"collected": {"has it: the customer has collected it", "delivered", false}, "deleted": {"has it no more: the customer has deleted it", "removed", false},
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
	s := wayStep{At: e.Time, Title: who + " " + cmp.Or(h.does, e.What), Said: e.Words}
	if e.By != "" {
		s.Text = "by " + nameOf(e.By)
		if e.What == "delivered" {
			s.Text = "at " + e.By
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
	p.Head = strings.TrimSpace(plain(m.Subject))
	for i := range m.Rows {
		r := &m.Rows[i]
		p.Sender, p.Arrived, p.Size = r.Sender, r.Arrived, max(p.Size, r.MessageSize)
		if alone && i == 0 {
			p.Way = append(p.Way, wayStep{At: r.Arrived, Title: "It was stored"})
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
			p.Way = append(p.Way, wayStep{Class: "next", Title: "Deleted by the customer. To restore it: bsmtpd queue requeue --deleted " + r.QueueID})
			continue
		case wire.StateQuarantine:
			p.Kept = true
			continue
		case wire.StateMailbox:
			p.reach(to, stateWords[wire.StateMailbox])
			p.Way = append(p.Way, wayStep{Class: "next", Title: "It waits until " + string(r.Account) + " collects it"})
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
	p.reach(to, state{"waits", "look"})
	if q != nil && !q.LastAttempt.IsZero() && q.LastAttempt.After(r.Arrived) && why != "" {
		s := wayStep{At: q.LastAttempt, Class: "wrong", Title: strings.Join(to, ", ") + " could not get it", Said: why}
		if n := r.Tries(); n != "0" && n != "1" {
			s.Text = "Attempts: " + n + ". This is what was said at the last"
		}
		p.Way = append(p.Way, s)
		p.Why = why
	}
	next := wayStep{Class: "next", Title: "The next attempt begins in a moment"}
	switch hold := cmp.Or(r.Hold, holdOf(q)); {
	case r.QueueName == wire.StateActive:
		next.Title = "It is on its way now"
		p.reach(to, stateWords[wire.StateActive])
	case r.QueueName == wire.StateHold:
		p.Held = r.Hold != nil
		next.Title = "It is held until somebody releases it"
		if hold != nil {
			next.Title = "It is held by " + nameOf(hold.By)
			next.Text = hold.Reason
		}
		p.reach(to, stateWords[wire.StateHold])
	case r.NextAttempt > 0:
		next.At, next.Title = time.Unix(r.NextAttempt, 0), "The next attempt"
		if r.Account != "" {
			next.Text = "or at once when he logs in. It waits as long as it must: mail for customers does not expire."
		}
	}
	if !r.Expires.IsZero() && r.QueueName != wire.StateHold { // held mail has no end
		next.Text = strings.TrimSpace(next.Text + " It is returned on " + p.f.clock(r.Expires) + ".")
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
	done, word := 0, ""
	for _, r := range p.To {
		if r.State.Class == "ok" {
			done++
		} else if word == "" {
			word = r.State.Word
		}
	}
	all := len(p.To)
	switch {
	case all == 0:
	case done == all && all == 1:
		p.Verdict = state{"It was delivered.", "ok"}
	case done == all:
		p.Verdict = state{fmt.Sprintf("All %s recipients have it.", count(all)), "ok"}
	case done > 0:
		p.Verdict = state{fmt.Sprintf("%s of %s recipients %s it. For the others: %s.", capital(count(done)), count(all), map[bool]string{true: "has", false: "have"}[done == 1], word), "look"}
	default:
		p.Verdict = state{"It " + map[bool]string{true: "", false: "is "}[strings.HasPrefix(word, "waits") || strings.HasPrefix(word, "expired")] + word + ".", "look"}
		if strings.HasPrefix(word, "refused") || strings.HasPrefix(word, "returned") {
			p.Verdict = state{"It was " + word + ".", "wrong"}
		}
	}
}

type textPage struct {
	Frame
	ID     string
	Part   string // what is open; empty: nothing yet
	Text   string
	May    bool
	Cut    bool
	Header bool
}

// maxShown bounds what is shown of a message: a browser has to bear it.
const maxShown = 128 << 10

func textQuestion(v *visit) error {
	return v.show("text", &textPage{Frame: Frame{Title: "Open a message?", Current: "history"}, ID: v.r.PathValue("id"), May: v.me.Role == "operator"})
}

// openText shows a text in the answer to the form itself: no address leads to it.
func openText(v *visit) error {
	p := &textPage{Frame: Frame{Title: "A message", Current: "history"}, ID: v.r.PathValue("id"), Part: v.form("part"), May: true}
	var b bounded
	var err error
	if p.Header = p.Part == "header"; p.Header {
		err = v.api.Body(v.ctx, &b, p.ID, true)
	} else {
		p.Part = "text"
		err = v.api.Text(v.ctx, &b, p.ID)
	}
	if err != nil {
		return err
	}
	var lines []string
	for line := range strings.SplitSeq(strings.ToValidUTF8(b.String(), "\uFFFD"), "\n") {
		lines = append(lines, plain(strings.TrimSuffix(line, "\r")))
	}
	p.Text, p.Cut = strings.Join(lines, "\n"), b.cut
	return v.showAs("text", http.StatusOK, p)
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

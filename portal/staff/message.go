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

// messagePage is the template data of a message's status and timeline.
type messagePage struct {
	web.Frame
	ID          string
	Message     *wire.Message // nil if the message is no longer stored
	Heading     string        // the subject, or else a description that names the sender
	Sender      string
	From        string // the From header, or only its addresses if the message is no longer stored
	MessageID   string
	Arrived     time.Time
	Size        int64
	Timeline    []timelineStep
	To          []recipientStatus
	Verdict     badge // one-sentence summary of the status
	Explanation string
	Queues      []string
	Queued      bool // the message can be held, bounced or removed
	Held        bool
	HeldAsSpam  bool
	Quarantined []string      // the copies in quarantine, as in wire.Quarantined.Ref
	Releasable  bool          // the user may release it from quarantine
	Gone        bool          // the message was removed and can be restored
	Mirrored    []mail.Domain // domains whose mirror has a copy of the delivered message
	format      web.Formatter
}

// timelineStep is one event in a message's timeline.
type timelineStep struct {
	At    time.Time
	Class string // CSS class: "", "wrong" for a failure, or "next" for a future step
	Title string
	Text  string
	Reply string // quoted text, such as a server's reply

	Fixes  []fixButton
	Advice string
}

// recipientStatus is the delivery status of one recipient.
type recipientStatus struct {
	Address string
	State   badge
}

func showMessage(req *web.Request) error {
	p := &messagePage{Me: req.Me, Current: "history", ID: strings.ToUpper(req.HTTP.PathValue("id")), format: req.Site.Formatter(req.Lang)}
	m, err := req.API.Message(req.Ctx, p.ID)
	if err == nil {
		p.Message = &m
	} else if k := mail.KindOf(err); k != mail.NotFound && k != mail.Invalid { // Invalid: a rejected attempt has a different kind of ID
		return err
	}
	history, herr := req.API.MessageHistory(req.Ctx, p.ID)
	if herr != nil && (p.Message == nil || mail.KindOf(herr) != mail.NotFound) {
		return herr
	}
	for i := range history.Rows {
		p.addHistory(&history.Rows[i], len(history.Rows) > 1)
	}
	if p.Message != nil {
		p.addQueueState(len(history.Rows) == 0)
	}
	slices.SortStableFunc(p.Timeline, func(a, b timelineStep) int {
		switch {
		case a.Class == "next" && b.Class != "next":
			return 1
		case a.Class != "next" && b.Class == "next":
			return -1
		}
		return a.At.Compare(b.At)
	})
	p.summarize()
	if len(p.Quarantined) > 0 && req.Me.Can("act-on-quarantine:part") {
		preview, _ := req.API.ActOnQuarantine(req.Ctx, wire.Action{Action: "release", IDs: p.Quarantined, DryRun: true}, nil)
		p.Releasable = preview.Done > 0
	}
	if p.Heading == "" && p.Sender != "" {
		p.Heading = "Message from " + p.Sender
	}
	p.Heading = cmp.Or(p.Heading, "Rejected message")
	p.Title = p.Heading
	return req.Render("message", p)
}

func (p *messagePage) setRecipientState(to []string, s badge) {
	for _, address := range to {
		if i := slices.IndexFunc(p.To, func(r recipientStatus) bool { return r.Address == address }); i >= 0 {
			p.To[i].State = s
		} else {
			p.To = append(p.To, recipientStatus{address, s})
		}
	}
}

// verdictLabels maps filter verdicts to timeline titles.
var verdictLabels = map[string]string{"accept": "Accepted by the filter", "tag": "Accepted and tagged by the filter", "quarantine": "Quarantined by the filter", "reject": "Rejected", "defer": "Deferred"}

// addHistory adds one account's history record to the timeline and the recipient states.
func (p *messagePage) addHistory(r *wire.HistoryRow, multiAccount bool) {
	p.Sender, p.Arrived, p.Size = r.Sender, r.Time, max(p.Size, r.Size)
	p.MessageID, p.Heading = cmp.Or(p.MessageID, r.MessageID), cmp.Or(p.Heading, web.Sanitize(r.Subject))
	p.From = cmp.Or(p.From, strings.Join(r.HeaderFrom, ", "))
	p.Mirrored = append(p.Mirrored, r.Mirrored...)
	if len(p.Timeline) == 0 {
		arrival := timelineStep{At: r.Time, Title: "Received from " + cmp.Or(r.Helo, r.Client, "an unknown server")}
		if r.Sent {
			arrival.Title = "Submitted by " + string(r.Account)
		}
		if r.Client != "" && r.Helo != "" {
			arrival.Text = "Client IP: " + r.Client
		}
		if r.Times > 1 {
			arrival.Title = fmt.Sprintf("%s tried %d times since %s", cmp.Or(r.Client, "A client"), r.Times, p.format.Timestamp(*r.First))
			arrival.Text = "Similar attempts are combined into one entry."
		}
		p.Timeline = append(p.Timeline, arrival)
	}
	verdict := timelineStep{At: r.Time, Title: verdictLabels[r.Verdict], Text: r.Reason, Reply: r.Reply}
	if r.InJunk {
		verdict.Title = "Tagged by the filter and filed in Junk"
	}
	if multiAccount {
		verdict.Title += " for " + string(r.Account)
	}
	if r.Score != 0 {
		verdict.Title += fmt.Sprintf(" (score %.1f)", r.Score)
	}
	if r.Verdict == "reject" {
		verdict.Class = "wrong"
	}
	p.Timeline = append(p.Timeline, verdict)
	switch {
	case r.Verdict == "reject":
		p.setRecipientState(r.Recipients, stateBadges["refused"])
	case r.Verdict == "defer":
		p.setRecipientState(r.Recipients, stateBadges[stateDeferred])
	case r.Verdict == "quarantine":
		p.setRecipientState(r.Recipients, stateBadges["quarantined"])
	default:
		p.setRecipientState(r.Recipients, stateBadges["waiting"])
	}
	for _, e := range r.Events {
		p.addEvent(r, &e)
	}
	for _, t := range r.Tries {
		if t.What == "put-off" { // later attempts are shown from the queue's state
			s := timelineStep{At: t.Time, Title: "Deferred", Reply: t.Words}
			if t.Times > 1 {
				s.Text = fmt.Sprintf("Deferred %d times. Last response:", t.Times)
			}
			p.Timeline = append(p.Timeline, s)
		} else if t.Times == 0 {
			p.Timeline = append(p.Timeline, timelineStep{At: t.Time, Title: "Delivery attempt failed", Text: "Last failure before delivery:", Reply: t.Words, Class: "wrong"})
		}
	}
	for _, h := range r.Holds {
		p.Timeline = append(p.Timeline, timelineStep{At: h.Time, Title: map[string]string{"held": "Put on hold", "let-go": "Released from hold"}[h.What], Text: "by " + web.DisplayName(h.By), Reply: h.Words})
	}
}

// eventLabels maps each history event to the phrase that precedes its recipients and to their resulting state.
var eventLabels = map[string]struct {
	label     string
	state     string
	isFailure bool
}{
	"delivered": {"Delivered to", "delivered", false}, "returned": {"Bounced for", "returned", true}, "removed": {"Removed from the queue for", "removed", true},
	"restored": {"Restored for", "waiting", false}, "released": {"Released from quarantine for", "waiting", false},
	"expired": {"Expired in quarantine for", "expired", true}, "purged": {"Purged for", "removed", true},
	"skipped":     {"No copy for", "", false},
	"unconfirmed": {"Reply lost; the server may have received the message for", "", true},
	"rescanned":   {"Rescanned for", "", false},
	"quarantined": {"Quarantined for", "quarantined", true}, "forwarded": {"Forwarded for", "delivered", false}, "copied": {"Forwarded with a local copy for", "", false},
	"collected": {"Fetched by the customer for", "delivered", false}, "deleted": {"Deleted by the customer for", "removed", false},
}

func (p *messagePage) addEvent(r *wire.HistoryRow, e *wire.HistoryEvent) {
	info := eventLabels[e.What]
	if e.IsEviction() {
		info.label = "Deleted from Junk for"
	}
	to := e.Recipients
	if len(to) == 0 {
		to = r.Recipients
	}
	recipients := strings.Join(to, ", ")
	if len(to) > 3 {
		recipients = fmt.Sprintf("%s and %d others", to[0], len(to)-1)
	}
	s := timelineStep{At: e.Time, Title: cmp.Or(info.label, e.What) + " " + recipients, Reply: e.Words}
	if e.By != "" {
		s.Text = "by " + web.DisplayName(e.By)
		if e.What == "delivered" || e.What == "unconfirmed" {
			s.Text = "Server: " + e.By
		}
	}
	if info.isFailure {
		s.Class = "wrong"
	}
	p.Timeline = append(p.Timeline, s)
	if info.state != "" {
		p.setRecipientState(to, stateBadges[info.state])
	}
}

// addQueueState adds the current state of the message in each queue. noHistory is set if the message has no history
// record, as with notices that the server generates.
func (p *messagePage) addQueueState(noHistory bool) {
	m := p.Message
	p.MessageID = cmp.Or(p.MessageID, m.MessageID)
	p.From = cmp.Or(m.From, p.From)
	p.Heading = strings.TrimSpace(web.Sanitize(m.Subject))
	for i := range m.Rows {
		r := &m.Rows[i]
		p.Sender, p.Arrived, p.Size = r.Sender, r.Arrived, max(p.Size, r.MessageSize)
		if noHistory && i == 0 {
			p.Timeline = append(p.Timeline, timelineStep{At: r.Arrived, Title: "Queued"})
		}
		var to []string
		reason := ""
		for _, rcpt := range r.Recipients {
			to = append(to, rcpt.Address)
			reason = cmp.Or(reason, rcpt.DelayReason)
		}
		switch r.QueueName {
		case wire.StateTrash:
			p.Gone = true
			continue
		case wire.StateDeleted:
			p.Timeline = append(p.Timeline, timelineStep{Class: "next", Title: "Deleted by the customer", Advice: "To restore it: bsmtpd queue requeue --deleted " + r.QueueID})
			continue
		case wire.StateQuarantine:
			p.Quarantined = append(p.Quarantined, r.Queue+":"+r.QueueID)
			continue
		case wire.StateMailbox:
			p.setRecipientState(to, stateBadges[wire.StateMailbox])
			p.Timeline = append(p.Timeline, timelineStep{Class: "next", Title: "Stored in the mailbox of " + string(r.Account)})
			continue
		}
		p.Queued = true
		p.Queues = append(p.Queues, r.Queue)
		p.addDeliverySteps(r, to, reason)
	}
}

// addDeliverySteps adds the last and the next delivery attempt of a queued message to the timeline.
func (p *messagePage) addDeliverySteps(r *wire.MessageInfo, to []string, reason string) {
	var q *wire.QueueSummary
	for _, summary := range p.Message.Queues {
		if summary.Queue == r.Queue {
			q = summary
		}
	}
	p.setRecipientState(to, badge{"queued", "look"})
	if q != nil && !q.LastAttempt.IsZero() && q.LastAttempt.After(r.Arrived) && reason != "" {
		s := timelineStep{At: q.LastAttempt, Class: "wrong", Title: "Delivery to " + strings.Join(to, ", ") + " failed", Reply: reason}
		if n := r.Tries(); n != "0" && n != "1" {
			s.Text = "Attempts: " + n + ". Last response:"
		}
		if q.Account != "" {
			s.Fixes = []fixButton{staffLink("View customer", customerPath(q.Account))}
			s.Advice = "To diagnose the problem: bsmtpd account explain " + string(q.Account)
		}
		if i := slices.IndexFunc(r.Recipients, func(to wire.Recipient) bool { return to.EarliestBounce != 0 }); i >= 0 {
			at := time.Unix(r.Recipients[i].EarliestBounce, 0).UTC().Format("2006-01-02 15:04 UTC")
			s.Text = strings.TrimSpace("Another rejection after " + at + " can bounce it. " + s.Text)
		}
		p.Timeline = append(p.Timeline, s)
		p.Explanation = reason
	}
	next := timelineStep{Class: "next", Title: "Next attempt starts shortly"}
	switch hold := cmp.Or(r.Hold, queueHold(q)); {
	case r.QueueName == wire.StateActive:
		next.Title = "Delivery in progress"
		p.setRecipientState(to, stateBadges[wire.StateActive])
	case r.QueueName == wire.StateHold:
		p.Held = r.Hold != nil
		p.HeldAsSpam = p.Held && r.Hold.Spam
		next.Title = "On hold until released"
		if hold != nil {
			next.Title = "Put on hold by " + web.DisplayName(hold.By)
			next.Text = hold.Reason
		}
		next.Fixes = []fixButton{staffLink("View queue", queueLink(r.Queue))} // for a queue hold, suspension or rule
		// A release by ID affects the copies in all queues.
		if p.Held && p.Can("act-on-messages") && len(p.Message.Rows) == 1 {
			next.Fixes = slices.Insert(next.Fixes, 0, staffLink("Release…", "/confirm?do=release&id="+r.QueueID))
			next.Advice = "To release it: bsmtpd queue release " + r.QueueID
		}
		if p.HeldAsSpam {
			next.Text += ". Unless it is released, it goes to the trash after the outbound queue lifetime."
		}
		if p.Held && r.Hold.Virus != "" {
			next.Advice = "It contains the virus " + r.Hold.Virus + ". To check it again: bsmtpd queue rescan " + r.QueueID +
				". To remove it: bsmtpd queue remove " + r.QueueID
		}
		p.setRecipientState(to, stateBadges[wire.StateHold])
	case r.NextAttempt > 0:
		next.At, next.Title = time.Unix(r.NextAttempt, 0), "Next attempt"
		if r.Account != "" {
			next.Text = "Delivery also starts as soon as the customer comes online. Inbound mail expires only if its domain has a queue lifetime."
		}
	}
	if !r.Expires.IsZero() && r.QueueName != wire.StateHold { // held mail does not expire
		next.Text = strings.TrimSpace(next.Text + " Bounces if not delivered by " + p.format.Timestamp(r.Expires) + ".")
	}
	p.Timeline = append(p.Timeline, next)
}

func queueHold(q *wire.QueueSummary) *wire.Hold {
	if q == nil {
		return nil
	}
	return q.Hold
}

// summarize sets p.Verdict from the states of the recipients.
func (p *messagePage) summarize() {
	delivered, other := 0, badge{}
	for _, r := range p.To {
		if r.State.Class == "ok" {
			delivered++
		} else if other.Label == "" {
			other = r.State
		}
	}
	total := len(p.To)
	switch {
	case total == 0:
	case delivered == total && total == 1:
		p.Verdict = badge{"Delivered.", "ok"}
	case delivered == total:
		p.Verdict = badge{fmt.Sprintf("Delivered to all %s recipients.", spellNumber(total)), "ok"}
	case delivered > 0:
		p.Verdict = badge{fmt.Sprintf("Delivered to %d of %d recipients. Others: %s.", delivered, total, other.Label), "look"}
	case other.Class == "wrong":
		p.Verdict = badge{capitalize(other.Label) + ".", "wrong"}
	default:
		p.Verdict = badge{capitalize(other.Label) + ".", "look"}
	}
}

// contentPage is the template data of the page that shows a message's header or text.
type contentPage struct {
	web.Frame
	ID        string
	Part      string // "header" or "text"; empty on the confirmation page
	Text      string
	Truncated bool
	Header    bool
}

// maxContentBytes limits how much of a message is shown, so that it does not overload the browser.
const maxContentBytes = 128 << 10

func confirmOpenContent(req *web.Request) error {
	return req.Render("message-source", &contentPage{Title: "Open message?", Current: "history", ID: req.HTTP.PathValue("id")})
}

// showContent shows a message's header or text in the response to the POST request, so that no URL leads to the
// content.
func showContent(req *web.Request) error {
	p := &contentPage{Title: "Message content", Current: "history", ID: req.HTTP.PathValue("id"), Part: req.Form("part")}
	var b limitedBuffer
	var err error
	if p.Header = p.Part == "header"; p.Header {
		err = req.API.Body(req.Ctx, &b, p.ID, true)
	} else {
		p.Part = "text"
		err = req.API.Text(req.Ctx, &b, p.ID)
	}
	if err != nil {
		return err
	}
	var lines []string
	for line := range strings.SplitSeq(strings.ToValidUTF8(b.String(), "\uFFFD"), "\n") {
		lines = append(lines, web.Sanitize(strings.TrimSuffix(line, "\r")))
	}
	p.Text, p.Truncated = strings.Join(lines, "\n"), b.truncated
	return req.RenderStatus("message-source", http.StatusOK, p)
}

// limitedBuffer keeps the first maxContentBytes written to it and discards the rest.
type limitedBuffer struct {
	bytes.Buffer
	truncated bool
}

// Write implements io.Writer.
func (b *limitedBuffer) Write(p []byte) (int, error) {
	n := min(len(p), maxContentBytes-b.Len())
	b.truncated = b.truncated || n < len(p)
	b.Buffer.Write(p[:n])
	return len(p), nil
}

package staff

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// messageAction describes an action on messages. Customer, Sender and Undo are texts for the confirmation page:
// the effects on the customer and the sender, and how to recover from a mistake.
type messageAction struct {
	Action     string
	Verb       string // for example "Remove"
	Done       string // for example "removed"
	Danger     bool
	Removed    bool // the action applies to removed messages
	Customer   string
	Sender     string
	Undo       string
	undoAction string // the action that reverses this one, if any
}

var messageActions = map[string]messageAction{
	"hold": {Verb: "Hold", Done: "put on hold", undoAction: "release", Customer: "These messages are not delivered until released. Other mail is not affected.",
		Sender: "Not notified, also not by a delay warning.", Undo: "You can release the messages at any time."},
	"release": {Verb: "Release", Done: "released", Customer: "Delivery is attempted immediately, unless the queue stays on hold or suspended.",
		Sender: "Not notified.", Undo: "You can hold the messages again while they are still queued."},
	"bounce": {Verb: "Bounce", Done: "bounced", Danger: true, undoAction: "requeue", Customer: "These messages will not be delivered.",
		Sender: "Notified that delivery failed. Bounces cannot be recalled.", Undo: "You can restore the messages within {time}, but the bounces will already have been sent."},
	"remove": {Verb: "Remove", Done: "removed", Danger: true, undoAction: "requeue", Customer: "These messages will not be delivered.",
		Sender: "Not notified. To notify them, bounce the messages instead.", Undo: "You can restore the messages within {time}. They use disk space until then."},
	"requeue": {Verb: "Restore", Done: "restored", Removed: true,
		Customer: "Quarantined mail returns to the quarantine, stored mail to its folder, and held mail stays on hold. Other mail is delivered now.",
		Sender:   "Not notified, even if they received a bounce earlier.", Undo: "You can remove the messages again while they are still queued."},
	"purge": {Verb: "Purge", Done: "purged", Danger: true, Removed: true, Customer: "These messages will never be delivered.",
		Sender: "Not notified.", Undo: "Purged messages cannot be restored. Their text leaves the nodes within two days, and the object store and backups later. " +
			"Removed messages are purged automatically after {time}."},
}

// undoHint returns the advice on undoing the action, given how long removed mail is retained.
func (a *messageAction) undoHint(retention time.Duration) string {
	if retention == 0 && a.undoAction == "requeue" {
		return "The messages cannot be restored, because removed mail is not retained (spool.trash_retention)."
	}
	return strings.ReplaceAll(a.Undo, "{time}", fmt.Sprintf("%.4g hours", retention.Hours()))
}

// selection is an action and the messages that the user selected for it. The confirmation page fixes the selection
// at the time At, so mail that arrives later is excluded.
type selection struct {
	Action   string
	IDs      []string // in the form QUEUE:ID for mail in a mailbox, which an ID alone does not select
	Queues   []string
	All      bool
	Filter   queueFilter
	At       time.Time
	Excluded []string
	Undo     *wire.ActionRef
}

// bareID returns an element of selection.IDs without its queue.
func bareID(ref string) string { return ref[strings.LastIndex(ref, ":")+1:] }

// Names of the form fields that carry a selection, in addition to those of queueFilter.
const (
	fieldAt, fieldQueues, fieldWithout, fieldUndo, fieldHeld = "at", "queues", "without", "undo", "held"

	fieldAll, fieldAllMatches = "all", "all_matches" // see queueFilter.AllField
)

const maxSelectedQueues = 10_000

var errNoSelection = mail.Fail(mail.Invalid, "nothing is selected; select some rows, or \"Select all matches\"")

// parseSelection reads a selection from query parameters or posted form values.
func parseSelection(req *web.Request, form url.Values) (selection, error) {
	s := selection{Action: form.Get("do"), IDs: form["id"], Queues: form["pick"], Excluded: strings.Fields(form.Get(fieldWithout))}
	s.All = form.Get(fieldAll) != "" || form.Get(fieldAllMatches) != ""
	s.Queues = append(s.Queues, strings.Fields(form.Get(fieldQueues))...)
	s.Filter = parseQueueFilter(form.Get)
	s.Filter.Sort = ""
	if _, known := messageActions[s.Action]; !known {
		return s, mail.Failf(mail.Invalid, "unknown message action %q", s.Action)
	}
	if text := form.Get(fieldAt); text != "" {
		at, err := time.Parse(time.RFC3339Nano, text)
		if err != nil {
			return s, mail.Fail(mail.Invalid, "invalid form data; select the messages again")
		}
		s.At = at
	}
	if text := form.Get(fieldUndo); text != "" {
		undo, err := parseUndo(text)
		if err != nil {
			return s, err
		}
		s.Undo = undo
	}
	if s.All {
		s.IDs = nil
		if s.Filter.By != "message" && len(s.Queues) <= queuePageSize && s.At.IsZero() {
			var err error
			if s.Queues, err = matchingQueues(req, &s.Filter); err != nil {
				return s, err
			}
		}
	}
	if !s.All && len(s.IDs)+len(s.Queues) == 0 && s.Undo == nil {
		return s, errNoSelection
	}
	return s, nil
}

// matchingQueues returns the names of all queues that match f.
func matchingQueues(req *web.Request, f *queueFilter) (names []string, err error) {
	view := wire.QueuesView{Name: f.Name, Why: f.Reason, Older: f.Older, Words: f.Search, Limit: 1000}
	for {
		p, err := req.API.Waiting(req.Ctx, view)
		if err != nil {
			return nil, err
		}
		for _, r := range p.Rows {
			names = append(names, r.Name)
		}
		if len(names) > maxSelectedQueues {
			return nil, mail.Failf(mail.Invalid, "more than %d queues match; narrow the selection or use the command line", maxSelectedQueues)
		}
		if view.After = p.Next; p.Next == "" {
			break
		}
	}
	if len(names) == 0 {
		err = mail.Fail(mail.Invalid, "no matching queues remain")
	}
	return names, err
}

// action converts the selection to an API request.
func (s *selection) action(reason string) wire.Action {
	a := wire.Action{Action: s.Action, Reason: reason}
	if len(s.IDs) > 0 {
		a.IDs = s.IDs
		return a
	}
	f := wire.Filter{}
	if s.Filter.By == "message" && s.All {
		f = s.Filter.messageFilter()
	}
	if messageActions[s.Action].Removed && f.State == "" {
		f.State = wire.StateTrash
	}
	a.Filter, a.At, a.Queues, a.Without, a.Undo = &f, s.At, s.Queues, s.Excluded, s.Undo
	a.All = s.All && len(s.Queues) == 0
	return a
}

// hiddenFields encodes the selection as hidden form fields.
func (s *selection) hiddenFields() url.Values {
	q := url.Values{}
	if s.Filter.By == "message" && s.All {
		q = s.Filter.values()
	}
	q.Set("do", s.Action)
	if len(s.IDs) > 0 {
		q["id"] = s.IDs
	}
	if len(s.Queues) > 0 {
		q.Set(fieldQueues, strings.Join(s.Queues, " "))
	}
	if s.All {
		q.Set(s.Filter.AllField(), "1")
	}
	if len(s.Excluded) > 0 {
		q.Set(fieldWithout, strings.Join(s.Excluded, " "))
	}
	if s.Undo != nil {
		q.Set(fieldUndo, formatUndo(s.Undo))
	}
	if !s.At.IsZero() {
		q.Set(fieldAt, s.At.Format(time.RFC3339Nano))
	}
	return q
}

// formatUndo encodes an action to be undone as SINCE,UNTIL,BY, with the times in Unix microseconds.

func formatUndo(undo *wire.ActionRef) string {
	return fmt.Sprintf("%d,%d,%s", undo.Since.UnixMicro(), undo.Until.UnixMicro(), undo.By)
}

func parseUndo(text string) (*wire.ActionRef, error) {
	since, rest, _ := strings.Cut(text, ",")
	until, by, _ := strings.Cut(rest, ",")
	a, aerr := strconv.ParseInt(since, 10, 64)
	b, berr := strconv.ParseInt(until, 10, 64)
	if aerr != nil || berr != nil || by == "" {
		return nil, mail.Fail(mail.Invalid, "cannot identify the action to undo; check the removed messages")
	}
	return &wire.ActionRef{By: by, Since: time.UnixMicro(a), Until: time.UnixMicro(b)}, nil
}

// actionPage is the template data of the confirmation page for an action on messages.
type actionPage struct {
	web.Frame
	messageAction
	Selection   wire.Selection
	Description string
	Hidden      url.Values
	Subjects    []subjectRow
	Others      []subjectRow // the remaining subjects, which are collapsed
	ByID        bool
	Customers   int64
	Reason      string
	Error       string // shown next to the reason field
	Changed     bool   // more messages match than were previously shown
	Back        string
	Command     string

	HeldQueues []string // the selected queues whose own hold a release ends
	Objects    string   // such as "1 queue and 2 messages"
	Unchanged  string   // describes the selected messages on which the action has no effect
}

// subjectRow is a subject among the selected messages. One is set if only one message has it; the user can then
// exclude that message.
type subjectRow struct {
	wire.Subject
	One bool
}

func showAction(req *web.Request) error {
	s, err := parseSelection(req, req.HTTP.URL.Query())
	if errors.Is(err, errNoSelection) {
		return redirectNoSelection(req)
	}
	if err != nil {
		return err
	}
	return confirmAction(req, s, &actionPage{Back: req.HTTP.Referer()}, http.StatusOK)
}

// redirectNoSelection returns to the list with a note that nothing is selected.
func redirectNoSelection(req *web.Request) error {
	return req.Caution(req.Referrer("/queues"), "Nothing is selected. Select some rows, or “Select all matches”.")
}

// confirmAction shows the selected messages and the effects of the action, and asks for confirmation.
func confirmAction(req *web.Request, s selection, p *actionPage, status int) error {
	sel, err := req.API.Select(req.Ctx, s.action(""))
	if err != nil {
		return err
	}
	s.At = sel.At
	p.messageAction, p.Selection, p.Hidden, p.ByID = messageActions[s.Action], sel, s.hiddenFields(), len(s.IDs) > 0
	p.Action, p.Undo = s.Action, p.undoHint(time.Duration(sel.Kept)*time.Second)
	if p.HeldQueues, err = s.heldQueues(req); err != nil {
		return err
	}
	p.Hidden[fieldHeld] = p.HeldQueues
	p.Objects = countObjects(len(p.HeldQueues), sel.Messages)
	p.Unchanged = s.describeUnchanged(sel.Unchanged)
	p.Title, p.Current = p.Verb+"?", "queues"
	p.Description, p.Command = s.describe()
	if len(p.HeldQueues) == 1 && sel.Messages == 0 {
		p.Command = "bsmtpd queue release " + p.HeldQueues[0]
	}
	if u, err := url.Parse(p.Back); err != nil || u.Path == "" || u.Path == "/confirm" {
		p.Back = "/queues"
	} else {
		p.Back = web.LocalPath(u.RequestURI())
	}
	for _, subject := range sel.Subjects {
		p.Subjects = append(p.Subjects, subjectRow{subject, subject.Messages == 1})
	}
	const maxSubjects = 12
	if n := len(p.Subjects); n > maxSubjects { // keep the most frequent and the rarest, which may be selected by mistake
		p.Others = p.Subjects[maxSubjects/2 : n-maxSubjects/2]
		p.Subjects = slices.Concat(p.Subjects[:maxSubjects/2], p.Subjects[n-maxSubjects/2:])
	}
	return req.RenderStatus("message-confirm", status, p)
}

// heldQueues returns the selected queues that are on hold as a whole, if the action is a release.
func (s *selection) heldQueues(req *web.Request) (names []string, _ error) {
	if s.Action != "release" || len(s.Queues) == 0 {
		return nil, nil
	}
	for q, err := range req.API.Queues(req.Ctx, false, true, client.Page{}) {
		if err != nil {
			return nil, err
		}
		if q.Hold != nil && slices.Contains(s.Queues, q.Queue) {
			names = append(names, q.Queue)
		}
	}
	return names, nil
}

// describe returns a description of the selection and the equivalent command line, if there is a short one.
func (s *selection) describe() (text, command string) {
	command = "bsmtpd queue " + s.Action
	switch {
	case s.Undo != nil:
		return "messages changed by " + web.DisplayName(s.Undo.By) + " at " + s.Undo.Since.UTC().Format("15:04") + " UTC", ""
	case len(s.IDs) > 0:
		if len(s.IDs) > 3 {
			return "individual messages", ""
		}
		return "individual messages", command + " " + strings.Join(s.IDs, " ")
	case s.Filter.By != "message":
		if len(s.Queues) == 1 {
			return "all mail in " + s.Queues[0], command + " --queue " + s.Queues[0]
		}
		return "all mail in these queues", ""
	}
	f := s.Filter.messageFilter()
	text, owner := "mail", "for account "
	if f.SelectsSent() {
		text, owner = "outbound mail", "of account "
	}
	if f.Way == wire.WaySent {
		command += " --sent"
	}
	var parts []string
	for _, w := range [][3]string{
		{owner, string(f.Account), " --account "}, {"sent by ", f.SentBy, " --sent-by "}, {"in ", f.Queue, " --queue "},
		{"from ", f.Sender, " --sender "}, {"from client ", f.Whom, " --client "}, {"to ", f.Recipient, " --recipient "},
		{"older than ", f.MinAge, " --older "}, {"newer than ", f.MaxAge, " --newer "}, {"in state ", f.State, " --state "},
		{"held by rule ", s.Filter.Rule, " --rule "}, {"held for server ", f.HeldFor, " --held-for "},
	} {
		if w[1] != "" {
			parts = append(parts, w[0]+w[1])
			command += w[2] + web.ShellQuote(w[1])
		}
	}
	if f == (wire.Filter{State: f.State, Way: f.Way}) {
		command += " ALL"
	}
	if len(parts) == 0 {
		return "all " + text, command
	}
	return text + " " + strings.Join(parts, ", "), command
}

// maxReason is the maximum length of a reason, in characters.
const maxReason = 200

// applyAction performs a confirmed action. If more messages match than were shown, it asks for confirmation again.
func applyAction(req *web.Request) error {
	if err := req.HTTP.ParseForm(); err != nil {
		return mail.Fail(mail.Invalid, "invalid form data: "+err.Error())
	}
	s, err := parseSelection(req, req.HTTP.PostForm)
	if err != nil {
		return err
	}
	p := &actionPage{Reason: req.Form("reason"), Back: req.Form("back")}
	if id := req.Form("leave"); id != "" {
		if s.IDs = slices.DeleteFunc(s.IDs, func(ref string) bool { return bareID(ref) == id }); len(s.IDs) == 0 && req.HTTP.PostForm["id"] != nil {
			return req.Redirect(web.LocalPath(p.Back))
		}
		if len(s.IDs) == 0 {
			s.Excluded = append(s.Excluded, id)
		}
		return confirmAction(req, s, p, http.StatusOK)
	}
	if p.Reason == "" || utf8.RuneCountInString(p.Reason) > maxReason {
		p.Error = cmp.Or(map[bool]string{true: "Enter a reason for the audit log."}[p.Reason == ""], fmt.Sprintf("At most %d characters.", maxReason))
		return confirmAction(req, s, p, http.StatusUnprocessableEntity)
	}
	a := s.action(p.Reason)
	shown, _ := strconv.ParseInt(req.Form("messages"), 10, 64)
	a.DryRun = true
	preview, err := req.API.Act(req.Ctx, a, nil)
	if err != nil {
		return err
	}
	if preview.Done > shown {
		p.Changed = true // for example, a hold or a delivery session has ended since
		return confirmAction(req, s, p, http.StatusConflict)
	}
	queues := 0
	for _, name := range req.HTTP.PostForm[fieldHeld] { // first, so that the action warns only about the pauses that remain
		wasHeld, err := req.API.ReleaseQueueIfHeld(req.Ctx, name)
		if err != nil {
			return err
		}
		if wasHeld {
			queues++
		}
	}
	a.DryRun = false
	result, err := req.API.Act(req.Ctx, a, nil)
	if err != nil {
		return err
	}
	return req.RedirectWithNote(web.LocalPath(p.Back), s.resultNote(queues, &result))
}

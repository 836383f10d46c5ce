package notice

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/port25"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

//go:embed access_en.txt
var accessEN string

//go:embed access_nl.txt
var accessNL string

var accessSentences = map[mailgen.Locale]i18n.Catalog{mailgen.English: i18n.Parse(accessEN), mailgen.Dutch: i18n.Parse(accessNL)}

// AccessLetter is one about port 25, or about a case (A9).
type AccessLetter struct {
	Hostname string
	Pages    string // where customers see their cases; empty: nowhere
	Dossier  *port25.Record
	Owed     port25.Notice
	Notes    []port25.Note // of its case

	l   *mailgen.Text
	err error // the first
}

// Write gives the whole message. It has no targets where what it is about has gone, or is otherwise by now.
func (a *AccessLetter) Write(who People, now mail.Time) (spool.Enqueue, []byte, error) {
	locale := who.Locale
	if !locale.Valid() || a.Owed.Kind.IsForProvider() {
		locale = mailgen.English
	}
	a.l = &mailgen.Text{Catalog: accessSentences[locale], Host: a.Hostname, Account: string(a.Dossier.Login)}
	address := a.l.Catalog["whole-line"]
	if a.Owed.Address.IsValid() {
		address = a.Owed.Address.String()
	}
	a.fill("address", address, "case", strconv.Itoa(a.Owed.Case))
	switch x, c := a.Dossier.Exception(a.Owed.Address), a.Dossier.Case(a.Owed.Case); {
	case len(who.To) == 0:
		return spool.Enqueue{}, nil, nil
	case a.Owed.Case == 0 && x != nil && !a.outdated(x):
		a.exception(x)
	case c != nil && (c.IsOpen() || a.Owed.Kind == port25.NoticeUnblocked):
		a.ofCase(c)
	default:
		return spool.Enqueue{}, nil, nil
	}
	subject, err := a.l.Sentence("subject-" + string(a.Owed.Kind))
	if err = cmp.Or(a.err, err); err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := buildMessage(a.l, locale, who, subject, fmt.Sprintf("<access.%d.%s@%s>", a.Owed.Number, mail.ID(now), a.Hostname), now)
	return letterTo(who, body), body, nil
}

// outdated: a request that is decided needs no letter, and a decision that was changed has another.
func (a *AccessLetter) outdated(x *port25.Exception) bool {
	if a.Owed.Kind.IsForProvider() {
		return x.State != port25.Requested
	}
	return string(x.State) != string(a.Owed.Kind)
}

func (a *AccessLetter) fill(pairs ...string) {
	for i := 0; i+1 < len(pairs); i += 2 {
		a.l.Placeholders = append(a.l.Placeholders, "{"+pairs[i]+"}", mailgen.Printable(pairs[i+1], true))
	}
}

// say adds a paragraph of sentences.
func (a *AccessLetter) say(indent int, names ...string) {
	if a.l.Body.Len() > 0 {
		a.l.BlankLine()
	}
	a.err = cmp.Or(a.err, a.l.Add(indent, names...))
}

// quote adds somebody's words.
func (a *AccessLetter) quote(text string) {
	a.l.BlankLine()
	for line := range strings.Lines(text) {
		a.l.Paragraph(4, mailgen.Printable(strings.TrimSpace(line), true))
	}
}

// command adds a line to be copied, which is not wrapped.
func (a *AccessLetter) command(name string) {
	text, err := a.l.Sentence(name)
	a.err = cmp.Or(a.err, err)
	a.l.Body.WriteString(crlf + "    " + text + crlf)
}

func (a *AccessLetter) exception(x *port25.Exception) {
	a.fill("ground", string(x.Category), "due", mailgen.DisplayTime(x.Due()))
	a.say(0, string(a.Owed.Kind))
	if a.Owed.Kind.IsForProvider() {
		a.quote(x.Justification)
		a.say(0, "decide")
		a.command("decide-command")
		return
	}
	a.quote(x.Reason)
	if x.State == port25.Granted && a.Dossier.BlockingCase(x.Address) != nil {
		a.say(0, "granted-blocked")
	}
	a.say(0, "mail-comes")
}

func (a *AccessLetter) ofCase(c *port25.Case) {
	about := a.Owed.Kind
	a.fill("due", mailgen.DisplayTime(c.Due))
	a.say(0, string(about))
	switch about {
	case port25.NoticeCustomerReply, port25.NoticeOverdue:
		if about == port25.NoticeCustomerReply {
			a.quote(a.last(port25.NoteCustomerReply).Text)
		}
		a.say(0, map[bool]string{true: "turn-ours", false: "turn-his"}[c.AwaitsProvider])
		a.command("case-command")
		return
	case port25.NoticeUnblocked:
		if c.ClosedBy != port25.SystemActor {
			a.quote(c.Reason)
		}
		if slices.ContainsFunc(a.Dossier.Cases, func(o port25.Case) bool { return o.IsOpen() }) {
			a.say(0, "lifted-other")
		}
	case port25.NoticeProviderComment:
		a.quote(a.last(port25.NoteProviderComment).Text)
	case port25.NoticeTestResult:
		a.say(0, a.whyStill(c))
	default:
		a.whatToDo(c)
	}
	if a.Pages != "" {
		a.say(0, "pages")
		a.l.Body.WriteString(fmt.Sprintf("%s%s/cases/%d%[1]s", crlf, a.Pages, c.Number)) // on a line of its own, however long
	}
	if about == port25.NoticeOpenRelay {
		a.dialogue(a.last(port25.NoteFinding))
	}
}

func (a *AccessLetter) last(kind port25.NoteKind) port25.Note {
	for _, n := range slices.Backward(a.Notes) {
		if n.Kind == kind {
			return n
		}
	}
	return port25.Note{}
}

// whyStill names the sentence that says why a test has lifted nothing.
func (a *AccessLetter) whyStill(c *port25.Case) string {
	switch t := a.Dossier.LatestTest(c.Address); {
	case t != nil && t.Stage == port25.StageInconclusive:
		return "doubt-" + string(t.Inconclusive)
	case c.HasComplaint:
		return "still-abused"
	}
	return "still-queue"
}

// whatToDo tells what is closed, and how it is opened again.
func (a *AccessLetter) whatToDo(c *port25.Case) {
	b := a.Dossier.Blocks(c)
	a.say(0, "closed")
	if b.Filter {
		a.say(4, "closed-filter")
	} else {
		a.say(4, "closed-port")
	}
	if b.Relay {
		a.say(4, "closed-relay")
	}
	a.say(0, "mail-comes")
	a.say(0, "do")
	a.say(4, "do-mend")
	a.say(4, "do-queue")
	if c.HasComplaint {
		a.say(4, "do-answer")
	} else {
		a.say(4, "do-test")
	}
	if a.Owed.Kind != port25.NoticeNoResponse && !c.AwaitsProvider {
		a.say(0, "do-until")
	}
}

func (a *AccessLetter) dialogue(n port25.Note) {
	if len(n.Blocklists) > 0 {
		a.fill("lists", strings.Join(n.Blocklists, ", "))
		a.say(0, "lists")
	}
	if len(n.Transcript) == 0 {
		return
	}
	a.say(0, "dialogue")
	a.l.BlankLine()
	for _, line := range n.Transcript {
		mark := "    <- "
		if line.FromClient {
			mark = "    -> "
		} else if line.ShouldReject {
			mark = "!!! <- "
		}
		a.l.Body.WriteString(mark + mailgen.Printable(line.Text, true) + crlf)
	}
}

// Port25Notifier sends the notices about port 25 exceptions and open-relay cases.
type Port25Notifier struct {
	Hostname  string
	Router    Router
	Cases     port25.Reader
	Operator  func() mail.Address
	PortalURL func() string
	Now       func() mail.Time
	Log       *slog.Logger

	// Commit queues the notice and records it as sent, in one command.
	Commit func(ctx context.Context, sent port25.MarkNotified, notice spool.Enqueue, body []byte) error
}

// Send writes a letter that a dossier owes. One that nobody can get is owed no more: pages and commands tell
// the same.
func (n *Port25Notifier) Send(ctx context.Context, d *port25.Record, owed port25.Notice) error {
	notes, err := n.Cases.Notes(d.Login, owed.Case)
	if err != nil {
		return err
	}
	w := AccessLetter{Hostname: n.Hostname, Dossier: d, Owed: owed, Notes: notes}
	if url := n.PortalURL(); url != "" {
		w.Pages = strings.TrimRight(url, "/") + "/my/port25"
	}
	who := n.Router.Owners(d.Login)
	if owed.Kind.IsForProvider() {
		if who = n.Router.ForQueue(n.Operator(), spool.QuarantineQueue("")); len(who.To) == 0 {
			n.Log.Warn("cannot send port 25 notification to the provider: set smtpd.postmaster to a deliverable address", "account", d.Login, "about", string(owed.Kind))
		}
	} else if len(who.To) == 0 { // his mailbox is there though no address leads to it
		who.To = mailboxTarget(d.Login, n.Hostname)
	}
	letter, body, err := w.Write(who, n.Now())
	if err != nil {
		n.Log.Error("cannot compose port 25 notification; please report this bug", "account", d.Login, "about", string(owed.Kind), "error", err)
	}
	return n.Commit(ctx, port25.MarkNotified{Login: d.Login, Number: owed.Number}, letter, body)
}

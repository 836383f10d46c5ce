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

//go:embed port25_en.txt
var port25EN string

//go:embed port25_nl.txt
var port25NL string

var port25Catalogs = map[mailgen.Locale]i18n.Catalog{mailgen.English: i18n.Parse(port25EN), mailgen.Dutch: i18n.Parse(port25NL)}

// Port25Composer composes one notice about a port 25 exception or an abuse case (guarantee A9).
type Port25Composer struct {
	Hostname  string
	PortalURL string // the portal's port 25 page; "" if there is none
	Record    *port25.Record
	Notice    port25.Notice
	Notes     []port25.Note // the notes of the notice's case

	text *mailgen.Text
	err  error // the first error while composing
}

// Compose returns the enqueue command and the message. The command has no targets if there are no recipients, or if
// the exception or case has since been removed or changed state.
func (p *Port25Composer) Compose(rcpts Recipients, now mail.Time) (spool.Enqueue, []byte, error) {
	locale := rcpts.Locale
	if !locale.Valid() || p.Notice.Kind.IsForProvider() {
		locale = mailgen.English
	}
	p.text = &mailgen.Text{Catalog: port25Catalogs[locale], Host: p.Hostname, Account: string(p.Record.Login)}
	address := p.text.Catalog["whole-line"]
	if p.Notice.Address.IsValid() {
		address = p.Notice.Address.String()
	}
	p.addPlaceholders("address", address, "case", strconv.Itoa(p.Notice.Case))
	x, c := p.Record.Exception(p.Notice.Address), p.Record.Case(p.Notice.Case)
	switch {
	case len(rcpts.To) == 0:
		return spool.Enqueue{}, nil, nil
	case p.Notice.Case == 0 && x != nil && !p.isOutdated(x):
		p.addException(x)
	case c != nil && !p.isOutdatedByCase(c):
		p.addCase(c)
	default:
		return spool.Enqueue{}, nil, nil
	}
	subject, err := p.text.Sentence("subject-" + string(p.Notice.Kind))
	if err = cmp.Or(p.err, err); err != nil {
		return spool.Enqueue{}, nil, err
	}
	id := fmt.Sprintf("<access.%d.%s@%s>", p.Notice.Number, mail.ID(now), p.Hostname)
	if c == nil || c.ReplyAddress == "" || p.Notice.Kind.IsForProvider() {
		body := buildMessage(p.text, locale, rcpts, subject, id, now)
		return enqueueCommand(rcpts, body), body, nil
	}
	author := p.text.Catalog["author"] + " " + mailgen.HeaderAddress(c.ReplyAddress)
	body := buildMessageFrom(author, p.text, locale, rcpts, subject, id, now)
	return enqueueCommand(rcpts, body), body, nil
}

// isOutdated reports whether the notice no longer matches the exception. A request that has been decided needs no
// notice, and a changed decision gets its own.
func (p *Port25Composer) isOutdated(x *port25.Exception) bool {
	switch kind := p.Notice.Kind; {
	case kind == port25.NoticeQuestion:
		return !x.AwaitsCustomer()
	case kind.IsForProvider():
		return x.State != port25.Requested || x.AwaitsCustomer()
	default:
		return string(x.State) != string(kind)
	}
}

// isOutdatedByCase reports whether the notice no longer matches the case.
func (p *Port25Composer) isOutdatedByCase(c *port25.Case) bool {
	switch p.Notice.Kind {
	case port25.NoticeUnblocked:
		return false
	case port25.NoticeLineClosed, port25.NoticeAutoClosed:
		return !c.ClosesLine()
	case port25.NoticeLineReopened:
		return !c.IsOpen() || p.Record.IsLineClosed()
	}
	return !c.IsOpen()
}

func (p *Port25Composer) addPlaceholders(pairs ...string) {
	for i := 0; i+1 < len(pairs); i += 2 {
		p.text.Placeholders = append(p.text.Placeholders, "{"+pairs[i]+"}", mailgen.Printable(pairs[i+1], true))
	}
}

// addParagraph adds the named catalog entries as a new paragraph.
func (p *Port25Composer) addParagraph(indent int, names ...string) {
	if p.text.Body.Len() > 0 {
		p.text.BlankLine()
	}
	p.err = cmp.Or(p.err, p.text.Add(indent, names...))
}

// addQuote adds user-supplied text, sanitized and indented.
func (p *Port25Composer) addQuote(text string) {
	p.text.BlankLine()
	for line := range strings.Lines(text) {
		p.text.Paragraph(4, mailgen.Printable(strings.TrimSpace(line), true))
	}
}

// addCommand adds a command line. It is not wrapped, so that it can be copied.
func (p *Port25Composer) addCommand(name string) {
	text, err := p.text.Sentence(name)
	p.err = cmp.Or(p.err, err)
	p.text.Body.WriteString(crlf + "    " + text + crlf)
}

func (p *Port25Composer) addException(x *port25.Exception) {
	p.addPlaceholders("ground", string(x.Category), "due", mailgen.DisplayTime(x.Due()))
	p.addParagraph(0, string(p.Notice.Kind))
	if p.Notice.Kind.IsForProvider() {
		p.addQuote(x.Justification)
		for _, q := range x.Questions {
			p.addParagraph(0, "our-question")
			p.addQuote(q.Text)
			p.addParagraph(0, "their-answer")
			p.addQuote(q.Answer)
		}
		p.addParagraph(0, "decide")
		p.addCommand("decide-command")
		return
	}
	if x.AwaitsCustomer() {
		p.addQuote(x.LastQuestion().Text)
		p.addParagraph(0, "question-do")
		if p.PortalURL != "" {
			p.text.Body.WriteString(crlf + p.PortalURL + crlf) // URLs are never wrapped
		}
		return
	}
	p.addQuote(x.Reason)
	if x.State == port25.Granted && p.Record.BlockingCase(x.Address) != nil {
		p.addParagraph(0, "granted-blocked")
	}
	p.addParagraph(0, "inbound-continues")
}

func (p *Port25Composer) addCase(c *port25.Case) {
	kind := p.Notice.Kind
	p.addPlaceholders("due", mailgen.DisplayTime(c.Due), "listing", strings.Join(p.lastNote(port25.NoteListing).Blocklists, ", "))
	p.addParagraph(0, string(kind))
	if kind.IsForProvider() {
		p.addCaseForProvider(c)
		return
	}
	switch kind {
	case port25.NoticeLineClosed:
		if c.Closure.By != port25.SystemActor {
			p.addQuote(c.Closure.Reason)
		}
		p.addParagraph(0, "line-mail-kept")
		p.addParagraph(0, "line-do")
	case port25.NoticeUnblocked:
		if c.ClosedBy != port25.SystemActor {
			p.addQuote(c.Reason)
		}
		if c.Closure.At != 0 && !p.Record.IsLineClosed() {
			p.addParagraph(0, "lifted-line")
		}
		if slices.ContainsFunc(p.Record.Cases, func(o port25.Case) bool { return o.IsOpen() }) {
			p.addParagraph(0, "lifted-other")
		}
	case port25.NoticeProviderComment:
		p.addQuote(p.lastNote(port25.NoteProviderComment).Text)
	case port25.NoticeTestResult:
		p.addParagraph(0, p.stillBlockedKey(c))
	default:
		p.addInstructions(c)
	}
	if c.IsOpen() && c.ReplyAddress != "" {
		p.addParagraph(0, p.replyKey(c))
	}
	if p.PortalURL != "" {
		p.addParagraph(0, "portal-link")
		p.text.Body.WriteString(fmt.Sprintf("%s%s/cases/%d%[1]s", crlf, p.PortalURL, c.Number)) // URLs are never wrapped
	}
	if kind == port25.NoticeOpenRelay {
		p.addTranscript(p.lastNote(port25.NoteFinding))
	}
}

func (p *Port25Composer) addCaseForProvider(c *port25.Case) {
	if p.Notice.Kind == port25.NoticeCustomerReply {
		p.addQuote(p.lastNote(port25.NoteCustomerReply).Text)
	}
	p.addParagraph(0, map[bool]string{true: "awaits-provider", false: "awaits-customer"}[c.AwaitsProvider])
	p.addCommand("case-command")
	switch {
	case c.ClosesLine():
		p.addParagraph(0, "reopen")
		p.addCommand("reopen-command")
	case p.Notice.Kind == port25.NoticeOverdue && !c.AwaitsProvider && p.Record.CanCloseLine():
		p.addParagraph(0, "close-line")
		p.addCommand("close-line-command")
	}
}

// replyKey returns the catalog key that explains what a reply to the notice does.
func (p *Port25Composer) replyKey(c *port25.Case) string {
	if c.HasComplaint || p.Record.IsLineClosed() || p.Record.LatestTest(c.Address) == nil { // never tested, so probably untestable
		return "reply"
	}
	return "reply-retest"
}

func (p *Port25Composer) lastNote(kind port25.NoteKind) port25.Note {
	for _, n := range slices.Backward(p.Notes) {
		if n.Kind == kind {
			return n
		}
	}
	return port25.Note{}
}

// stillBlockedKey returns the catalog key that explains why a relay test did not lift the block.
func (p *Port25Composer) stillBlockedKey(c *port25.Case) string {
	switch t := p.Record.LatestTest(c.Address); {
	case t != nil && t.Stage == port25.StageInconclusive:
		return "inconclusive-" + string(t.Inconclusive)
	case c.HasComplaint:
		return "still-abused"
	}
	return "still-queue"
}

// addInstructions describes what is blocked and how to get it unblocked.
func (p *Port25Composer) addInstructions(c *port25.Case) {
	b := p.Record.Blocks(c)
	p.addParagraph(0, "closed")
	if b.Filter {
		p.addParagraph(4, "closed-filter")
	} else {
		p.addParagraph(4, "closed-port")
	}
	if b.Relay {
		p.addParagraph(4, "closed-relay")
	}
	p.addParagraph(0, map[bool]string{true: "line-mail-kept", false: "inbound-continues"}[p.Record.IsLineClosed()])
	p.addParagraph(0, "do")
	p.addParagraph(4, "do-fix")
	p.addParagraph(4, "do-queue")
	if c.HasComplaint {
		p.addParagraph(4, "do-answer")
	} else {
		p.addParagraph(4, "do-test")
	}
	if p.Notice.Kind != port25.NoticeNoResponse && !c.AwaitsProvider {
		p.addParagraph(0, "do-until")
	}
	if p.Record.CanCloseLine() {
		p.addParagraph(0, "do-or-closed")
	}
}

func (p *Port25Composer) addTranscript(n port25.Note) {
	if len(n.Blocklists) > 0 {
		p.addPlaceholders("lists", strings.Join(n.Blocklists, ", "))
		p.addParagraph(0, "lists")
	}
	if len(n.Transcript) == 0 {
		return
	}
	p.addParagraph(0, "transcript")
	p.text.BlankLine()
	for _, line := range n.Transcript {
		prefix := "    <- "
		if line.FromClient {
			prefix = "    -> "
		} else if line.ShouldReject {
			prefix = "!!! <- "
		}
		p.text.Body.WriteString(prefix + mailgen.Printable(line.Text, true) + crlf)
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

// Send sends a pending notice of a port 25 record. A notice without a deliverable recipient is still marked as
// sent, because the portal and the command line show the same information.
func (n *Port25Notifier) Send(ctx context.Context, rec *port25.Record, pending port25.Notice) error {
	notes, err := n.Cases.Notes(rec.Login, pending.Case)
	if err != nil {
		return err
	}
	composer := Port25Composer{Hostname: n.Hostname, Record: rec, Notice: pending, Notes: notes}
	if url := n.PortalURL(); url != "" {
		composer.PortalURL = strings.TrimRight(url, "/") + "/my/port25"
	}
	rcpts := n.Router.Owners(rec.Login)
	if pending.Kind.IsForProvider() {
		if rcpts = n.Router.ForQueue(n.Operator(), spool.QuarantineQueue("")); len(rcpts.To) == 0 {
			n.Log.Warn("cannot send port 25 notification to the provider: set smtpd.postmaster to a deliverable address", "account", rec.Login, "about", string(pending.Kind))
		}
	} else if len(rcpts.To) == 0 { // the account has a mailbox even if no address routes to it
		rcpts.To = mailboxTarget(rec.Login, n.Hostname)
	}
	notice, body, err := composer.Compose(rcpts, n.Now())
	if err != nil {
		n.Log.Error("cannot compose port 25 notification; please report this bug", "account", rec.Login, "about", string(pending.Kind), "error", err)
	}
	return n.Commit(ctx, port25.MarkNotified{Login: rec.Login, Number: pending.Number}, notice, body)
}

package notice

import (
	"context"
	_ "embed"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/port25"
	"bsmtpd/delivery/mailgen"
)

//go:embed port25_en.txt
var port25EN string

//go:embed port25_nl.txt
var port25NL string

var port25Catalogs = mailgen.Catalogs(port25EN, port25NL)

// port25Draft is a notice about a port 25 exception or an abuse case (guarantee A9).
type port25Draft struct {
	*draft
	Record *port25.Record
	Notice port25.Notice
	Notes  []port25.Note // the notes of the notice's case
}

// compose writes the notice. It removes the recipients if the exception or case has since been removed or changed state.
func (p *port25Draft) compose() *draft {
	kind := p.Notice.Kind
	p.Catalog = port25Catalogs[p.Locale]
	p.Set("account", string(p.Record.Login))
	p.Set("case", strconv.Itoa(p.Notice.Case))
	p.Set("address", p.Catalog["whole-line"])
	if p.Notice.Address.IsValid() {
		p.Set("address", p.Notice.Address.String())
	}
	x, c := p.Record.Exception(p.Notice.Address), p.Record.Case(p.Notice.Case)
	switch {
	case p.Notice.Case == 0 && x != nil && !p.isOutdated(x):
		p.addException(x)
	case c != nil && !p.isOutdatedByCase(c):
		p.addCase(c)
	default:
		p.To = nil
		return p.draft
	}
	if c != nil && c.ReplyAddress != "" && !kind.IsForProvider() {
		p.author = p.Catalog["author"] + " " + mailgen.HeaderAddress(c.ReplyAddress)
	}
	return p.finish(string(kind), "access.%d", p.Notice.Number)
}

// isOutdated reports whether the notice no longer matches the exception. A request that has been decided needs no
// notice, and a changed decision gets its own.
func (p *port25Draft) isOutdated(x *port25.Exception) bool {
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
func (p *port25Draft) isOutdatedByCase(c *port25.Case) bool {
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

// addItem adds a catalog entry as an indented paragraph.
func (p *port25Draft) addItem(name string) { p.Quote(p.Sentence(name)) }

// addQuote adds user-supplied text, sanitized and indented.
func (p *port25Draft) addQuote(text string) {
	p.BlankLine()
	for line := range strings.Lines(text) {
		p.Paragraph(4, mailgen.Printable(strings.TrimSpace(line), true))
	}
}

// addCommand adds a command line. It is not wrapped, so that it can be copied.
func (p *port25Draft) addCommand(name string) { p.Line(crlf + "    " + p.Sentence(name)) }

func (p *port25Draft) addException(x *port25.Exception) {
	p.Set("ground", string(x.Category))
	p.setTime("due", x.Due())
	p.Section(string(p.Notice.Kind))
	if p.Notice.Kind.IsForProvider() {
		p.addQuote(x.Justification)
		for _, q := range x.Questions {
			p.Section("our-question")
			p.addQuote(q.Text)
			p.Section("their-answer")
			p.addQuote(q.Answer)
		}
		p.Section("decide")
		p.addCommand("decide-command")
		return
	}
	if x.AwaitsCustomer() {
		p.addQuote(x.LastQuestion().Text)
		p.Section("question-do")
		p.addPortalLink("/my/port25")
		return
	}
	p.addQuote(x.Reason)
	if x.State == port25.Granted && p.Record.BlockingCase(x.Address) != nil {
		p.Section("granted-blocked")
	}
	p.Section("inbound-continues")
}

func (p *port25Draft) addCase(c *port25.Case) {
	kind := p.Notice.Kind
	p.setTime("due", c.Due)
	p.Set("listing", strings.Join(p.lastNote(port25.NoteListing).Blocklists, ", "))
	p.Section(string(kind))
	if kind.IsForProvider() {
		p.addCaseForProvider(c)
		return
	}
	switch kind {
	case port25.NoticeLineClosed:
		if c.Closure.By != port25.SystemActor {
			p.addQuote(c.Closure.Reason)
		}
		p.Sections("line-mail-kept", "line-do")
	case port25.NoticeUnblocked:
		if c.ClosedBy != port25.SystemActor {
			p.addQuote(c.Reason)
		}
		if c.Closure.At != 0 && !p.Record.IsLineClosed() {
			p.Section("lifted-line")
		}
		if slices.ContainsFunc(p.Record.Cases, func(o port25.Case) bool { return o.IsOpen() }) {
			p.Section("lifted-other")
		}
	case port25.NoticeProviderComment:
		p.addQuote(p.lastNote(port25.NoteProviderComment).Text)
	case port25.NoticeTestResult:
		p.Section(p.stillBlockedKey(c))
	default:
		p.addInstructions(c)
	}
	if c.IsOpen() && c.ReplyAddress != "" {
		p.Section(p.replyKey(c))
	}
	p.addPortalLink(fmt.Sprintf("/my/port25/cases/%d", c.Number), "portal-link")
	if kind == port25.NoticeOpenRelay {
		p.addTranscript(p.lastNote(port25.NoteFinding))
	}
}

func (p *port25Draft) addCaseForProvider(c *port25.Case) {
	if p.Notice.Kind == port25.NoticeCustomerReply {
		p.addQuote(p.lastNote(port25.NoteCustomerReply).Text)
	}
	p.Section(map[bool]string{true: "awaits-provider", false: "awaits-customer"}[c.AwaitsProvider])
	p.addCommand("case-command")
	switch {
	case c.ClosesLine():
		p.Section("reopen")
		p.addCommand("reopen-command")
	case p.Notice.Kind == port25.NoticeOverdue && !c.AwaitsProvider && p.Record.CanCloseLine():
		p.Section("close-line")
		p.addCommand("close-line-command")
	}
}

// replyKey returns the catalog key that explains what a reply to the notice does.
func (p *port25Draft) replyKey(c *port25.Case) string {
	if c.HasComplaint || p.Record.IsLineClosed() || p.Record.LatestTest(c.Address) == nil { // never tested, so probably untestable
		return "reply"
	}
	return "reply-retest"
}

func (p *port25Draft) lastNote(kind port25.NoteKind) port25.Note {
	for _, n := range slices.Backward(p.Notes) {
		if n.Kind == kind {
			return n
		}
	}
	return port25.Note{}
}

// stillBlockedKey returns the catalog key that explains why a relay test did not lift the block.
func (p *port25Draft) stillBlockedKey(c *port25.Case) string {
	switch t := p.Record.LatestTest(c.Address); {
	case t != nil && t.Stage == port25.StageInconclusive:
		return "inconclusive-" + string(t.Inconclusive)
	case c.HasComplaint:
		return "still-abused"
	}
	return "still-queue"
}

// addInstructions describes what is blocked and how to get it unblocked.
func (p *port25Draft) addInstructions(c *port25.Case) {
	b := p.Record.Blocks(c)
	p.Section("closed")
	if b.Filter {
		p.addItem("closed-filter")
	} else {
		p.addItem("closed-port")
	}
	if b.Relay {
		p.addItem("closed-relay")
	}
	p.Section(map[bool]string{true: "line-mail-kept", false: "inbound-continues"}[p.Record.IsLineClosed()])
	p.Section("do")
	p.addItem("do-fix")
	p.addItem("do-queue")
	if c.HasComplaint {
		p.addItem("do-answer")
	} else {
		p.addItem("do-test")
	}
	if p.Notice.Kind != port25.NoticeNoResponse && !c.AwaitsProvider {
		p.Section("do-until")
	}
	if p.Record.CanCloseLine() {
		p.Section("do-or-closed")
	}
}

func (p *port25Draft) addTranscript(n port25.Note) {
	if len(n.Blocklists) > 0 {
		p.Set("lists", strings.Join(n.Blocklists, ", "))
		p.Section("lists")
	}
	if len(n.Transcript) == 0 {
		return
	}
	p.Section("transcript")
	p.BlankLine()
	for _, line := range n.Transcript {
		prefix := "    <- "
		if line.FromClient {
			prefix = "    -> "
		} else if line.ShouldReject {
			prefix = "!!! <- "
		}
		p.Line(prefix + mailgen.Printable(line.Text, true))
	}
}

// Port25Notifier sends the notices about port 25 exceptions and open-relay cases.
type Port25Notifier struct {
	Base
	Cases port25.Reader

	// Commit queues the notice and records it as sent, in one command.
	Commit CommitFunc[port25.MarkNotified]
}

// Send sends a pending notice of a port 25 record. A notice without a deliverable recipient is still marked as
// sent, because the portal and the command line show the same information.
func (n *Port25Notifier) Send(ctx context.Context, rec *port25.Record, pending port25.Notice) error {
	log := n.Log.With("account", rec.Login, "about", string(pending.Kind))
	notes, err := n.Cases.Notes(rec.Login, pending.Case)
	if err != nil {
		return err
	}
	rcpts := n.ownersOrMailbox(rec.Login)
	if pending.Kind.IsForProvider() {
		if rcpts = n.provider(); len(rcpts.To) == 0 {
			log.Warn("cannot send port 25 notification to the provider: set smtpd.postmaster to a deliverable address")
		}
	}
	p := port25Draft{n.newDraft(rcpts), rec, pending, notes}
	return n.Commit.do(ctx, log, port25.MarkNotified{Login: rec.Login, Number: pending.Number}, p.compose())
}

package bounce

import (
	"cmp"
	_ "embed"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/account/port25"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

//go:embed access_en.txt
var accessEN string

//go:embed access_nl.txt
var accessNL string

var accessSentences = map[Locale]i18n.Book{English: i18n.Parse(accessEN), Dutch: i18n.Parse(accessNL)}

// AccessLetter is one about port 25, or about a case (A9).
type AccessLetter struct {
	Hostname string
	Pages    string // where customers see their cases; empty: nowhere
	Dossier  *port25.Dossier
	Owed     port25.Letter
	Notes    []port25.Note // of its case

	l   *letter
	err error // the first
}

// Write gives the whole message. It has no targets where what it is about has gone, or is otherwise by now.
func (a *AccessLetter) Write(who People, now mail.Time) (spool.Enqueue, []byte, error) {
	locale := who.Locale
	if !locale.Valid() || a.Owed.About.ToProvider() {
		locale = English
	}
	a.l = &letter{texts: accessSentences[locale], host: a.Hostname, account: string(a.Dossier.Login)}
	address := a.l.texts["whole-line"]
	if a.Owed.Address.IsValid() {
		address = a.Owed.Address.String()
	}
	a.fill("address", address, "case", strconv.Itoa(a.Owed.Case))
	switch x, c := a.Dossier.Exception(a.Owed.Address), a.Dossier.Case(a.Owed.Case); {
	case len(who.To) == 0:
		return spool.Enqueue{}, nil, nil
	case a.Owed.Case == 0 && x != nil && !a.outdated(x):
		a.exception(x)
	case c != nil && (c.IsOpen() || a.Owed.About == port25.Lifted):
		a.ofCase(c)
	default:
		return spool.Enqueue{}, nil, nil
	}
	subject, err := a.l.sentence("subject-" + string(a.Owed.About))
	if err = cmp.Or(a.err, err); err != nil {
		return spool.Enqueue{}, nil, err
	}
	body := notice(a.l, locale, who, subject, fmt.Sprintf("<access.%d.%s@%s>", a.Owed.Number, mail.ID(now), a.Hostname), now)
	return letterTo(who, body), body, nil
}

// outdated: a request that is decided needs no letter, and a decision that was changed has another.
func (a *AccessLetter) outdated(x *port25.Exception) bool {
	if a.Owed.About.ToProvider() {
		return x.State != port25.Asked
	}
	return string(x.State) != string(a.Owed.About)
}

func (a *AccessLetter) fill(pairs ...string) {
	for i := 0; i+1 < len(pairs); i += 2 {
		a.l.more = append(a.l.more, "{"+pairs[i]+"}", printable(pairs[i+1], true))
	}
}

// say adds a paragraph of sentences.
func (a *AccessLetter) say(indent int, names ...string) {
	if a.l.b.Len() > 0 {
		a.l.gap()
	}
	a.err = cmp.Or(a.err, a.l.say(indent, names...))
}

// quote adds somebody's words.
func (a *AccessLetter) quote(text string) {
	a.l.gap()
	for line := range strings.Lines(text) {
		a.l.paragraph(4, printable(strings.TrimSpace(line), true))
	}
}

// command adds a line to be copied, which is not wrapped.
func (a *AccessLetter) command(name string) {
	text, err := a.l.sentence(name)
	a.err = cmp.Or(a.err, err)
	a.l.b.WriteString(crlf + "    " + text + crlf)
}

func (a *AccessLetter) exception(x *port25.Exception) {
	a.fill("ground", string(x.Ground), "due", forPeople(x.Due()))
	a.say(0, string(a.Owed.About))
	if a.Owed.About.ToProvider() {
		a.quote(x.Why)
		a.say(0, "decide")
		a.command("decide-command")
		return
	}
	a.quote(x.Reason)
	if x.State == port25.Granted && a.Dossier.Blocking(x.Address) != nil {
		a.say(0, "granted-blocked")
	}
	a.say(0, "mail-comes")
}

func (a *AccessLetter) ofCase(c *port25.Case) {
	about := a.Owed.About
	a.fill("due", forPeople(c.Due))
	a.say(0, string(about))
	switch about {
	case port25.Answered, port25.Overdue:
		if about == port25.Answered {
			a.quote(a.last(port25.Answer).Text)
		}
		a.say(0, map[bool]string{true: "turn-ours", false: "turn-his"}[c.Ours])
		a.command("case-command")
		return
	case port25.Lifted:
		if c.ClosedBy != port25.Itself {
			a.quote(c.Reason)
		}
		if slices.ContainsFunc(a.Dossier.Cases, func(o port25.Case) bool { return o.IsOpen() }) {
			a.say(0, "lifted-other")
		}
	case port25.Remarked:
		a.quote(a.last(port25.Remark).Text)
	case port25.Tested:
		a.say(0, a.whyStill(c))
	default:
		a.whatToDo(c)
	}
	if a.Pages != "" {
		a.say(0, "pages")
		a.l.b.WriteString(fmt.Sprintf("%s%s/cases/%d%[1]s", crlf, a.Pages, c.Number)) // on a line of its own, however long
	}
	if about == port25.Found {
		a.dialogue(a.last(port25.Finding))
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
	switch t := a.Dossier.Trial(c.Address); {
	case t != nil && t.Stage == port25.Unknown:
		return "doubt-" + string(t.Doubt)
	case c.Abused:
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
	if c.Abused {
		a.say(4, "do-answer")
	} else {
		a.say(4, "do-test")
	}
	if a.Owed.About != port25.Silent && !c.Ours {
		a.say(0, "do-until")
	}
}

func (a *AccessLetter) dialogue(n port25.Note) {
	if len(n.Lists) > 0 {
		a.fill("lists", strings.Join(n.Lists, ", "))
		a.say(0, "lists")
	}
	if len(n.Lines) == 0 {
		return
	}
	a.say(0, "dialogue")
	a.l.gap()
	for _, line := range n.Lines {
		mark := "    <- "
		if line.Ours {
			mark = "    -> "
		} else if line.Wrong {
			mark = "!!! <- "
		}
		a.l.b.WriteString(mark + printable(line.Text, true) + crlf)
	}
}

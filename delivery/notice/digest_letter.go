package notice

import (
	"cmp"
	"fmt"
	"io"
	"regexp"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
)

// What a digest shows of a message: enough to know it again. In bytes.
const (
	maxGlance  = 256 << 10 // that are read of a message
	maxSaid    = 4 << 10   // of a text before it is cleaned
	maxTitle   = 120       // of a subject
	maxName    = 80        // of an address, or of its name
	maxWords   = 200       // of a text
	maxWhy     = 400       // of a reason: it names files
	maxReaders = 3         // recipients that are named
)

// letter is a whole message in plain text. Its lines are as long as they are: a telephone breaks
// them where its screen ends, and lines that were broken before would be broken twice.
func (g *Digester) letter(login mail.Login, n *news, who People) ([]byte, error) {
	l, locale, operator := g.begin(login, &who)
	more := l.Placeholders
	count := func(n int) { l.Placeholders = append(slices.Clip(more), "{count}", strconv.Itoa(n)) }
	count(n.count())
	subject, err := l.Sentence("subject-digest")
	if err != nil {
		return nil, err
	}
	ask := "digest-ask"
	if operator == "" {
		ask = "digest-ask-provider"
	}
	first := []string{"digest-intro", "", ask}
	free := slices.ContainsFunc(n.groups(), func(of *group) bool {
		return slices.ContainsFunc(of.newest, func(k kept) bool { return !k.barred })
	})
	if free {
		first = append(first, "", "digest-command")
	}
	if err := addLines(l, first...); err != nil {
		return nil, err
	}
	for _, part := range []struct {
		of    *group
		title string
	}{{&n.files, "digest-files"}, {&n.apart, "digest-apart"}, {&n.spam, "digest-spam"}} {
		if part.of.n == 0 {
			continue
		}
		count(part.of.n)
		if err := addLines(l, "", "", part.title); err != nil {
			return nil, err
		}
		for i := range part.of.newest {
			k := &part.of.newest[i]
			l.Placeholders, l.ID = g.describe(k, who, l.Catalog, locale), k.ID.String()
			if k.barred && free {
				l.Placeholders = append(l.Placeholders, "{barred}", k.ID.String())
			}
			if err := addLines(l, append([]string{""}, itemLines(l.Placeholders)...)...); err != nil {
				return nil, err
			}
		}
		if rest := part.of.n - len(part.of.newest); rest > 0 {
			count(rest)
			if err := addLines(l, "", "digest-more"); err != nil {
				return nil, err
			}
		}
	}
	return g.end(l, n, locale, who, subject, operator), nil
}

func (g *Digester) begin(login mail.Login, who *People) (*mailgen.Text, mailgen.Locale, mail.Address) {
	locale := who.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	operator := g.operator.Load().(mail.Address)
	return &mailgen.Text{Catalog: sentences[locale], Host: g.d.Hostname, Account: mailgen.Printable(string(login), true),
		Placeholders: []string{"{operator}", mailgen.Printable(string(operator), true)}}, locale, operator
}

func (g *Digester) end(l *mailgen.Text, n *news, locale mailgen.Locale, who People, subject string, operator mail.Address) []byte {
	now := g.d.Now()
	b := buildMessage(l, locale, who, subject, fmt.Sprintf("<digest.%s.%s@%s>", n.upto, mail.ID(now), g.d.Hostname), now)
	if operator != "" {
		b = append([]byte("Reply-To: "+mailgen.HeaderAddress(operator)+crlf), b...)
	}
	return b
}

// bare is a letter without a word of strangers, for a server that has taken theirs for ours.
func (g *Digester) bare(login mail.Login, n *news, who People) ([]byte, error) {
	l, locale, operator := g.begin(login, &who)
	l.Placeholders = append(l.Placeholders, "{count}", strconv.Itoa(n.count()))
	subject, err := l.Sentence("subject-digest")
	if err != nil {
		return nil, err
	}
	ask := "digest-bare-ask"
	if operator == "" {
		ask = "digest-bare-ask-provider"
	}
	if err := addLines(l, "digest-bare", "", ask, "", "digest-bare-pass"); err != nil {
		return nil, err
	}
	return g.end(l, n, locale, who, subject, operator), nil
}

// refused is what a reader's own server has said to a letter of the last days; empty: nothing. A letter
// about unwanted mail quotes it, and many a filter goes by words.
func (g *Digester) refused(to []spool.Target) string {
	for _, t := range to {
		var err error // of one row: then the letter is as usual
		for r := range g.d.Spool.QueueTrash(t.Queue, 0, &err) {
			if len(r.Bounced) == 0 || !r.Message.From.IsNull() {
				continue
			}
			if digest, came := g.isDigest(&r.Message); digest && !came {
				return r.Reason
			}
		}
	}
	return ""
}

// addLines adds sentences, each on a line of its own; one without a name is an empty line.
func addLines(l *mailgen.Text, names ...string) error {
	for _, name := range names {
		if name != "" {
			s, err := l.Sentence(name)
			if err != nil {
				return err
			}
			l.Body.WriteString(s)
		}
		l.BlankLine()
	}
	return nil
}

// itemLines names the sentences about a message, without those that would say nothing.
func itemLines(more []string) (names []string) {
	for i := 0; i < len(more); i += 2 {
		if more[i+1] != "" {
			names = append(names, "digest-item-"+strings.Trim(more[i], "{}"))
		}
	}
	return append(names, "digest-item-id")
}

// describe says what there is to say of a message, in the order in which people want to know.
func (g *Digester) describe(k *kept, who People, texts map[string]string, locale mailgen.Locale) []string {
	at := func(t mail.Time) string { return t.Std().In(g.d.Zone).Format("2006-01-02 15:04 MST") }
	var title, from, words string
	if g.d.Private == nil || !g.d.Private(&k.Message, who) {
		title, from, words = g.glance(&k.Message)
		title = cmp.Or(title, texts["digest-no-subject"])
	}
	sender := address(string(k.From))
	if sender == from || strings.HasSuffix(from, "<"+sender+">") {
		sender = "" // said once
	}
	var to []string
	for _, r := range k.To[:min(len(k.To), maxReaders)] {
		to = append(to, address(string(r.Address)))
	}
	if rest := len(k.To) - len(to); rest > 0 {
		to = append(to, "+"+strconv.Itoa(rest))
	}
	until := ""
	if k.Expires != 0 {
		until = at(k.Expires)
	}
	return []string{
		"{subject}", title, "{from}", from, "{sender}", sender, "{to}", strings.Join(to, ", "), "{when}", at(k.Arrived),
		"{why}", cmp.Or(whyKept(k.said.Reason, locale), texts["digest-no-reason"]), "{words}", words, "{until}", until,
	}
}

// whyKept is a message's reason as its reader has it; empty: it looks unwanted, as a whole. Reasons that name
// files stay as they are.
func whyKept(why string, locale mailgen.Locale) string {
	switch c := policy.CauseOf(why, ""); {
	case c == policy.CauseFile, c == policy.CauseUnscanned, c == policy.CauseVirus, c == policy.CauseOther && locale == mailgen.English:
		return inert(why, maxWhy)
	default:
		return i18n.Causes(string(locale))[string(c)]
	}
}

// glance reads what people would see first of a message. What cannot be read is empty: they
// hear of the message all the same.
func (g *Digester) glance(msg *spool.Message) (subject, from, words string) {
	defer g.broken(msg)
	text, err := g.d.Spool.Open(msg)
	if err != nil {
		return "", "", ""
	}
	defer text.Close()
	v, _ := mimeparse.Summarize(io.LimitReader(text, maxGlance), mimeparse.Primary) // an error: what came before it
	subject = inert(v.Header.Decoded("Subject"), maxTitle)
	if all := v.Header.Addresses("From"); len(all) > 0 {
		from = address(all[0].Addr)
		if name := inert(all[0].Name, maxName); name != "" {
			from = name + " <" + from + ">"
		}
	}
	for i := 0; i < len(v.Texts) && words == ""; i++ {
		words = inert(v.Texts[i].Text, maxWords)
	}
	return subject, from, words
}

// digestID is how the Message-ID of a digest begins, whichever node has written it. Mailing lists
// send digests, too, and those are mail like any other.
var digestID = regexp.MustCompile(`^<digest\.[0-9A-V]{13}\.[0-9A-V]{13}@`)

// echoes reports whether all that is new are digests that somebody has sent on to the account:
// a letter about them would come back as well, day after day.
func (g *Digester) echoes(n *news) bool {
	for _, of := range n.groups() {
		if of.n > len(of.newest) {
			return false
		}
		for i := range of.newest {
			if digest, _ := g.isDigest(&of.newest[i].Message); !digest {
				return false
			}
		}
	}
	return true
}

// isDigest reports whether a message calls itself a digest, as anybody's can, and whether it has come
// from elsewhere: then this server's Received field stands in it, which letters that are written here lack.
func (g *Digester) isDigest(msg *spool.Message) (is, came bool) {
	defer g.broken(msg)
	text, err := g.d.Spool.Open(msg)
	if err != nil {
		return false, false
	}
	defer text.Close()
	h := mimeparse.Open(io.LimitReader(text, maxGlance), mimeparse.Primary).Header
	return digestID.MatchString(strings.TrimSpace(h.Get("Message-ID"))), h.Get("Received") != ""
}

// broken is deferred where a message is read. Some are made to break programs, and one that
// breaks this must not end the node, and then the next one that leads.
func (g *Digester) broken(msg *spool.Message) {
	if p := recover(); p != nil {
		g.d.Log.Error("panic while parsing quarantined message; please report this bug", "id", msg.ID, "panic", p, "stack", string(debug.Stack()))
	}
}

// plainAddress is one of which a mail program makes an address and nothing else.
var plainAddress = regexp.MustCompile(`^[A-Za-z0-9._+=-]+@[A-Za-z0-9.-]+$`)

func address(a string) string {
	if len(a) <= maxName && plainAddress.MatchString(a) {
		return a
	}
	return inert(a, maxName)
}

// inert makes a text of strangers one line of at most so many bytes, in which nothing is hidden
// and of which no program makes a link: example[.]com. A character that nobody sees would not do
// for that, for programs pass over it, as those do that look up names.
func inert(s string, most int) string {
	s = strings.ToValidUTF8(s[:min(len(s), maxSaid)], "")
	var words []string
	for word := range strings.FieldsSeq(strings.Map(visible, s)) {
		if strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsMark(r) }) {
			words = append(words, unlinked(word))
		}
	}
	s = strings.Join(words, " ")
	if len(s) <= most {
		return s
	}
	end := most
	for !utf8.RuneStart(s[end]) {
		end--
	}
	return s[:end] + "…"
}

// visible drops what has no form of its own: control characters, and those that turn the line
// around or hide between letters.
func visible(r rune) rune {
	switch {
	case unicode.IsSpace(r):
		return ' '
	case !unicode.IsPrint(r):
		return -1
	}
	return r
}

// unlinked takes a word apart where it might be an address on the web.
func unlinked(word string) string {
	word = strings.ReplaceAll(word, "://", "[:]//")
	isNumber := strings.Count(word, ".") >= 3 // an address of four numbers
	var b strings.Builder
	before := ' '
	for i, r := range word {
		next, _ := utf8.DecodeRuneInString(word[i+utf8.RuneLen(r):])
		joins := isWord(before) && isWord(next) && (isNumber || !unicode.IsDigit(next))
		if before = r; joins && strings.ContainsRune(".。．｡", r) {
			b.WriteString("[.]")
			continue
		}
		b.WriteRune(r)
	}
	return b.String()
}

func isWord(r rune) bool {
	return r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsNumber(r) || unicode.IsMark(r)
}

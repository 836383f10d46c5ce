package notice

import (
	"cmp"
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

// Limits on what a digest shows of a message, which need only be enough to recognize it.
const (
	maxPreviewRead      = 256 << 10 // bytes read from a message
	maxDefangInput      = 4 << 10   // bytes of a string that defang processes
	maxSubjectBytes     = 120
	maxNameBytes        = 80  // for an address or a display name
	maxPreviewBytes     = 200 // for the excerpt of the body
	maxReasonBytes      = 400 // generous because a reason can list file names
	maxListedRecipients = 3   // recipients shown per message
)

// compose returns the digest. Its lines are not wrapped, because phones would wrap them again at the screen width.
// Without details, it quotes nothing from the quarantined messages. That is for a server that has rejected an earlier
// digest, presumably for the quoted spam.
func (d *Digester) compose(login mail.Login, content *digestContent, rcpts Recipients, withDetails bool) *draft {
	user := d.UserAddress(login)
	text := d.newDraft(rcpts)
	text.replyTo = d.Operator() // at which customers can request a release
	text.Set("operator", string(text.replyTo))
	text.Set("account", displayName(login, user))
	if withDetails {
		d.addDetails(text, content, user)
	} else {
		text.addCounted("digest-bare", content.count())
		text.addSpaced(askKey("digest-bare-ask", text.replyTo))
		text.addSpaced("digest-bare-allow")
	}
	text.Set("count", strconv.Itoa(content.count()))
	return text.finish("digest", "digest.%s", content.lastID)
}

// addDetails says how to release mail, and lists the messages.
func (d *Digester) addDetails(text *draft, content *digestContent, user mail.Address) {
	text.addCounted("digest-intro", content.count())
	text.addSpaced(askKey("digest-ask", text.replyTo))
	releasable := slices.ContainsFunc(content.items(), func(item digestItem) bool { return !item.restricted })
	if releasable && !text.omitsPreviews { // that postmaster cannot log in
		text.addSpaced(userVariant("digest-command", user))
	}
	titles := []string{"digest-files", "digest-caution", "digest-spam"}
	for i, group := range content.groups() {
		if group.count == 0 {
			continue
		}
		text.Line(crlf)
		text.addCounted(titles[i], group.count)
		for _, item := range group.newest {
			d.addItem(text, &item, releasable)
		}
		if rest := group.count - len(group.newest); rest > 0 {
			text.BlankLine()
			text.addCounted(userVariant("digest-more", user), rest)
		}
	}
}

// askKey returns the catalog key of a sentence that says whom to ask, which differs if operator is empty.
func askKey(key string, operator mail.Address) string {
	if operator == "" {
		return key + "-provider"
	}
	return key
}

// recentRejection returns the reply with which a recipient's server rejected a digest that is still in the trash,
// or "" if there is none. Digests quote spam, so content filters may reject them.
func (d *Digester) recentRejection(to []spool.Target) string {
	for _, t := range to {
		var err error // ignored; an unreadable record results in a normal digest
		for r := range d.Spool.QueueTrash(t.Queue, 0, &err) {
			if len(r.Bounced) == 0 || !r.Message.From.IsNull() {
				continue
			}
			if digest, received := d.isDigest(&r.Message); digest && !received {
				return r.Reason
			}
		}
	}
	return ""
}

// addCounted appends a catalog entry with the placeholder {count}, as an unwrapped line.
func (d *draft) addCounted(name string, count int) {
	d.Set("count", strconv.Itoa(count))
	d.Line(d.Sentence(name))
}

// addSpaced appends a blank line, and a catalog entry as an unwrapped line.
func (d *draft) addSpaced(name string) { d.Line(crlf + d.Sentence(name)) }

// addItem describes a message, omitting the lines that have no value. releasable means that the digest has told the
// customer how to release mail.
func (d *Digester) addItem(text *draft, item *digestItem, releasable bool) {
	formatTime := func(t mail.Time) string { return t.Std().In(d.Zone).Format("2006-01-02 15:04 MST") }
	var subject, from, excerpt string
	mayRead := !d.IsPrivate(&item.Message, text.Recipients)
	summary := item.summary
	summary.Reason = mail.ShowContent(summary.MarkedReason, mayRead)
	if mayRead {
		subject, from, excerpt = d.preview(&item.Message)
		subject = cmp.Or(subject, text.Catalog["digest-no-subject"])
	}
	if text.omitsPreviews {
		excerpt = ""
	}
	sender := safeAddress(string(item.From))
	if sender == from || strings.HasSuffix(from, "<"+sender+">") {
		sender = "" // already shown as the From address
	}
	var to []string
	for _, r := range item.To[:min(len(item.To), maxListedRecipients)] {
		to = append(to, safeAddress(string(r.Address)))
	}
	if rest := len(item.To) - len(to); rest > 0 {
		to = append(to, "+"+strconv.Itoa(rest))
	}
	add := func(name, value string) {
		if value != "" {
			text.Values[name] = value // already defanged
			text.Line(text.Sentence("digest-item-" + name))
		}
	}
	text.BlankLine()
	add("subject", subject)
	add("from", from)
	add("sender", sender)
	add("to", strings.Join(to, ", "))
	add("when", formatTime(item.Arrived))
	label := "digest-no-reason"
	if summary.Files == policy.KeyCertainSpam {
		label = "digest-certain-spam"
	}
	add("why", cmp.Or(quarantineReason(summary, text.Locale), text.Catalog[label]))
	add("preview", excerpt)
	if item.Expires != 0 {
		add("until", formatTime(item.Expires))
	}
	if item.restricted && releasable {
		add("restricted", item.ID.String())
	}
	add("id", item.ID.String())
}

// quarantineReason returns the reason for quarantining in the recipient's language, or "" if the generic text for
// spam applies. Reasons that name files are not translated.
func quarantineReason(summary policy.Summary, locale mailgen.Locale) string {
	switch cause := summary.Explain().Cause; {
	case cause == policy.CauseFile, cause == policy.CauseUnscanned, cause == policy.CauseVirus:
		return defang(summary.Reason, maxReasonBytes)
	case cause.Public() == "" && locale == mailgen.English:
		return defang(summary.Reason, maxReasonBytes)
	default:
		return i18n.Causes(string(locale))[cause.Public()]
	}
}

// preview returns the defanged subject, author and first text of a message. Unreadable values are empty, so that
// the message is still listed.
func (d *Digester) preview(msg *spool.Message) (subject, from, excerpt string) {
	defer d.recoverPanic(msg)
	body, err := d.Spool.Open(msg)
	if err != nil {
		return "", "", ""
	}
	defer body.Close()
	v, _ := mimeparse.Summarize(io.LimitReader(body, maxPreviewRead), mimeparse.Primary) // on error, use the partial result
	subject = defang(v.Header.Decoded("Subject"), maxSubjectBytes)
	if addrs := v.Header.Addresses("From"); len(addrs) > 0 {
		from = safeAddress(addrs[0].Addr)
		if name := defang(addrs[0].Name, maxNameBytes); name != "" {
			from = name + " <" + from + ">"
		}
	}
	for i := 0; i < len(v.Texts) && excerpt == ""; i++ {
		excerpt = defang(v.Texts[i].Text, maxPreviewBytes)
	}
	return subject, from, excerpt
}

// digestIDRE matches the Message-ID of a quarantine digest from any node. It must not match mailing list digests,
// which are ordinary mail.
var digestIDRE = regexp.MustCompile(`^<digest\.[0-9A-V]{13}\.[0-9A-V]{13}@`)

// isLoop reports whether all unreported messages are digests that were forwarded back to the account. A digest
// about them would come back too, every day.
func (d *Digester) isLoop(content *digestContent) bool {
	items := content.items()
	for _, item := range items {
		if digest, _ := d.isDigest(&item.Message); !digest {
			return false
		}
	}
	return len(items) == content.count()
}

// isDigest reports whether a message has the Message-ID of a digest, which any sender can forge. received means
// that the message came from outside: it has a Received header, which locally generated digests lack.
func (d *Digester) isDigest(msg *spool.Message) (ok, received bool) {
	defer d.recoverPanic(msg)
	body, err := d.Spool.Open(msg)
	if err != nil {
		return false, false
	}
	defer body.Close()
	h := mimeparse.Open(io.LimitReader(body, maxPreviewRead), mimeparse.Primary).Header
	return digestIDRE.MatchString(strings.TrimSpace(h.Get("Message-ID"))), h.Get("Received") != ""
}

// recoverPanic must be deferred by functions that parse a message. Quarantined mail may be malicious, and a parser
// panic would otherwise crash each successive leader.
func (d *Digester) recoverPanic(msg *spool.Message) {
	if p := recover(); p != nil {
		d.Log.Error("panic while parsing quarantined message; please report this bug", "id", msg.ID, "panic", p, "stack", string(debug.Stack()))
	}
}

// plainAddressRE matches addresses that mail clients cannot interpret as anything else, such as a web link.
var plainAddressRE = regexp.MustCompile(`^[A-Za-z0-9._+=-]+@[A-Za-z0-9.-]+$`)

func safeAddress(a string) string {
	if len(a) <= maxNameBytes && plainAddressRE.MatchString(a) {
		return a
	}
	return defang(a, maxNameBytes)
}

// defang converts untrusted text to one line without hidden characters, truncated after limit bytes. It breaks up
// anything that a mail client could turn into a link, as in example[.]com. An invisible separator would not work,
// because mail clients and name lookups ignore such characters.
func defang(s string, limit int) string {
	s = mail.Truncate(s, maxDefangInput)
	var words []string
	for word := range strings.FieldsSeq(s) {
		word = mail.ReplaceUnprintable(word, -1)
		if strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsMark(r) }) {
			words = append(words, defangWord(word))
		}
	}
	return mail.Shorten(strings.Join(words, " "), limit, "…")
}

// defangWord brackets the separators in a word that could be a URL, hostname or IP address.
func defangWord(word string) string {
	word = strings.ReplaceAll(word, "://", "[:]//")
	maybeIPv4 := strings.Count(word, ".") >= 3 // possibly an IPv4 address
	var b strings.Builder
	prev := ' '
	for i, r := range word {
		next, _ := utf8.DecodeRuneInString(word[i+utf8.RuneLen(r):])
		inWord := isWordRune(prev) && isWordRune(next) && (maybeIPv4 || !unicode.IsDigit(next))
		if prev = r; inWord && strings.ContainsRune(".。．｡", r) {
			b.WriteString("[.]")
			continue
		}
		b.WriteRune(r)
	}
	return b.String()
}

func isWordRune(r rune) bool {
	return r == '-' || r == '_' || unicode.IsLetter(r) || unicode.IsNumber(r) || unicode.IsMark(r)
}

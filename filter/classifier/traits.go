package classifier

import (
	"net/mail"
	"strings"
	"unicode/utf8"

	"bsmtpd/mail/mimeparse"
)

// trait is a structural feature of a message. Its value is an index into the model, so adding or reordering traits
// requires retraining the base model.
//
// HTML, images, hidden preview text, tracking links and base64 are deliberately not traits. They indicate spam in
// the older training data, but most wanted mail has them today.
type trait int

// The traits.
const (
	bias trait = iota // present in every message; the intercept of the score
	quotedLines
	hasReferences
	subjectRe
	hasOrganization
	hasCc
	hasMimeOLE
	flowed
	senderDigits
	senderFreemail
	senderTitle
	senderCapitals
	replyToFreemail
	undisclosedRecipients
	toSender
	urgent
	msMailPriority
	priorityNoMailer
	fakeOutlook
	badDate
	badMessageID
	noSubject
	subjectCapitals
	subjectMoney
	subjectGap
	subjectGarbled
	subjectRandom
	styledLetters
	malformed
	singleAlternative
	htmlNoCharset
	legacyHTML
	longGap
	longWord
	largeSum
	textFreemail
	linkIP
	linkEscaped
	linkAnonymous
	linkSenderDomain
	insecureLinks
	cheapTLD

	NumTraits = 48 // includes spare slots
)

// traitDescriptions holds the texts shown to support staff. A trait without one is never listed as a reason.
var traitDescriptions = [NumTraits]string{
	senderDigits: "many digits in sender's address", senderTitle: "title in sender's name", senderCapitals: "all-caps sender's name",
	replyToFreemail: "replies go to a different freemail address", undisclosedRecipients: "undisclosed recipients", urgent: "marked as urgent",
	fakeOutlook: "forged mail client", badDate: "invalid date", badMessageID: "invalid Message-ID", noSubject: "no subject",
	subjectCapitals: "all-caps subject", subjectMoney: "price in subject", subjectGap: "long gap in subject", subjectGarbled: "undecodable subject",
	subjectRandom: "random characters in subject",
	styledLetters: "symbols that imitate letters", malformed: "malformed message", htmlNoCharset: "HTML without a charset",
	largeSum: "large sum of money", textFreemail: "freemail address in the text", linkIP: "link to a bare IP address",
	linkEscaped: "obfuscated link", linkAnonymous: "link to a URL shortener or cloud storage", insecureLinks: "no HTTPS link",
	cheapTLD: "domain under a frequently abused TLD",
}

// fixedWeights holds the weights that are set by judgment instead of trained. The training data has too little
// personal and business mail, and too little recent fraud, with real headers.
var fixedWeights = [NumTraits]float64{
	bias: -0.2, badDate: 0.25, senderFreemail: 0.1, senderTitle: 0.3, replyToFreemail: 0.4, undisclosedRecipients: 0.3, urgent: 0.15, noSubject: 0.1,
	subjectGarbled: 0.5,
}

// FixedWeight returns the weight of a feature that must not be trained, or 0 for any other feature.
func FixedWeight(id uint64) float64 {
	if id < NumTraits {
		return fixedWeights[id]
	}
	return 0
}

// addStructureTraits adds the traits of a message's MIME structure, header and links.
func (e *extractor) addStructureTraits(msg *mimeparse.Summary) {
	e.addTrait(malformed, msg.Anomalies&^(mimeparse.LongText|mimeparse.WrongCharset) != 0)
	e.addTrait(quotedLines, e.numQuoted > 0)
	e.addTrait(singleAlternative, len(msg.Parts) > 1 && msg.Parts[0].Type == "multipart/alternative" && len(msg.Texts) == 1)
	e.addAddressTraits(msg.Header)
	e.addHeaderTraits(msg.Header)
	secure := e.addLinkTraits(msg)
	for i := range msg.Texts {
		t := &msg.Texts[i]
		e.addTrait(longGap, strings.Contains(t.Text, "\n\n\n\n\n\n\n\n"))
		if t.HTML && t.Part < len(msg.Parts) {
			charset := msg.Parts[t.Part].Charset
			e.addTrait(htmlNoCharset, charset == "")
			e.addTrait(legacyHTML, !secure && !strings.EqualFold(charset, "utf-8"))
		}
	}
}

func (e *extractor) addAddressTraits(h mimeparse.Header) {
	e.addTrait(undisclosedRecipients, strings.Contains(strings.ToLower(h.Get("To")), "undisclosed"))
	e.addTrait(hasCc, h.Get("Cc") != "")
	from := e.from
	local, _, _ := strings.Cut(from.Addr, "@")
	e.addTrait(senderDigits, countKind(local, charDigit) > 2)
	e.addTrait(senderFreemail, isFreemail(from.Domain()))
	e.addTrait(senderTitle, hasTitle(from.Name))
	e.addTrait(senderCapitals, strings.Contains(from.Name, " ") && isCapitals(from.Name))
	e.addTrait(styledLetters, hasStyledLetters(from.Name))
	e.addTrait(cheapTLD, hasCheapTLD(from.Domain()))
	to := h.Addresses("To")
	e.addTrait(toSender, len(to) == 1 && strings.EqualFold(to[0].Addr, from.Addr))
	// Mailing lists and the contact forms of websites put the author in Reply-To.
	isForm := len(to) == 1 && strings.Contains(to[0].Addr, "@") &&
		(isWebsiteSender(local) || to[0].Addr != from.Addr && baseDomain(to[0].Domain()) == baseDomain(from.Domain()) && !isFreemail(from.Domain()))
	e.addTrait(replyToFreemail, !isForm && h.Get("List-Post") == "" && e.isOtherFreemail(e.replyTo))
}

// isOtherFreemail reports whether addr is a free mailbox other than the author's. Fraudsters collect replies there,
// because the sending account is soon closed.
func (e *extractor) isOtherFreemail(addr string) bool {
	return isFreemail(strings.ToLower(addr[strings.LastIndexByte(addr, '@')+1:])) && !strings.EqualFold(addr, e.from.Addr)
}

func (e *extractor) addHeaderTraits(h mimeparse.Header) {
	id, mailer := h.Get("Message-ID"), h.Get("X-Mailer")
	e.addTrait(badMessageID, id != "" && !strings.Contains(id, "@"))
	e.addTrait(urgent, strings.HasPrefix(h.Get("X-Priority"), "1"))
	e.addTrait(hasReferences, h.Get("In-Reply-To") != "" || h.Get("References") != "")
	e.addTrait(hasOrganization, h.Get("Organization") != "")
	e.addTrait(hasMimeOLE, h.Get("X-MimeOLE") != "")
	e.addTrait(fakeOutlook, strings.Contains(mailer, "Outlook Express") && h.Get("X-MimeOLE") == "")
	e.addTrait(msMailPriority, h.Get("X-MSMail-Priority") != "")
	e.addTrait(priorityNoMailer, h.Get("X-Priority") != "" && mailer == "")
	e.addTrait(badDate, !isValidDate(h.Get("Date")))
	e.addTrait(flowed, strings.Contains(h.Get("Content-Type"), "flowed"))

	s := e.subject
	e.addTrait(noSubject, s == "")
	e.addTrait(subjectRe, len(s) > 3 && strings.EqualFold(s[:3], "re:"))
	e.addTrait(subjectCapitals, isCapitals(s))
	e.addTrait(subjectMoney, strings.ContainsAny(s, "$€£"))
	e.addTrait(subjectGap, strings.Contains(s, "   "))
	e.addTrait(subjectGarbled, strings.Count(s, string(utf8.RuneError)) > 1)
	e.addTrait(subjectRandom, isRandom(s[strings.LastIndexByte(s, ' ')+1:]))
	e.addTrait(styledLetters, hasStyledLetters(s))
}

// maxLinks limits the links examined in a message.
const maxLinks = 40

// addLinkTraits adds the traits and tokens of the links. It reports whether any link or image uses HTTPS.
func (e *extractor) addLinkTraits(msg *mimeparse.Summary) (secure bool) {
	links, hasHost := 0, false
	for i := range msg.Texts {
		partLinks := msg.Texts[i].Links
		if t := msg.Texts[i].Text; !msg.Texts[i].HTML && len(partLinks) > 0 {
			if kept := stripListFooter(t); len(kept) < len(t) {
				partLinks = partLinks[:min(len(partLinks), strings.Count(kept, "://"))]
			}
		}
		for _, l := range partLinks {
			secure = secure || strings.HasPrefix(l.URL, "https:")
			if l.Tag != "a" && l.Tag != "area" && l.Tag != "form" && l.Tag != "" {
				continue
			}
			if links++; links > maxLinks {
				continue
			}
			target := urlHost(l.URL)
			if target == "" {
				continue
			}
			hasHost = true
			e.addTrait(linkIP, countKind(target, charDigit)+strings.Count(target, ".") == len(target))
			e.addTrait(linkEscaped, strings.Contains(target, "%"))
			e.addTrait(linkAnonymous, isAnonymousHost(target))
			e.addTrait(cheapTLD, hasCheapTLD(target))
			e.addTrait(linkSenderDomain, baseDomain(target) == baseDomain(e.from.Domain()))
			e.tokens.addHost(target)
			if _, path, ok := strings.Cut(l.URL[strings.Index(l.URL, "://")+3:], "/"); ok {
				e.tokenize(sectionLink, path[:min(len(path), 60)])
			}
		}
	}
	e.addTrait(insecureLinks, hasHost && !secure)
	return secure
}

// urlHost returns the host of a URL in lower case, or "" if there is none.
func urlHost(url string) string {
	i := strings.Index(url, "://")
	if i < 0 || i > 10 {
		return ""
	}
	url = url[i+3:]
	if end := strings.IndexAny(url, "/?# \n"); end >= 0 {
		url = url[:end]
	}
	url = url[strings.LastIndexByte(url, '@')+1:]
	url, _, _ = strings.Cut(url, ":")
	return strings.ToLower(url)
}

// baseDomain returns the last two labels of a host name, which usually identify its owner.
func baseDomain(host string) string {
	i := strings.LastIndexByte(host, '.')
	if i < 0 {
		return host
	}
	i = strings.LastIndexByte(host[:i], '.')
	return host[i+1:]
}

func countKind(s string, kind byte) int {
	n := 0
	for i := range len(s) {
		if charKinds[s[i]] == kind {
			n++
		}
	}
	return n
}

// isValidDate reports whether s is a date (RFC 5322, section 3.3) with a plausible time zone. A missing date counts as
// valid, because scripts often omit it.
func isValidDate(s string) bool {
	t, err := mail.ParseDate(trimWeekday(s))
	_, offset := t.Zone()
	return s == "" || err == nil && t.Year() >= 1980 && max(offset, -offset) <= 14*3600
}

// trimWeekday removes the day of the week from a date. That only saves time: mail.ParseDate ignores the day, but tries
// the layouts that have one last.
func trimWeekday(date string) string {
	switch day, rest, _ := strings.Cut(date, ", "); day {
	case "Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun":
		if rest != "" && charKinds[rest[0]] == charDigit {
			return rest
		}
	}
	return date
}

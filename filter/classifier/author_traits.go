package classifier

import (
	"iter"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/mail/idn"
	"bsmtpd/mail/mimeparse"
)

// maxNameBytes limits the part of a display name that is examined.
const maxNameBytes = 200

// author describes who a message claims to be from.
type author struct {
	mimeparse.Address        // the first address in From that has a domain
	name              string // all display names and other text in From, in lower case
	addr              string // Addr in lower case
	domain, site      string // see splitHost
	replyTo           string
	hosted            bool       // see splitHost
	brand             brandMatch // of name
	malformed         bool
	commaInFrom       bool // see hasHarmlessComma
	onBehalf          bool // a mailing list or service sends the message for the named person
}

func readAuthor(h mimeparse.Header) (a author) {
	value, from := h.Get("From"), h.AddressElements("From")
	if len(from) > 0 {
		a.Address = from[max(0, slices.IndexFunc(from, func(a mimeparse.Address) bool { return a.Domain() != "" }))]
		a.name = a.Name
		if end := strings.LastIndexByte(value, '<'); len(from) > 1 && end > 0 {
			a.name = mimeparse.DecodeWords(value[:end])
		}
		a.name = strings.ToLower(a.name[:min(len(a.name), maxNameBytes)])
	}
	a.addr, a.domain = strings.ToLower(a.Addr), a.Domain()
	a.site, a.hosted = splitHost(a.domain)
	a.brand = a.checkBrand(a.name)
	a.commaInFrom = hasHarmlessComma(value, from)
	a.malformed = !a.commaInFrom && isMalformedMailbox(value, from)
	a.onBehalf = h.Get("List-Post") != "" || strings.Contains(a.name, " via ") || strings.Contains(a.name, "(via ")
	if replyTo := h.AddressElements("Reply-To"); len(replyTo) > 0 {
		a.replyTo = replyTo[0].Addr
	}
	if strings.EqualFold(a.name, a.replyTo) && a.isOtherFreemail(a.replyTo) { // a contact form names its visitor
		a.onBehalf, a.brand = true, noBrand
	}
	return a
}

// isMalformedMailbox reports whether a header field that should hold one address has something else that no mail
// client writes. Such a field keeps a receiver from applying DMARC, while the reader still sees the name. list is the
// parsed value. A bare local part is not malformed, because local programs and some bounces have one.
func isMalformedMailbox(value string, list []mimeparse.Address) bool {
	if len(list) != 1 {
		return len(list) > 1
	}
	if end := strings.LastIndexByte(value, '>'); end >= 0 && !strings.HasSuffix(value, ")") && strings.Trim(value[end+1:], " ,;") != "" {
		return true
	}
	local, domain, hasAt := strings.Cut(list[0].Addr, "@")
	if !hasAt {
		return !strings.Contains(value, "<") && (local == "" || strings.Contains(local, " "))
	}
	return local == "" || domain == "" && !strings.EqualFold(local, "mailer-daemon") || strings.ContainsAny(domain, `@,;"<>()!#$%&*+=?/\|`) || strings.Contains(domain, "..")
}

// hasHarmlessComma reports whether a header field has the form `Smit, Anna <anna@example.net>`, which careless scripts
// write, or lists two authors (RFC 5322, section 3.6.2). list is the parsed value.
func hasHarmlessComma(value string, list []mimeparse.Address) bool {
	if len(list) == 2 && list[0].Domain() != "" {
		return strings.Contains(value, ",") && list[1].Domain() != ""
	}
	if len(list) != 2 || strings.ContainsAny(value, `";`) || strings.Contains(value, " ,") {
		return false
	}
	first, _ := utf8.DecodeRuneInString(list[1].Name)
	inEncodedWord := strings.HasPrefix(list[0].Addr, "=?") && strings.HasSuffix(list[1].Name, "?=")
	return (unicode.IsLetter(first) || inEncodedWord) && list[1].Domain() != "" && !isMalformedMailbox(value, list[1:])
}

// addAuthorTraits adds the traits of the From, Sender and Reply-To fields.
func (e *extractor) addAuthorTraits(h mimeparse.Header) {
	a := &e.author
	local, _, _ := strings.Cut(a.Addr, "@")
	e.addTrait(malformedFrom, a.malformed)
	e.addTrait(commaInFrom, a.commaInFrom)
	if sender := h.Get("Sender"); sender != "" {
		e.addTrait(malformedSender, !strings.Contains(sender, "@"))
	}
	tld := a.domain[strings.LastIndexByte(a.domain, '.')+1:]
	e.addTrait(senderNoDomain, a.site != "" && !strings.HasSuffix(tld, "]") && !isPrivateTLD(tld) && !idn.IsTLD(tld) && !idn.IsTLD(baseDomain(a.domain)))
	if !e.isReport { // Microsoft 365 sends reports from a long hexadecimal address at onmicrosoft.com
		e.addTrait(senderDigits, countKind(local, charDigit) > 2)
		e.addTrait(senderHosted, a.hosted)
	}
	e.addTrait(senderRandom, isUnpronounceable(a.domain) || !strings.ContainsAny(local, ".-_+=") && isUnpronounceable(strings.ToLower(local)))
	e.addTrait(senderFreemail, isFreemail(a.domain))
	e.addTrait(cheapTLD, hasCheapTLD(a.domain))

	e.addTrait(senderTitle, hasTitle(a.Name))
	e.addTrait(senderCapitals, strings.Contains(a.Name, " ") && isCapitals(a.Name))
	e.addTrait(styledLetters, hasStyledLetters(a.name))
	e.addTrait(disguisedWords, countDisguises(a.name) > 0)
	e.addTrait(nameDecorated, isDecorated(a.name))
	e.addTrait(nameOtherDomain, a.namesOtherDomain())
	e.addTrait(brandInName, a.brand == lacksBrand)

	to := h.AddressElements("To")
	e.addTrait(toSender, len(to) == 1 && strings.EqualFold(to[0].Addr, a.Addr))
	// Mailing lists and the contact forms of websites put the author in Reply-To.
	isForm := len(to) == 1 && strings.Contains(to[0].Addr, "@") &&
		(isWebsiteSender(local) || to[0].Addr != a.Addr && baseDomain(to[0].Domain()) == baseDomain(a.domain) && !isFreemail(a.domain))
	e.addTrait(replyToFreemail, !isForm && h.Get("List-Post") == "" && a.isOtherFreemail(a.replyTo))
}

// isOtherFreemail reports whether addr is a free mailbox other than the author's. Fraudsters collect replies there,
// because the sending account is soon closed.
func (a *author) isOtherFreemail(addr string) bool {
	return isFreemail(strings.ToLower(addr[strings.LastIndexByte(addr, '@')+1:])) && !strings.EqualFold(addr, a.Addr)
}

// hasNameIn reports whether a word of the author's name, other than a role such as "support", occurs in a lower-case
// address or host name.
func (a *author) hasNameIn(s string) bool {
	for word := range asciiWords(a.name) {
		if len(word) >= 3 && !isRole(word) && strings.Contains(s, word[:min(len(word), 6)]) {
			return true
		}
	}
	return false
}

// isNameUnrelated reports whether the author has a display name that has nothing in common with the address. That
// is normal for a free mailbox, and for a name in another script.
func (a *author) isNameUnrelated() bool {
	return strings.ContainsAny(a.name, "aeiouy") && !a.onBehalf && !isFreemail(a.domain) && !a.hasNameIn(a.addr) && (len(a.site) < 2 || !strings.Contains(a.name, a.site))
}

// namesOtherDomain reports whether the display name shows an address or website of another domain.
func (a *author) namesOtherDomain() bool {
	if a.onBehalf || !strings.Contains(a.name, ".") {
		return false
	}
	for word := range strings.FieldsFuncSeq(a.name, func(r rune) bool { return r != '.' && r != '-' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }) {
		if dot := strings.LastIndexByte(word, '.'); dot > 2 && isCommonTLD(word[dot+1:]) && !strings.Contains(a.domain, siteName(word)) {
			return true
		}
	}
	return false
}

// asciiWords yields the runs of ASCII letters in s.
func asciiWords(s string) iter.Seq[string] {
	return strings.FieldsFuncSeq(s, func(r rune) bool { return r >= utf8.RuneSelf || charKinds[r] != charAlpha || r == '\'' })
}

// isDecorated reports whether a display name has symbols or spacing that names of people and companies lack.
func isDecorated(name string) bool {
	return strings.Contains(name, "   ") || strings.ContainsAny(name, "#!*") || strings.Contains(name, "_") && !strings.Contains(name, "@") ||
		strings.ContainsFunc(name, func(r rune) bool { return r > 0x2190 && r != utf8.RuneError && unicode.IsSymbol(r) })
}

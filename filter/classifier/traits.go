package classifier

import (
	"math/bits"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// trait is a structural feature of a message. Its value is an index into the model, so adding or reordering traits
// requires retraining the base model.
type trait int

// The traits. Each name that starts with "num" is the first in a range of size buckets.
const (
	bias         trait = iota // present in every message; the intercept of the score
	htmlOnly                  // HTML without a plain text part
	plainAndHTML              // plain text and HTML
	fewWords
	encodedText // a text part is base64-encoded
	hiddenText
	quotedLines   // the text quotes another message
	hasReferences // has an In-Reply-To or References header
	subjectRe
	fakeReply
	noSender
	noSenderName
	senderDigits
	senderNameAddress
	replyToMismatch
	noRecipient
	undisclosedRecipients
	manyRecipients
	recipientNoName
	noMessageID
	messageIDMismatch
	noMailer
	urgent
	subjectCapitals
	subjectExclamation
	subjectQuestion
	subjectMoney
	subjectGap
	subjectNumber
	noSubject
	linkIP
	linkMismatch
	linkEscaped
	linkHere
	linkMailto
	linkSenderDomain
	linkForm
	hasAttachment
	malformed
	hasOrganization
	hasCc
	hasReplyTo
	hasMimeOLE
	fakeOutlook
	priorityNoMailer
	badDate
	flowed
	noCharset
	noMIMEVersion
	longGap
	longWord
	numHosts  = 60
	numImages = numHosts + 6
	numLinks  = numImages + 6
	numUpper  = numLinks + 6
	numWords  = numUpper + 10
	NumTraits = 112 // includes spare slots

	BiasFeature = uint64(bias) // Feature.ID of the bias, for training a model
)

// traitDescriptions holds the texts shown to support staff. A trait without one is never listed as a reason.
var traitDescriptions = [NumTraits]string{
	htmlOnly: "HTML only", encodedText: "base64-encoded text", hiddenText: "hidden text", fakeReply: "fake reply",
	noSender: "no sender", senderDigits: "many digits in sender's address", senderNameAddress: "sender's display name is a different address",
	replyToMismatch: "replies go to another domain", noRecipient: "no visible recipient", undisclosedRecipients: "undisclosed recipients",
	manyRecipients: "many recipients", noMessageID: "no Message-ID", urgent: "marked as urgent",
	subjectCapitals: "all-caps subject", subjectExclamation: "'!' in subject", subjectMoney: "price in subject",
	subjectGap: "long gap in subject", subjectNumber: "number at end of subject", noSubject: "no subject",
	linkIP: "link to a bare IP address", linkMismatch: "link text differs from its target", linkEscaped: "obfuscated link",
	linkHere: "link labeled 'here'", linkForm: "embedded form", malformed: "malformed message",
	fewWords: "very little text", numImages + 1: "an image", numImages + 2: "images",
	numUpper + 5: "many capital letters", numUpper + 6: "many capital letters", numUpper + 7: "many capital letters", numUpper + 8: "mostly capital letters", numUpper + 9: "mostly capital letters",
}

// sizeBucket returns the power-of-two bucket of n, at most limit.
func sizeBucket(n, limit int) trait { return trait(min(bits.Len(uint(n)), limit)) }

// addStructureTraits adds the traits of a message's MIME structure, text statistics, header and links.
func (e *extractor) addStructureTraits(msg *mimeparse.Summary) {
	e.addTrait(bias, true)
	plain, html, encoded, hidden := 0, 0, false, false
	for i := range msg.Texts {
		t := &msg.Texts[i]
		if t.HTML {
			html++
		} else {
			plain++
		}
		encoded = encoded || t.Part < len(msg.Parts) && msg.Parts[t.Part].Encoding == "base64"
		hidden = hidden || len(t.Hidden) > 20
	}
	files := 0
	for i := range msg.Parts {
		if msg.Parts[i].Kind == mimeparse.Leaf {
			files++
		}
	}
	e.addTrait(htmlOnly, html > 0 && plain == 0)
	e.addTrait(plainAndHTML, html > 0 && plain > 0)
	e.addTrait(encodedText, encoded)
	e.addTrait(hiddenText, hidden)
	e.addTrait(hasAttachment, files > len(msg.Texts))
	e.addTrait(malformed, msg.Anomalies&^(mimeparse.LongText|mimeparse.WrongCharset) != 0)
	e.addTrait(fewWords, e.numWords < 10)
	e.addTrait(quotedLines, e.numQuoted > 0)
	e.addTrait(numWords+sizeBucket(e.numWords, 11), true)
	if e.numChars > 0 {
		e.addTrait(numUpper+trait(min(e.numUpper*20/e.numChars, 9)), true)
	}
	for i := range msg.Texts {
		e.addTrait(longGap, strings.Contains(msg.Texts[i].Text, "\n\n\n\n\n\n\n\n"))
	}
	e.addHeaderTraits(msg.Header)
	e.addLinkTraits(msg)
}

func (e *extractor) addHeaderTraits(h mimeparse.Header) {
	from, to := h.Addresses("From"), h.Addresses("To")
	e.addTrait(noSender, len(from) == 0 || from[0].Addr == "")
	if len(from) > 0 {
		f := from[0]
		e.domain = f.Domain()
		e.tokens.sender = hashString(sectionSubject, f.Addr)
		local, _, _ := strings.Cut(f.Addr, "@")
		e.addTrait(noSenderName, f.Name == "")
		e.addTrait(senderDigits, countKind(local, charDigit) > 2)
		e.addTrait(senderNameAddress, strings.Contains(f.Name, "@") && !strings.EqualFold(f.Name, f.Addr))
		if replyTo := h.Addresses("Reply-To"); len(replyTo) > 0 {
			e.addTrait(replyToMismatch, !sameBaseDomain(replyTo[0].Domain(), e.domain))
		}
	}
	e.addTrait(noRecipient, len(to) == 0)
	e.addTrait(undisclosedRecipients, strings.Contains(strings.ToLower(h.Get("To")), "undisclosed"))
	e.addTrait(manyRecipients, len(to)+len(h.Addresses("Cc")) > 5)
	e.addTrait(recipientNoName, len(to) > 0 && to[0].Name == "")
	id := strings.TrimRight(h.Get("Message-ID"), "> ")
	e.addTrait(noMessageID, id == "")
	e.addTrait(messageIDMismatch, id != "" && !sameBaseDomain(strings.ToLower(id[strings.LastIndexByte(id, '@')+1:]), e.domain))
	e.addTrait(noMailer, h.Get("X-Mailer") == "" && h.Get("User-Agent") == "")
	e.addTrait(urgent, strings.HasPrefix(h.Get("X-Priority"), "1"))
	isReply := h.Get("In-Reply-To") != "" || h.Get("References") != ""
	e.addTrait(hasReferences, isReply)

	mailer := h.Get("X-Mailer")
	e.addTrait(hasOrganization, h.Get("Organization") != "")
	e.addTrait(hasCc, h.Get("Cc") != "")
	e.addTrait(hasReplyTo, h.Get("Reply-To") != "")
	e.addTrait(hasMimeOLE, h.Get("X-MimeOLE") != "")
	e.addTrait(fakeOutlook, strings.Contains(mailer, "Outlook") && h.Get("X-MimeOLE") == "")
	e.addTrait(priorityNoMailer, h.Get("X-Priority") != "" && mailer == "")
	e.addTrait(badDate, !isValidDate(h.Get("Date")))
	contentType := h.Get("Content-Type")
	e.addTrait(flowed, strings.Contains(contentType, "flowed"))
	e.addTrait(noCharset, strings.HasPrefix(contentType, "text/") && !strings.Contains(contentType, "charset"))
	e.addTrait(noMIMEVersion, h.Get("MIME-Version") == "")

	s := e.subject
	re := len(s) > 3 && strings.EqualFold(s[:3], "re:")
	e.addTrait(subjectRe, re)
	e.addTrait(fakeReply, re && !isReply)
	e.addTrait(subjectCapitals, strings.ToUpper(s) == s && strings.ToLower(s) != s)
	e.addTrait(subjectExclamation, strings.Contains(s, "!"))
	e.addTrait(subjectQuestion, strings.Contains(s, "?"))
	e.addTrait(subjectMoney, strings.ContainsAny(s, "$€£"))
	e.addTrait(subjectGap, strings.Contains(s, "   "))
	e.addTrait(subjectNumber, s != "" && charKinds[s[len(s)-1]] == charDigit)
	e.addTrait(noSubject, s == "")
}

func (e *extractor) addLinkTraits(msg *mimeparse.Summary) {
	var hosts [8]string
	images, links, distinct := 0, 0, 0
	for i := range msg.Texts {
		partLinks := msg.Texts[i].Links
		if t := msg.Texts[i].Text; !msg.Texts[i].HTML && len(partLinks) > 0 {
			if kept := stripListFooter(t); len(kept) < len(t) {
				partLinks = partLinks[:min(len(partLinks), strings.Count(kept, "://"))]
			}
		}
		for _, l := range partLinks {
			switch l.Tag {
			case "img":
				images++
				continue
			case "form":
				e.addTrait(linkForm, true)
			case "a", "area", "":
			default:
				continue
			}
			links++
			if links > maxLinks {
				continue
			}
			e.addTrait(linkHere, len(l.Text) < 100 && strings.Contains(strings.ToLower(l.Text), "here"))
			target := urlHost(l.URL)
			if target == "" {
				e.addTrait(linkMailto, len(l.URL) > 7 && strings.EqualFold(l.URL[:7], "mailto:"))
				continue
			}
			e.addTrait(linkIP, countKind(target, charDigit)+strings.Count(target, ".") == len(target))
			e.addTrait(linkEscaped, strings.Contains(target, "%"))
			e.addTrait(linkSenderDomain, sameBaseDomain(target, e.domain))
			if displayHost := urlHost(l.Text); displayHost != "" {
				e.addTrait(linkMismatch, !sameBaseDomain(displayHost, target))
			}
			if !contains(hosts[:min(distinct, len(hosts))], target) {
				if distinct < len(hosts) {
					hosts[distinct] = target
				}
				distinct++
				e.tokens.addHost(target)
			}
			if _, path, ok := strings.Cut(l.URL[strings.Index(l.URL, "://")+3:], "/"); ok {
				e.tokenize(sectionLink, path[:min(len(path), 60)])
			}
		}
	}
	e.addTrait(numHosts+sizeBucket(distinct, 5), true)
	e.addTrait(numImages+sizeBucket(images, 5), true)
	e.addTrait(numLinks+sizeBucket(links, 5), true)
}

// maxLinks limits the links examined in a message.
const maxLinks = 40

func contains(list []string, s string) bool {
	for _, l := range list {
		if l == s {
			return true
		}
	}
	return false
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

// sameBaseDomain reports whether two host names have the same last two labels, which usually implies the same
// owner.
func sameBaseDomain(a, b string) bool { return baseDomain(a) == baseDomain(b) }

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

// isValidDate reports whether s roughly has the form "Mon, 2 Jan 2006 15:04:05 -0700 (X)" with a plausible time
// zone.
func isValidDate(s string) bool {
	if len(s) < 26 || s[3] != ',' {
		return false
	}
	i := strings.LastIndexAny(s, "+-")
	if i < 0 || i+5 > len(s) {
		return strings.HasSuffix(s, "GMT")
	}
	z := s[i+1 : i+5]
	return countKind(z, charDigit) == 4 && z <= "1400"
}

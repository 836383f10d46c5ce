package classifier

import (
	"math/bits"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// shape is a trait of how a message is built. The numbers are those of the model: who adds or
// moves one has to teach the base again.
type shape int

// The shapes. Those with a number have several, by size.
const (
	always    shape = iota // every message has it: where the score begins
	onlyHTML               // no plain text beside the HTML
	bothTexts              // plain text and HTML
	fewWords
	encodedText // base64 for what could be read as it is
	hiddenText
	quotes // lines of another message
	answer // names the message that it answers
	callsItselfAnswer
	fakeAnswer
	noSender
	noSenderName
	senderDigits
	senderNameAddress
	answersElsewhere
	noRecipient
	hiddenRecipients
	manyRecipients
	recipientNoName
	noMessageID
	otherMessageID
	noProgram
	urgent
	subjectCapitals
	subjectBang
	subjectQuestion
	subjectMoney
	subjectGap
	subjectNumber
	noSubject
	linkNumber
	linkElsewhere
	linkEscaped
	linkHere
	linkMail
	linkOwn
	linkForm
	attachment
	oddBuild
	organization
	copies
	replyTo
	outlook
	fakeOutlook
	priority
	badDate
	flowed
	noCharset
	noVersion
	longGap
	longWord
	numHosts  = 60
	numImages = numHosts + 6
	numLinks  = numImages + 6
	numUpper  = numLinks + 6
	numWords  = numUpper + 10
	Shapes    = 112 // room for more

	Always = uint64(always) // for who makes a model
)

// sayings say what a help desk reads. What has none speaks for nobody.
var sayings = [Shapes]string{
	onlyHTML: "HTML only", encodedText: "base64-encoded text", hiddenText: "hidden text", fakeAnswer: "fake reply",
	noSender: "no sender", senderDigits: "many digits in sender's address", senderNameAddress: "sender's display name is a different address",
	answersElsewhere: "replies go to another domain", noRecipient: "no visible recipient", hiddenRecipients: "undisclosed recipients",
	manyRecipients: "many recipients", noMessageID: "no Message-ID", urgent: "marked as urgent",
	subjectCapitals: "all-caps subject", subjectBang: "'!' in subject", subjectMoney: "price in subject",
	subjectGap: "long gap in subject", subjectNumber: "number at end of subject", noSubject: "no subject",
	linkNumber: "link to a bare IP address", linkElsewhere: "link text differs from its target", linkEscaped: "obfuscated link",
	linkHere: "link labeled 'here'", linkForm: "embedded form", oddBuild: "malformed message",
	fewWords: "very little text", numImages + 1: "an image", numImages + 2: "images",
	numUpper + 5: "many capital letters", numUpper + 6: "many capital letters", numUpper + 7: "many capital letters", numUpper + 8: "mostly capital letters", numUpper + 9: "mostly capital letters",
}

// size gives the number of a size: each is twice the one before.
func size(n, most int) shape { return shape(min(bits.Len(uint(n)), most)) }

// build looks at all that is no word.
func (r *reader) build(v *mimeparse.Summary) {
	r.is(always, true)
	plain, html, encoded, hidden := 0, 0, false, false
	for i := range v.Texts {
		t := &v.Texts[i]
		if t.HTML {
			html++
		} else {
			plain++
		}
		encoded = encoded || t.Part < len(v.Parts) && v.Parts[t.Part].Encoding == "base64"
		hidden = hidden || len(t.Hidden) > 20
	}
	files := 0
	for i := range v.Parts {
		if v.Parts[i].Kind == mimeparse.Leaf {
			files++
		}
	}
	r.is(onlyHTML, html > 0 && plain == 0)
	r.is(bothTexts, html > 0 && plain > 0)
	r.is(encodedText, encoded)
	r.is(hiddenText, hidden)
	r.is(attachment, files > len(v.Texts))
	r.is(oddBuild, v.Anomalies&^(mimeparse.LongText|mimeparse.WrongCharset) != 0)
	r.is(fewWords, r.read < 10)
	r.is(quotes, r.quoted > 0)
	r.is(numWords+size(r.read, 11), true)
	if r.letters > 0 {
		r.is(numUpper+shape(min(r.capitals*20/r.letters, 9)), true)
	}
	for i := range v.Texts {
		r.is(longGap, strings.Contains(v.Texts[i].Text, "\n\n\n\n\n\n\n\n"))
	}
	r.header(v.Header)
	r.links(v)
}

func (r *reader) header(h mimeparse.Header) {
	from, to := h.Addresses("From"), h.Addresses("To")
	r.is(noSender, len(from) == 0 || from[0].Addr == "")
	if len(from) > 0 {
		f := from[0]
		r.domain = f.Domain()
		r.marks.sender = hashOf(inSubject, f.Addr)
		local, _, _ := strings.Cut(f.Addr, "@")
		r.is(noSenderName, f.Name == "")
		r.is(senderDigits, count(local, digit) > 2)
		r.is(senderNameAddress, strings.Contains(f.Name, "@") && !strings.EqualFold(f.Name, f.Addr))
		if back := h.Addresses("Reply-To"); len(back) > 0 {
			r.is(answersElsewhere, !related(back[0].Domain(), r.domain))
		}
	}
	r.is(noRecipient, len(to) == 0)
	r.is(hiddenRecipients, strings.Contains(strings.ToLower(h.Get("To")), "undisclosed"))
	r.is(manyRecipients, len(to)+len(h.Addresses("Cc")) > 5)
	r.is(recipientNoName, len(to) > 0 && to[0].Name == "")
	id := strings.TrimRight(h.Get("Message-ID"), "> ")
	r.is(noMessageID, id == "")
	r.is(otherMessageID, id != "" && !related(strings.ToLower(id[strings.LastIndexByte(id, '@')+1:]), r.domain))
	r.is(noProgram, h.Get("X-Mailer") == "" && h.Get("User-Agent") == "")
	r.is(urgent, strings.HasPrefix(h.Get("X-Priority"), "1"))
	answers := h.Get("In-Reply-To") != "" || h.Get("References") != ""
	r.is(answer, answers)

	mailer := h.Get("X-Mailer")
	r.is(organization, h.Get("Organization") != "")
	r.is(copies, h.Get("Cc") != "")
	r.is(replyTo, h.Get("Reply-To") != "")
	r.is(outlook, h.Get("X-MimeOLE") != "")
	r.is(fakeOutlook, strings.Contains(mailer, "Outlook") && h.Get("X-MimeOLE") == "")
	r.is(priority, h.Get("X-Priority") != "" && mailer == "")
	r.is(badDate, !goodDate(h.Get("Date")))
	kind := h.Get("Content-Type")
	r.is(flowed, strings.Contains(kind, "flowed"))
	r.is(noCharset, strings.HasPrefix(kind, "text/") && !strings.Contains(kind, "charset"))
	r.is(noVersion, h.Get("MIME-Version") == "")

	s := r.subject
	re := len(s) > 3 && strings.EqualFold(s[:3], "re:")
	r.is(callsItselfAnswer, re)
	r.is(fakeAnswer, re && !answers)
	r.is(subjectCapitals, strings.ToUpper(s) == s && strings.ToLower(s) != s)
	r.is(subjectBang, strings.Contains(s, "!"))
	r.is(subjectQuestion, strings.Contains(s, "?"))
	r.is(subjectMoney, strings.ContainsAny(s, "$€£"))
	r.is(subjectGap, strings.Contains(s, "   "))
	r.is(subjectNumber, s != "" && kinds[s[len(s)-1]] == digit)
	r.is(noSubject, s == "")
}

func (r *reader) links(v *mimeparse.Summary) {
	var hosts [8]string
	images, links, different := 0, 0, 0
	for i := range v.Texts {
		all := v.Texts[i].Links
		if t := v.Texts[i].Text; !v.Texts[i].HTML && len(all) > 0 {
			if kept := withoutFooter(t); len(kept) < len(t) {
				all = all[:min(len(all), strings.Count(kept, "://"))]
			}
		}
		for _, l := range all {
			switch l.Tag {
			case "img":
				images++
				continue
			case "form":
				r.is(linkForm, true)
			case "a", "area", "":
			default:
				continue
			}
			links++
			if links > maxLinks {
				continue
			}
			r.is(linkHere, len(l.Text) < 100 && strings.Contains(strings.ToLower(l.Text), "here"))
			to := host(l.URL)
			if to == "" {
				r.is(linkMail, len(l.URL) > 7 && strings.EqualFold(l.URL[:7], "mailto:"))
				continue
			}
			r.is(linkNumber, count(to, digit)+strings.Count(to, ".") == len(to))
			r.is(linkEscaped, strings.Contains(to, "%"))
			r.is(linkOwn, related(to, r.domain))
			if shown := host(l.Text); shown != "" {
				r.is(linkElsewhere, !related(shown, to))
			}
			if !contains(hosts[:min(different, len(hosts))], to) {
				if different < len(hosts) {
					hosts[different] = to
				}
				different++
				r.marks.host(to)
			}
			if _, path, ok := strings.Cut(l.URL[strings.Index(l.URL, "://")+3:], "/"); ok {
				r.scan(inLink, path[:min(len(path), 60)])
			}
		}
	}
	r.is(numHosts+size(different, 5), true)
	r.is(numImages+size(images, 5), true)
	r.is(numLinks+size(links, 5), true)
}

// maxLinks is how many links of a message are looked at.
const maxLinks = 40

func contains(list []string, s string) bool {
	for _, l := range list {
		if l == s {
			return true
		}
	}
	return false
}

// host returns the host of a URL in lower case, and nothing where there is none.
func host(url string) string {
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

// related says whether two hosts have the same last two labels, as a rule the same owner.
func related(a, b string) bool { return owner(a) == owner(b) }

func owner(host string) string {
	i := strings.LastIndexByte(host, '.')
	if i < 0 {
		return host
	}
	i = strings.LastIndexByte(host[:i], '.')
	return host[i+1:]
}

func count(s string, kind byte) int {
	n := 0
	for i := range len(s) {
		if kinds[s[i]] == kind {
			n++
		}
	}
	return n
}

// goodDate: "Mon, 2 Jan 2006 15:04:05 -0700 (X)", with a zone that exists.
func goodDate(s string) bool {
	if len(s) < 26 || s[3] != ',' {
		return false
	}
	i := strings.LastIndexAny(s, "+-")
	if i < 0 || i+5 > len(s) {
		return strings.HasSuffix(s, "GMT")
	}
	z := s[i+1 : i+5]
	return count(z, digit) == 4 && z <= "1400"
}

package mailview

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"mime"
	"mime/quotedprintable"
	netmail "net/mail"
	"regexp"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
	"bsmtpd/mail/mimeparse"
)

// Limits for composed messages.
const (
	MaxDraftBytes  = 256 << 10 // size of the body text
	maxQuotedBytes = 32 << 10  // size of the text quoted in a reply
	maxRecipients  = 100
	maxReferences  = 20
)

// Message is a composed message with its envelope, ready for submission.
type Message struct {
	From      mail.Address
	To        []mail.Address // envelope recipients, without duplicates
	MessageID string         // derived from the draft: identical drafts get the same ID, and any edit changes it
	Data      []byte
}

// nameAddr is an email address with a display name.
type nameAddr struct {
	name    string
	address mail.Address
}

// String formats the address for a header field. The display name is encoded, so it cannot inject a line break.
func (a nameAddr) String() string {
	if a.name == "" {
		return string(a.address)
	}
	name := strings.TrimSuffix((&netmail.Address{Name: a.name, Address: "x@x"}).String(), "<x@x>")
	return foldEncodedWords(name) + "<" + string(a.address) + ">"
}

// foldEncodedWords folds a header value so that each MIME encoded-word is on its own line.
func foldEncodedWords(encoded string) string {
	return strings.ReplaceAll(encoded, "?= =?", "?=\r\n =?")
}

func fieldError(field, format string, args ...any) error {
	return mail.Fail(mail.Invalid, field+": "+fmt.Sprintf(format, args...))
}

// parseAddresses parses an address list typed into a form. field names the form field in errors.
func parseAddresses(field, input string) (out []nameAddr, err error) {
	if input = strings.Trim(idn.StripInvisible(input), ",; \t"); input == "" {
		return nil, nil
	}
	parsed, err := netmail.ParseAddressList(input)
	if err != nil { // Outlook users separate addresses with semicolons
		parsed, err = netmail.ParseAddressList(strings.ReplaceAll(input, ";", ","))
	}
	if err != nil {
		return nil, fieldError(field, "cannot parse %.100q; use anna@example.net or Anna <anna@example.net>", input)
	}
	for _, addr := range parsed {
		quoted := (&netmail.Address{Address: addr.Address}).String()
		a, err := mail.ParseAddress(idn.AddressToASCII(quoted[1 : len(quoted)-1]))
		if err != nil || a.IsNull() {
			return nil, fieldError(field, "%.100q is not a valid email address", addr.Address)
		}
		out = append(out, nameAddr{sanitizeLine(addr.Name, maxName), a})
	}
	return out, nil
}

var messageIDRE = regexp.MustCompile(`<[!-;=?-~]{1,250}>`)

// parseReferences returns the Message-IDs in text. If there are more than maxReferences, it keeps the first one and
// the most recent ones (RFC 5537 section 3.4.4).
func parseReferences(text string) []string {
	ids := messageIDRE.FindAllString(text, -1)
	if len(ids) > maxReferences {
		ids = slices.Delete(ids, 1, 1+len(ids)-maxReferences)
	}
	return ids
}

// Compose builds a message from a draft. Its errors are mail.Invalid and start with the name of the invalid field.
// The caller must check that the user may send from the From address.
func Compose(d wire.Draft, now time.Time) (*Message, error) {
	var addrLists [3][]nameAddr
	for i, f := range [][2]string{{"from", d.From}, {"to", d.To}, {"cc", d.Cc}} {
		var err error
		if addrLists[i], err = parseAddresses(f[0], f[1]); err != nil {
			return nil, err
		}
	}
	from, to, cc := addrLists[0], addrLists[1], addrLists[2]
	switch {
	case len(from) != 1:
		return nil, fieldError("from", "specify exactly one address")
	case len(to) == 0 || len(to)+len(cc) > maxRecipients:
		return nil, fieldError("to", "specify 1 to %d addresses", maxRecipients)
	case len(d.Subject) > maxSubject+len("Re: "):
		return nil, fieldError("subject", "must not exceed %d bytes", maxSubject)
	case len(d.Text) > MaxDraftBytes:
		return nil, fieldError("text", "must not exceed %s", mail.Size(MaxDraftBytes))
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", []string{d.Key, d.From, d.To, d.Cc, d.Subject, d.Text, d.References}))
	msg := &Message{From: from[0].address, MessageID: fmt.Sprintf("<%x@%s>", sum[:16], from[0].address.Domain())}
	for _, addr := range slices.Concat(to, cc) {
		if !slices.Contains(msg.To, addr.address) {
			msg.To = append(msg.To, addr.address)
		}
	}
	var b bytes.Buffer
	writeHeader := func(name, value string) {
		if value != "" {
			b.WriteString(name + ": " + value + "\r\n")
		}
	}
	for i, name := range []string{"From", "To", "Cc"} {
		var values []string
		for _, addr := range addrLists[i] {
			values = append(values, addr.String())
		}
		writeHeader(name, strings.Join(values, ",\r\n "))
	}
	writeHeader("Subject", foldEncodedWords(mime.QEncoding.Encode("utf-8", sanitizeLine(d.Subject, len(d.Subject)))))
	writeHeader("Date", now.Format(time.RFC1123Z))
	writeHeader("Message-ID", msg.MessageID)
	if values := parseReferences(d.References); len(values) > 0 {
		writeHeader("In-Reply-To", values[len(values)-1])
		writeHeader("References", strings.Join(values, "\r\n "))
	}
	b.WriteString("MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n")
	body := quotedprintable.NewWriter(&b) // writes to a bytes.Buffer cannot fail
	body.Write([]byte(strings.TrimRight(strings.ToValidUTF8(d.Text, "\uFFFD"), "\r\n") + "\n"))
	body.Close()
	msg.Data = b.Bytes()
	return msg, nil
}

// Reply returns a draft reply to msg, whose header is h. If replyAll is true, the other recipients are added to Cc.
// isOwn reports whether an address belongs to the replying user. From is left empty unless the user wrote msg.
func Reply(msg *wire.Letter, h mimeparse.Header, replyAll bool, isOwn func(mail.Address) bool) wire.Draft {
	d := wire.Draft{Subject: msg.Subject, Text: quote(msg.Text)}
	if !strings.HasPrefix(strings.ToLower(d.Subject), "re:") {
		d.Subject = "Re: " + d.Subject
	}
	if id := parseReferences(h.Get("Message-ID")); len(id) > 0 {
		parents := h.Get("References")
		if parents == "" {
			parents = h.Get("In-Reply-To")
		}
		d.References = strings.Join(parseReferences(parents+id[0]), " ")
	}
	// Only the user's own address is excluded. Other addresses in the account's domains belong to colleagues, who
	// get the reply like any other recipient.
	seen := map[string]bool{}
	formatList := func(addrs []wire.Correspondent) string {
		var out []string
		for _, p := range addrs {
			if key := strings.ToLower(p.Address); p.Address != "" && !seen[key] {
				seen[key], out = true, append(out, FormatAddress(p))
			}
		}
		return strings.Join(out, ", ")
	}
	to, self := msg.ReplyTo, string(msg.Recipient)
	if len(to) == 0 {
		to = []wire.Correspondent{msg.From}
	}
	if a, err := mail.ParseAddress(msg.From.Address); msg.Recipient == "" && err == nil && isOwn(a) { // a reply to the user's own message
		to, self, d.From = msg.To, msg.From.Address, FormatAddress(msg.From)
	}
	d.To = formatList(to)
	if seen[strings.ToLower(self)] = true; replyAll {
		d.Cc = formatList(slices.Concat(msg.To, msg.Cc))
	}
	return d
}

// FormatAddress formats a correspondent as a user would type it: "Name" <address>, without MIME encoding.
func FormatAddress(p wire.Correspondent) string {
	if p.Name == "" {
		return p.Address
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(p.Name) + `" <` + p.Address + ">"
}

func quote(text string) string {
	var b strings.Builder
	for l := range strings.Lines(truncate(text, maxQuotedBytes)) {
		b.WriteString(strings.TrimRight("> "+l, " \n") + "\n")
	}
	return b.String()
}

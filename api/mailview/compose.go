package mailview

import (
	"crypto/sha256"
	"fmt"
	"io"
	"mime"
	netmail "net/mail"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Limits for composed messages.
const (
	MaxDraftBytes   = 2 * maxTextBytes // size of the body text, which may include a forwarded text
	maxListBytes    = 64 << 10         // size of an address list
	maxDraftSubject = maxSubject + len("Fwd: ")
	maxReferences   = 20
)

// Message is a composed message with its envelope. Open adds the content of its attachments.
type Message struct {
	From      mail.Address
	To        []mail.Address // envelope recipients, without duplicates
	MessageID string         // derived from the draft: identical drafts get the same ID, and any edit changes it

	private     []byte // header fields that recipients must not see
	header      []byte // the other header fields, except those that describe the content
	text        string
	boundary    string
	attachments []wire.DraftFile
}

// format returns the entry for a header field. It encodes the text, which therefore cannot inject a line break. A
// piece that is not understood is written as typed, which is how mail clients save incomplete addresses.
func (e listEntry) format() string {
	switch {
	case e.address == "":
		if text := sanitizeLine(e.text, len(e.text)); isPrintableASCII(text) && len(text) <= maxName {
			return text
		}
		return encodeWords(e.text)
	case e.name == "":
		return string(e.address)
	}
	name := strings.TrimSuffix((&netmail.Address{Name: e.name, Address: "x@x"}).String(), "<x@x>")
	return foldEncodedWords(name) + "<" + string(e.address) + ">"
}

// foldEncodedWords folds a header value so that each MIME encoded-word is on its own line.
func foldEncodedWords(encoded string) string {
	return strings.ReplaceAll(encoded, "?= =?", "?=\r\n =?")
}

// addressSyntaxError returns the error for a piece of an address list that is not an address.
func addressSyntaxError(field, piece string) error {
	err := mail.FieldErrorf(field, "%.100q is not understood; use anna@example.net or Anna <anna@example.net>, separated by commas", piece)
	err.Value = fmt.Sprintf("%.100s", piece)
	return &mail.Error{Kind: mail.Invalid, Code: mail.CodeAddressSyntax, Err: err}
}

var messageIDRE = lazyRegexp(`<[!-;=?-~]{1,250}>`)

// parseReferences returns the Message-IDs in text. If there are more than maxReferences, it keeps the first one and
// the most recent ones (RFC 5537 section 3.4.4).
func parseReferences(text string) []string {
	ids := messageIDRE().FindAllString(text, -1)
	if len(ids) > maxReferences {
		ids = slices.Delete(ids, 1, 1+len(ids)-maxReferences)
	}
	return ids
}

// addressField is a parsed address list of a draft.
type addressField struct {
	header  string // name of the header field
	entries []listEntry
}

// addressFields holds the address lists of a draft: From, To, Cc and Bcc.
type addressFields [4]addressField

// parseDraft checks the limits of a draft and parses its address lists. If complete is set, it rejects a list with a
// piece that is not understood.
func parseDraft(d *wire.DraftMessage, complete bool) (fields addressFields, err error) {
	for i, f := range [][2]string{{"From", d.From}, {"To", d.To}, {"Cc", d.Cc}, {"Bcc", d.Bcc}} {
		name := strings.ToLower(f[0])
		if len(f[1]) > maxListBytes {
			return fields, mail.InvalidField(name, "must not exceed %s", mail.Size(maxListBytes))
		}
		fields[i] = addressField{f[0], parseList(f[1], true)}
		for _, e := range fields[i].entries {
			if complete && e.address == "" {
				return fields, addressSyntaxError(name, e.text)
			}
		}
	}
	switch {
	case len(d.Subject) > maxDraftSubject:
		err = mail.InvalidField("subject", "must not exceed %d bytes", maxSubject)
	case len(d.Text)-strings.Count(d.Text, "\r\n") > MaxDraftBytes:
		err = mail.InvalidField("text", "must not exceed %s", mail.Size(MaxDraftBytes))
	case len(d.Attachments) > wire.MaxDraftFiles:
		err = mail.InvalidField("attachments", "a message may have at most %d", wire.MaxDraftFiles)
	}
	return fields, err
}

// Compose builds a message to send. Its errors are mail.Invalid and name the invalid field. The
// caller must check that the user may send from the From address.
func Compose(d *wire.DraftMessage, now time.Time) (*Message, error) {
	fields, err := parseDraft(d, true)
	if err != nil {
		return nil, err
	}
	from, recipients := fields[0].entries, slices.Concat(fields[1].entries, fields[2].entries, fields[3].entries)
	switch {
	case len(from) != 1:
		return nil, mail.InvalidField("from", "specify exactly one address")
	case len(recipients) == 0 || len(recipients) > wire.MaxDraftRecipients:
		return nil, mail.InvalidField("to", "specify 1 to %d addresses in To, Cc and Bcc together", wire.MaxDraftRecipients)
	}
	msg := newMessage(d, fields, now)
	for _, e := range recipients {
		if !slices.Contains(msg.To, e.address) {
			msg.To = append(msg.To, e.address)
		}
	}
	if len(recipients) == len(fields[3].entries) {
		msg.header = appendField(msg.header, "To", "undisclosed-recipients:;")
	}
	return msg, nil
}

func newMessage(d *wire.DraftMessage, fields addressFields, now time.Time) *Message {
	msg, domain := &Message{text: d.Text}, "localhost"
	if from := fields[0].entries; len(from) > 0 && from[0].address != "" {
		msg.From, domain = from[0].address, string(from[0].address.Domain())
	}
	identity := []string{d.Key, d.From, d.To, d.Cc, d.Subject, d.Text, d.References, d.Bcc}
	for _, f := range d.Attachments {
		f.Name, f.Type = CleanFileName(f.Name), CleanFileType(f.Type)
		msg.attachments, identity = append(msg.attachments, f), append(identity, f.ID, f.Name)
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", identity))
	msg.MessageID = fmt.Sprintf("<%x@%s>", sum[:16], domain)
	msg.boundary = fmt.Sprintf("=_%x", sum[16:]) // "=_" occurs in neither base64 nor quoted-printable
	for _, f := range fields {
		var values []string
		for _, e := range f.entries {
			values = append(values, e.format())
		}
		header := &msg.header
		if f.header == "Bcc" {
			header = &msg.private
		}
		*header = appendField(*header, f.header, strings.Join(values, ",\r\n "))
	}
	msg.header = appendField(msg.header, "Subject", foldEncodedWords(mime.QEncoding.Encode("utf-8", sanitizeLine(d.Subject, len(d.Subject)))))
	msg.header = appendField(msg.header, "Date", now.Format(time.RFC1123Z))
	msg.header = appendField(msg.header, "Message-ID", msg.MessageID)
	if values := parseReferences(d.References); len(values) > 0 {
		msg.header = appendField(msg.header, "In-Reply-To", values[len(values)-1])
		msg.header = appendField(msg.header, "References", strings.Join(values, "\r\n "))
	}
	return msg
}

// appendField appends a header field, unless its value is empty.
func appendField(header []byte, name, value string) []byte {
	if value == "" {
		return header
	}
	return append(header, name+": "+value+"\r\n"...)
}

// Open returns the message as its recipients get it, and its size. files holds the content of the draft's
// attachments, in order. They are encoded while the message is read.
func (m *Message) Open(files []*io.SectionReader) (io.Reader, int64) { return m.open(files, false) }

// OpenCopy is like Open, but returns the author's own copy, which has the Bcc field.
func (m *Message) OpenCopy(files []*io.SectionReader) (io.Reader, int64) { return m.open(files, true) }

func (m *Message) open(files []*io.SectionReader, forAuthor bool) (io.Reader, int64) {
	var w messageBuilder
	if forAuthor {
		w.text.Write(m.private)
	}
	w.text.Write(m.header)
	w.text.WriteString("MIME-Version: 1.0\r\n")
	if len(m.attachments) == 0 {
		w.addText(m.text)
		return w.finish()
	}
	fmt.Fprintf(&w.text, "Content-Type: multipart/mixed;\r\n boundary=\"%s\"\r\n\r\n--%[1]s\r\n", m.boundary)
	w.addText(m.text)
	for i, f := range m.attachments {
		fmt.Fprintf(&w.text, "\r\n--%s\r\n", m.boundary)
		w.addFile(f, files[i], forAuthor)
	}
	fmt.Fprintf(&w.text, "\r\n--%s--\r\n", m.boundary)
	return w.finish()
}

package mailview

import (
	"io"
	"iter"
	"slices"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/filter/attachment"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

const maxQuotedBytes = 32 << 10 // size of the text quoted in a reply

// Reply returns a draft reply to msg, whose header is h. If replyAll is true, the other recipients are added to Cc.
// isOwn reports whether an address belongs to the replying user. From is left empty unless the user wrote msg.
func Reply(msg *wire.MailMessage, h mimeparse.Header, replyAll bool, isOwn func(mail.Address) bool) wire.Draft {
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
	// A sent copy has no recipient, except in an emergency inbox, where it is queued for its author. A web form may also
	// send from the recipient's address, but it sets Reply-To.
	isQueuedCopy := strings.EqualFold(self, msg.From.Address) && len(msg.ReplyTo) == 0
	isSentCopy := msg.Recipient == "" || isQueuedCopy
	if a, err := mail.ParseAddress(msg.From.Address); isSentCopy && err == nil && isOwn(a) {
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
	for l := range strings.Lines(mail.Truncate(text, maxQuotedBytes)) {
		b.WriteString(strings.TrimRight("> "+l, " \n") + "\n")
	}
	return b.String()
}

// Forward returns a draft that forwards the text of msg, whose header is h. The caller adds the attachments.
func Forward(msg *wire.MailMessage, h mimeparse.Header) wire.Draft {
	d := wire.Draft{Subject: msg.Subject, Text: wire.ForwardedLine + "\n"}
	if !strings.HasPrefix(strings.ToLower(d.Subject), "fwd:") {
		d.Subject = "Fwd: " + d.Subject
	}
	list := func(addrs ...wire.Correspondent) string {
		var out []string
		for _, p := range addrs {
			out = append(out, FormatAddress(p))
		}
		return strings.Join(out, ", ")
	}
	date := sanitizeLine(h.Get("Date"), maxName)
	if date == "" {
		date = msg.Arrived.Format(time.RFC1123Z)
	}
	for _, f := range [][2]string{{"From", list(msg.From)}, {"Date", date}, {"Subject", msg.Subject}, {"To", list(msg.To...)}, {"Cc", list(msg.Cc...)}} {
		if f[1] != "" {
			d.Text += f[0] + ": " + f[1] + "\n"
		}
	}
	d.Text += "\n" + msg.Text + "\n"
	return d
}

// FileLister yields the name, type and content of a message's attachments.
type FileLister func(*mimeparse.Message) iter.Seq2[wire.Attachment, io.Reader]

// ForwardedFiles returns the FileLister for a forward of msg. A winmail.dat file is replaced by the files in it,
// which only Outlook could otherwise open. If there is one in which Read found no files, all stay as they are.
func ForwardedFiles(msg *wire.MailMessage) FileLister {
	opened := map[int]bool{}
	for _, f := range msg.Files {
		opened[f.Within] = true
	}
	for _, f := range msg.Files {
		if (strings.HasSuffix(f.Type, "ms-tnef") || strings.EqualFold(f.Name, "winmail.dat")) && !opened[f.Part] || len(opened) == 1 {
			return Attachments
		}
	}
	return UnpackedAttachments
}

// UnpackedAttachments is like Attachments, but yields the files in a winmail.dat file instead of that file.
func UnpackedAttachments(m *mimeparse.Message) iter.Seq2[wire.Attachment, io.Reader] {
	return func(yield func(wire.Attachment, io.Reader) bool) {
		for p := range walk(keepFilesWhole(m)) {
			if !p.isAttachment() || p.wrapper == attachment.TNEF || p.number == 1 && p.wrapper == attachment.SignedData {
				continue
			}
			if !yield(p.file(), p.content) {
				return
			}
			io.Copy(io.Discard, p.content) // keeps a container closed
		}
	}
}

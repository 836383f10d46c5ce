package mailview

import (
	"net/url"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail/mimeparse"
)

// draftField is the header field of a saved draft that holds its key and identifies its original, as a URL query.
// Other mail clients ignore it, and webmail does not send it.
const draftField = "X-Webmail-Draft"

// ComposeDraft builds a message for the Drafts folder. Unlike Compose, it accepts missing and incomplete addresses.
func ComposeDraft(d *wire.DraftMessage, now time.Time) (*Message, error) {
	fields, err := parseDraft(d, false)
	if err != nil {
		return nil, err
	}
	state := url.Values{"key": {d.Key}}
	if d.UID != 0 {
		state.Set("folder", strconv.FormatInt(d.Folder, 10))
		state.Set("uid", strconv.FormatInt(d.UID, 10))
		state.Set("uid_validity", strconv.FormatUint(uint64(d.UIDValidity), 10))
		state.Set("forward", strconv.FormatBool(d.Forward))
	}
	msg := newMessage(d, fields, now)
	msg.private = appendField(msg.private, draftField, state.Encode())
	return msg, nil
}

func draftState(h mimeparse.Header) url.Values {
	state, _ := url.ParseQuery(h.Get(draftField)) // keep the valid parameters
	return state
}

// DraftKey returns the key with which a draft was saved, or "" if another mail client saved it.
func DraftKey(h mimeparse.Header) string { return draftState(h).Get("key") }

// IsWebmailDraft reports whether webmail saved a draft last. Another mail client may keep draftField, but writes its own
// fields first.
func IsWebmailDraft(h mimeparse.Header) bool {
	if len(h) > 0 && h[0].Name == "Bcc" {
		h = h[1:]
	}
	return len(h) > 0 && h[0].Name == draftField && len(h.All("X-Mailer"))+len(h.All("User-Agent")) == 0
}

// keepFilesWhole keeps m from splitting attached text files, and the text of a webmail draft, at uuencoded content.
func keepFilesWhole(m *mimeparse.Message) *mimeparse.Message {
	ownDraft := IsWebmailDraft(m.Header)
	m.KeepWhole = func(p *mimeparse.Part) bool { return ownDraft || p.Disposition == "attachment" }
	return m
}

// Reopen returns a saved draft for editing. msg is the result of Read, and m is the same message, on which Next has
// not been called. The caller adds the attachments.
func Reopen(msg *wire.MailMessage, m *mimeparse.Message) wire.DraftMessage {
	h, state := decodeRawFields(m.Header), draftState(m.Header)
	number := func(name string) int64 {
		n, _ := strconv.ParseUint(state.Get(name), 10, 32) // a damaged value identifies no message
		return int64(n)
	}
	references := h.Get("References")
	if parent := parseReferences(h.Get("In-Reply-To")); len(parent) > 0 && !strings.HasSuffix(references, parent[0]) {
		references += parent[0]
	}
	d := wire.DraftMessage{Forward: state.Get("forward") == "true", WasHTML: msg.HTML, Cut: msg.Cut,
		Key: state.Get("key"), From: typedList(h, "From"), To: typedList(h, "To"), Cc: typedList(h, "Cc"), Bcc: typedList(h, "Bcc"),
		Subject: sanitizeLine(h.Decoded("Subject"), maxDraftSubject), Text: msg.Text, References: strings.Join(parseReferences(references), " "),
		Folder: number("folder"), UID: number("uid"), UIDValidity: uint32(number("uid_validity"))}
	if d.OtherClient = !IsWebmailDraft(m.Header); d.OtherClient {
		d.Cut = d.Cut || m.Anomalies().Has(mimeparse.LongHeader)
		return d
	}
	// Read shortens and reformats text for display, but the author of a webmail draft must get back what they typed.
	p := keepFilesWhole(m).Next()
	if p != nil && p.Type == "multipart/mixed" {
		p = m.Next()
	}
	if p != nil && p.Type == "text/plain" && p.IsText() {
		d.Text, d.WasHTML = p.ReadText(4*MaxDraftBytes).Text, false
		d.Cut = m.Anomalies().Has(mimeparse.LongText) || m.Anomalies().Has(mimeparse.LongHeader)
	}
	return d
}

// typedList returns the address list in a header field as a user would type it, including incomplete addresses.
func typedList(h mimeparse.Header, field string) string {
	var out []string
	for _, value := range h.All(field) {
		for _, e := range parseList(value, false) {
			text := FormatAddress(wire.Correspondent{Name: e.name, Address: string(e.address)})
			if e.address == "" {
				text = mimeparse.DecodeWords(e.text)
			}
			out = append(out, sanitizeLine(text, len(text)))
		}
	}
	return strings.Join(out, ", ")
}

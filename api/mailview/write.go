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

// Bounds of what is written.
const (
	MaxTyped      = 256 << 10 // bytes of text
	maxQuoted     = 32 << 10  // of them, what an answer begins with
	maxRecipients = 100
	maxReferences = 20
)

// Written is a message that is ready to leave.
type Written struct {
	From mail.Address
	To   []mail.Address // each once
	ID   string         // Message-ID: the same for the same draft, and another when a letter of it is
	Text []byte
}

// somebody is an address with its name.
type somebody struct {
	name    string
	address mail.Address
}

// String is how he stands in a header. No name ends a line there.
func (s somebody) String() string {
	if s.name == "" {
		return string(s.address)
	}
	name := strings.TrimSuffix((&netmail.Address{Name: s.name, Address: "x@x"}).String(), "<x@x>")
	return folded(name) + "<" + string(s.address) + ">"
}

// folded gives each encoded word a line.
func folded(words string) string { return strings.ReplaceAll(words, "?= =?", "?=\r\n =?") }

func wrong(field, format string, args ...any) error {
	return mail.Fail(mail.Invalid, field+": "+fmt.Sprintf(format, args...))
}

// addresses reads what was typed into a field.
func addresses(field, typed string) (out []somebody, err error) {
	if typed = strings.Trim(idn.StripInvisible(typed), ",; \t"); typed == "" {
		return nil, nil
	}
	all, err := netmail.ParseAddressList(typed)
	if err != nil { // Outlook has taught people that
		all, err = netmail.ParseAddressList(strings.ReplaceAll(typed, ";", ","))
	}
	if err != nil {
		return nil, wrong(field, "cannot parse %.100q; use anna@example.net or Anna <anna@example.net>", typed)
	}
	for _, one := range all {
		quoted := (&netmail.Address{Address: one.Address}).String()
		a, err := mail.ParseAddress(idn.AddressToASCII(quoted[1 : len(quoted)-1]))
		if err != nil || a.IsNull() {
			return nil, wrong(field, "%.100q is not a valid email address", one.Address)
		}
		out = append(out, somebody{line(one.Name, maxName), a})
	}
	return out, nil
}

var aReference = regexp.MustCompile(`<[!-;=?-~]{1,250}>`)

// references are the Message-IDs in a text; of many the first and the last ones (RFC 5537 section 3.4.4).
func references(text string) []string {
	all := aReference.FindAllString(text, -1)
	if len(all) > maxReferences {
		all = slices.Delete(all, 1, 1+len(all)-maxReferences)
	}
	return all
}

// Write makes a message of a draft. Its errors are mail.Invalid, and begin with the field that is wrong.
// Whether its author may call himself so is for the caller to say.
func Write(d wire.Draft, now time.Time) (*Written, error) {
	var named [3][]somebody
	for i, f := range [][2]string{{"from", d.From}, {"to", d.To}, {"cc", d.Cc}} {
		var err error
		if named[i], err = addresses(f[0], f[1]); err != nil {
			return nil, err
		}
	}
	from, to, cc := named[0], named[1], named[2]
	switch {
	case len(from) != 1:
		return nil, wrong("from", "specify exactly one address")
	case len(to) == 0 || len(to)+len(cc) > maxRecipients:
		return nil, wrong("to", "specify 1 to %d addresses", maxRecipients)
	case len(d.Subject) > maxSubject+len("Re: "):
		return nil, wrong("subject", "must not exceed %d bytes", maxSubject)
	case len(d.Text) > MaxTyped:
		return nil, wrong("text", "must not exceed %s", mail.Size(MaxTyped))
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", []string{d.Key, d.From, d.To, d.Cc, d.Subject, d.Text, d.References}))
	w := &Written{From: from[0].address, ID: fmt.Sprintf("<%x@%s>", sum[:16], from[0].address.Domain())}
	for _, one := range slices.Concat(to, cc) {
		if !slices.Contains(w.To, one.address) {
			w.To = append(w.To, one.address)
		}
	}
	var b bytes.Buffer
	field := func(name, value string) {
		if value != "" {
			b.WriteString(name + ": " + value + "\r\n")
		}
	}
	for i, name := range []string{"From", "To", "Cc"} {
		var all []string
		for _, one := range named[i] {
			all = append(all, one.String())
		}
		field(name, strings.Join(all, ",\r\n "))
	}
	field("Subject", folded(mime.QEncoding.Encode("utf-8", line(d.Subject, len(d.Subject)))))
	field("Date", now.Format(time.RFC1123Z))
	field("Message-ID", w.ID)
	if all := references(d.References); len(all) > 0 {
		field("In-Reply-To", all[len(all)-1])
		field("References", strings.Join(all, "\r\n "))
	}
	b.WriteString("MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Transfer-Encoding: quoted-printable\r\n\r\n")
	body := quotedprintable.NewWriter(&b) // into memory: it cannot fail
	body.Write([]byte(strings.TrimRight(strings.ToValidUTF8(d.Text, "\uFFFD"), "\r\n") + "\n"))
	body.Close()
	w.Text = b.Bytes()
	return w, nil
}

// Answer begins the answer to a message: all but who writes it. all: it is for the other recipients, too.
// own says which addresses are those of who answers.
func Answer(l *wire.Letter, h mimeparse.Header, all bool, own func(mail.Address) bool) wire.Draft {
	d := wire.Draft{Subject: l.Subject, Text: quote(l.Text)}
	if !strings.HasPrefix(strings.ToLower(d.Subject), "re:") {
		d.Subject = "Re: " + d.Subject
	}
	if id := references(h.Get("Message-ID")); len(id) > 0 {
		before := h.Get("References")
		if before == "" {
			before = h.Get("In-Reply-To")
		}
		d.References = strings.Join(references(before+id[0]), " ")
	}
	// Others in his domains are colleagues, and are answered as anybody is.
	seen := map[string]bool{}
	list := func(people []wire.Correspondent) string {
		var out []string
		for _, p := range people {
			if key := strings.ToLower(p.Address); p.Address != "" && !seen[key] {
				seen[key], out = true, append(out, Typed(p))
			}
		}
		return strings.Join(out, ", ")
	}
	to, self := l.ReplyTo, string(l.Recipient)
	if len(to) == 0 {
		to = []wire.Correspondent{l.From}
	}
	if a, err := mail.ParseAddress(l.From.Address); l.Recipient == "" && err == nil && own(a) { // he has written it himself
		to, self, d.From = l.To, l.From.Address, Typed(l.From)
	}
	d.To = list(to)
	if seen[strings.ToLower(self)] = true; all {
		d.Cc = list(slices.Concat(l.To, l.Cc))
	}
	return d
}

// Typed is somebody as people would type him.
func Typed(p wire.Correspondent) string {
	if p.Name == "" {
		return p.Address
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(p.Name) + `" <` + p.Address + ">"
}

func quote(text string) string {
	var b strings.Builder
	for l := range strings.Lines(cut(text, maxQuoted)) {
		b.WriteString(strings.TrimRight("> "+l, " \n") + "\n")
	}
	return b.String()
}

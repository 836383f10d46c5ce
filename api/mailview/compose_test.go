package mailview

import (
	"io"
	"mime"
	mimemultipart "mime/multipart"
	netmail "net/mail"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// readComposed reads a message with the given attachment contents, and checks its announced size and line lengths.
func readComposed(t testing.TB, open func([]*io.SectionReader) (io.Reader, int64), contents ...string) string {
	t.Helper()
	var files []*io.SectionReader
	for _, c := range contents {
		files = append(files, io.NewSectionReader(strings.NewReader(c), 0, int64(len(c))))
	}
	r, size := open(files)
	data, err := io.ReadAll(r)
	if err != nil || size != int64(len(data)) {
		t.Fatalf("read %d of %d bytes: %v", len(data), size, err)
	}
	for line := range strings.Lines(string(data)) {
		if len(line) > 1000 || !strings.HasSuffix(line, "\r\n") {
			t.Fatalf("invalid line %q", line)
		}
	}
	return string(data)
}

func TestComposePreventsHeaderInjection(t *testing.T) {
	const injection = "\r\nBcc: thief@else.example\r\n\r\nx"
	good := wire.Draft{From: "Kees Jänsen <kees@jansen.example>", To: `"Smit, Anna" <anna@bäcker.example>; b@else.example`, Cc: "b@else.example",
		Subject: strings.Repeat("é", 200) + injection, Text: ".\nÜ " + strings.Repeat("long ", 400), References: "<a@b>" + injection + "<c@d>"}
	good.Bcc = "hidden@else.example"
	w, err := Compose(&wire.DraftMessage{Draft: good}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	data := readComposed(t, w.Open)
	m, err := netmail.ReadMessage(strings.NewReader(data))
	if err != nil || m.Header.Get("Bcc") != "" || strings.Contains(data, "hidden") || m.Header.Get("In-Reply-To") != "<c@d>" || m.Header.Get("References") != "<a@b> <c@d>" {
		t.Fatalf("%v\n%s", err, data)
	}
	l := read(t, data)
	if !slices.Equal(w.To, []mail.Address{"anna@xn--bcker-gra.example", "b@else.example", "hidden@else.example"}) || l.From.Name != "Kees Jänsen" || l.To[0].Name != "Smit, Anna" ||
		l.Text != strings.TrimSpace(good.Text) || !strings.HasPrefix(l.Subject, strings.Repeat("é", 200)) {
		t.Errorf("%v %+v", w.To, l)
	}
	for line := range strings.Lines(data) {
		if len(line) > 100 {
			t.Errorf("a long line: %s", line)
		}
	}
	for _, to := range []string{"a@else.example" + injection, "\"a" + injection + "\"@else.example", "=?utf-8?q?a=0D=0ABcc=3A_x?= <a@else.example>", "", "anna"} {
		d := &wire.DraftMessage{From: good.From, To: to}
		if w, err := Compose(d, time.Now()); err == nil && strings.Contains(readComposed(t, w.Open), "\nBcc") || err != nil && !strings.HasPrefix(err.Error(), "to: ") {
			t.Errorf("%q: %v", to, err)
		}
		if w, err := ComposeDraft(d, time.Now()); err != nil || strings.Contains(readComposed(t, w.OpenCopy), "\nBcc") {
			t.Errorf("draft to %q: %v", to, err)
		}
	}
}

func TestReplyAllExcludesSelf(t *testing.T) {
	text := "From: anna@else.example\r\nReply-To: \"List, \\\"the\\\"\" <list@else.example>\r\nTo: Kees@jansen.example, list@else.example\r\nCc: piet@jansen.example\r\n" +
		"Subject: RE: x\r\nMessage-ID: <2@else>\r\nReferences: <1@else>\r\n\r\na\r\n\r\nb\r\n"
	l := read(t, text)
	l.Recipient = "kees@jansen.example"
	d := Reply(&l, open(text).Header, true, func(a mail.Address) bool { return a.Domain() == "jansen.example" })
	want := wire.Draft{To: `"List, \"the\"" <list@else.example>`, Cc: "piet@jansen.example", Subject: "RE: x", Text: "> a\n>\n> b\n", References: "<1@else> <2@else>"}
	if d != want {
		t.Errorf("%+v", d)
	}
}

func TestReplyToOwnAddress(t *testing.T) {
	const header = "From: kees@jansen.example\r\nTo: anna@else.example\r\n"
	for _, c := range []struct {
		name, header string
		recipient    mail.Address
		want         string
	}{
		{"copy in Sent", header, "", "anna@else.example"},
		{"copy in an emergency inbox", header, "kees@jansen.example", "anna@else.example"},
		{"mail from a colleague", header, "piet@jansen.example", "kees@jansen.example"},
		{"web form", header + "Reply-To: visitor@else.example\r\n", "kees@jansen.example", "visitor@else.example"},
	} {
		text := c.header + "\r\ntext\r\n"
		msg := read(t, text)
		msg.Recipient = c.recipient
		d := Reply(&msg, open(text).Header, false, func(a mail.Address) bool { return a.Domain() == "jansen.example" })
		if d.To != c.want {
			t.Errorf("%s: the reply goes to %q, want %q", c.name, d.To, c.want)
		}
	}
}

func TestAttachmentsArriveUnchanged(t *testing.T) {
	cases := []struct{ name, wantName, contentType, content string }{
		{"empty.txt", "empty.txt", "text/plain", ""},
		{`a "b"; c=d.bin`, `a "b"; c=d.bin`, "nonsense\r\nBcc: x", strings.Repeat("\x00\xff\n", 19)},
		{"../Überweisung\r\n€.pdf", ".._Überweisung  €.pdf", "application/pdf", strings.Repeat("x", 512*base64LineInput+1)},
		{strings.Repeat("漢", 200) + ".docx", strings.Repeat("漢", 83) + ".docx", "", "ab"},
		{"", "attachment", "message/rfc822", "Subject: x\n\nbare line feeds\n"},
	}
	d := &wire.DraftMessage{From: "kees@jansen.example", Bcc: "anna@else.example", Text: "See the files."}
	var contents []string
	for _, c := range cases {
		d.Attachments, contents = append(d.Attachments, wire.DraftFile{Name: c.name, Type: c.contentType}), append(contents, c.content)
	}
	msg, err := Compose(d, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	data := readComposed(t, msg.Open, contents...)
	if own := readComposed(t, msg.OpenCopy, contents...); strings.Contains(data, "anna") || own != "Bcc: anna@else.example\r\n"+data {
		t.Errorf("Bcc belongs only in the author's copy:\n%.500s", own)
	}
	parsed, err := netmail.ReadMessage(strings.NewReader(data))
	if err != nil || parsed.Header.Get("To") != "undisclosed-recipients:;" {
		t.Fatal(parsed, err)
	}
	_, params, _ := mime.ParseMediaType(parsed.Header.Get("Content-Type"))
	parts := mimemultipart.NewReader(parsed.Body, params["boundary"])
	parts.NextPart() // the text
	i := 0
	for _, content := range Attachments(open(data)) {
		got, _ := io.ReadAll(content)
		part, err := parts.NextPart()
		if err != nil || part.FileName() != cases[i].wantName || string(got) != cases[i].content {
			t.Fatalf("%q: %v, %v, %d bytes", cases[i].name, part, err, len(got))
		}
		i++
	}
	if i != len(cases) {
		t.Errorf("%d of %d attachments", i, len(cases))
	}
}

func TestATruncatedAttachmentFailsTheMessage(t *testing.T) {
	msg, err := ComposeDraft(&wire.DraftMessage{Attachments: []wire.DraftFile{{Name: "a"}}}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	r, _ := msg.Open([]*io.SectionReader{io.NewSectionReader(strings.NewReader(""), 0, 10)})
	if _, err := io.ReadAll(r); err == nil {
		t.Error("the message was read without its attachment")
	}
}

func reopen(t testing.TB, data string) wire.DraftMessage {
	t.Helper()
	var msg wire.MailMessage
	if err := Read(open(data), &msg); err != nil {
		t.Fatal(err)
	}
	return Reopen(&msg, open(data))
}

func TestADraftIsReopenedAsTyped(t *testing.T) {
	want := wire.Draft{Key: "k &\r\n1", From: "kees@", To: `"Smit, Änne" <anna@else.example>, Piet, "Bob" <bob@else.example>`, Cc: "Jürgen <jürgen@", Bcc: `b@else.example, "open`,
		Subject: "Café", Text: "\n\n-- \nline \n" + strings.Repeat("long\n", maxTextBytes/4), References: "<1@else> <2@else>", Folder: 1, UID: 2, UIDValidity: 3}
	msg, err := ComposeDraft(&wire.DraftMessage{Draft: want, Forward: true}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if got := reopen(t, readComposed(t, msg.OpenCopy)); got.Draft != want || !got.Forward || got.Cut {
		t.Errorf("got %.200v", got)
	}
}

func TestAnotherClientsDraftIsReopened(t *testing.T) {
	got := reopen(t, "To: Piet, =?iso-8859-1?q?J=FCrgen?= <j@else.example>\r\nCc: undisclosed-recipients: ;\r\nBcc: b@else.example\r\nBcc: c@else.example\r\n"+
		"In-Reply-To: <2@else>\r\nReferences: <1@else>\r\nContent-Type: text/html\r\n\r\n<p>Hello")
	want := wire.Draft{To: `Piet, "Jürgen" <j@else.example>`, Bcc: "b@else.example, c@else.example", Text: "Hello", References: "<1@else> <2@else>"}
	if got.Draft != want || !got.WasHTML {
		t.Errorf("got %+v", got)
	}
}

func TestAForwardUnpacksWinmail(t *testing.T) {
	for want, content := range map[string]string{"a.txt=text": winmail("", "a.txt", "text"), "winmail.dat=" + winmail("body"): winmail("body")} {
		data := multipart("mixed", "\r\nHello", typed("application/ms-tnef; name=winmail.dat", content))
		msg, got := read(t, data), ""
		for f, content := range ForwardedFiles(&msg)(open(data)) {
			b, _ := io.ReadAll(content)
			got += f.Name + "=" + string(b)
		}
		if got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAnAttachedMessageIsSentWithoutBcc(t *testing.T) {
	const private = "Bcc: boss@else.example,\r\n chief@else.example\r\nX-Webmail-Draft: key=k\r\n"
	for _, c := range []struct{ contentType, body, wantType string }{
		{"message/rfc822", "Bcc: in the body\r\n.\r\n--x\r\nno line ending", "message/rfc822"},
		{"", "text\r\n", "message/rfc822"},
		{"message/rfc822", "caf\xe9\r\n", "application/octet-stream"},
		{"message/rfc822", "bare\nline feed\r\n", "application/octet-stream"},
		{"message/rfc822", "bare\rreturn\r\n", "application/octet-stream"},
		{"message/rfc822", "\x00\r\n", "application/octet-stream"},
		{"message/rfc822", strings.Repeat("x", 999), "application/octet-stream"},
	} {
		d := &wire.DraftMessage{From: "kees@jansen.example", To: "anna@else.example", Attachments: []wire.DraftFile{{Name: "sent.eml", Type: c.contentType}}}
		msg, err := Compose(d, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		original := private + "Subject: x\r\nresent-bcc : boss@else.example\r\nTo: a@b\r\n\r\n" + c.body
		for want, data := range map[string]string{
			original: readComposed(t, msg.OpenCopy, original), "Subject: x\r\nTo: a@b\r\n\r\n" + c.body: readComposed(t, msg.Open, original),
		} {
			var got []string
			for f, content := range Attachments(open(data)) {
				b, _ := io.ReadAll(content)
				got = append(got, f.Type, string(b))
			}
			if !slices.Equal(got, []string{c.wantType, want}) {
				t.Errorf("got %.200q, want %s %.200q", got, c.wantType, want)
			}
		}
	}
}

func TestADraftKeepsUuencodedText(t *testing.T) {
	const text = "Before\nbegin 644 a.txt\n#86)C\n`\nend\nAfter\n"
	msg, err := ComposeDraft(&wire.DraftMessage{Key: "k", Text: text, Attachments: []wire.DraftFile{{Name: "news.txt", Type: "text/plain"}}}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	data := readComposed(t, msg.OpenCopy, text)
	got := []string{reopen(t, data).Text}
	for _, content := range Attachments(open(data)) {
		b, _ := io.ReadAll(content)
		got = append(got, string(b))
	}
	if !slices.Equal(got, []string{text, text}) {
		t.Errorf("got %q", got)
	}
}

func TestAForwardKeepsALineThatBeginsWithAYear(t *testing.T) {
	msg := read(t, "Subject: x\r\n\r\nHallo,\r\nbegin 2027 verhuizen we. Tot dan.\r\nGroet, Anna\r\n")
	if d := Forward(&msg, nil); len(msg.Files) != 0 || !strings.Contains(d.Text, "begin 2027 verhuizen we. Tot dan.\nGroet, Anna") {
		t.Errorf("%q, %v", d.Text, msg.Files)
	}
	if msg := read(t, "\r\nbegin 2027 my file.exe. \r\n#86)C\r\nend\r\n"); len(msg.Files) != 1 {
		t.Errorf("a file with that mode: %v", msg.Files)
	}
}

func TestADraftThatAnotherClientEditedKeepsAllItsText(t *testing.T) {
	got := reopen(t, "Subject: x\r\nX-Webmail-Draft: key=k\r\n"+multipart("mixed", "\r\nFirst", typed("image/png; name=a.png", "x"), "\r\nSecond"))
	if got.Text != "First\n\nSecond" {
		t.Errorf("got %q", got.Text)
	}
}

func TestADraftWithTooLongAHeaderIsCut(t *testing.T) {
	list := strings.Repeat("é <a@b.nl>,", maxListBytes/12)
	msg, err := ComposeDraft(&wire.DraftMessage{Key: "k", To: list, Cc: list, Subject: "x"}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	if got := reopen(t, readComposed(t, msg.OpenCopy)); !got.Cut {
		t.Errorf("no warning, and %d addresses in Cc", strings.Count(got.Cc, "@"))
	}
}

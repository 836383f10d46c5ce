package mailview

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"io"
	"net/url"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/html/charset"

	"bsmtpd/api/wire"
	"bsmtpd/filter/attachment"
	"bsmtpd/mail"
	"bsmtpd/mail/tnef"
)

func encodeCharset(t *testing.T, label, text string) string {
	t.Helper()
	e, _ := charset.Lookup(label)
	encoded, err := e.NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	return encoded
}

func typed(contentType, content string) string {
	return "Content-Type: " + contentType + "\r\nContent-Transfer-Encoding: base64\r\n\r\n" + base64.StdEncoding.EncodeToString([]byte(content))
}

func le32(n int) string { return string(binary.LittleEndian.AppendUint32(nil, uint32(n))) }

// winmail returns a TNEF file with a body, and attachments given as pairs of name and content.
func winmail(body string, files ...string) string {
	attribute := func(id int, value string) string { return "\x02" + le32(id) + le32(len(value)) + value + "\x00\x00" }
	data := tnef.Magic + "\x01\x00" + attribute(0x0002800C, body)
	for f := range slices.Chunk(files, 2) {
		data += attribute(0x00069002, "") + attribute(0x00018010, f[0]) + attribute(0x0006800F, f[1])
	}
	return data
}

// signedData returns S/MIME signed data without a signature, in the indefinite-length form.
func signedData(content string) string {
	const oid = "\x06\x09\x2A\x86\x48\x86\xF7\x0D\x01\x07"
	return "\x30\x80" + oid + "\x02\xA0\x80\x30\x80\x02\x01\x01\x31\x00\x30\x80" + oid + "\x01\xA0\x80\x04\x84" +
		string(binary.BigEndian.AppendUint32(nil, uint32(len(content)))) + content + "\x00\x00\x00\x00\x31\x00"
}

var textCases = []struct{ name, message, want string }{
	{"flowed", typed("text/plain; format=flowed", "one \r\ntwo\r\n>> a \r\n>> b \r\n> c\r\n From\r\n-- \r\nme"), "one two\n>> a b \n> c\nFrom\n-- \nme"},
	{"DelSp", typed("text/plain; Format=Flowed; DelSp=Yes", "lo \r\nng  \r\nword"), "long word"},
	{"enriched", typed("text/enriched", "<color><param>red</param>1 <<\r\n2</color>\r\n\r\n<nofill>a\r\nb</nofill>"), "1 < 2\na\nb"},
	{"HTML", htmlHeader + `<title/><div style="display: none">x</div><td style="font-size:0"><p>a<br>b<blockquote><a href="https://x.example/">c</a></blockquote><li>d`,
		"a\nb\n> c <https://x.example/>\n- d"},
	{"hidden by a style sheet", htmlHeader + `<style>#b .a{display:none}</style><body id=b><div class=a>x</div><div class=a style="display:block">a</div>`, "a"},
	{"footer after base64", typed("text/plain", "café") + "\r\n\r\n_____\r\nUsers mailing list\r\n", "café\n_____\nUsers mailing list"},
	{"footer after unpadded base64", typed("text/html", "<p>abc") + "\r\nTo leave: <a@b>", "abc\nTo leave: <a@b>"},
	{"footer after long base64", typed("text/plain", "") + strings.Repeat(strings.Repeat("YWFh", 19)+"\r\n", 2000) + "-- \r\nlist", strings.Repeat("a", 57*2000) + "\n-- \nlist"},
	{"damaged base64", typed("text/plain", "aaa") + "\r\nYW  Fh\r\n" + strings.Repeat("YWFh", 19) + "\r\nYQ==.", strings.Repeat("a", 64)},
	{"unknown text type", typed("text/markdown", "# a"), "# a"},
	{"invalid type", typed("plain", "a"), "a"},
	{"misspelled encoding", "Content-Transfer-Encoding: quoted printable\r\n\r\ncaf=E9", "café"},
	{"a file labeled as text", typed("text/plain; name=a.pdf", "%PDF-"), ""},
	{"carriage returns", typed("text/plain", "a\rb"), "a\nb"},
	{"read receipt", multipart("report", "\r\nread", typed("message/disposition-notification", "Disposition: displayed")), "read\n\nDisposition: displayed"},
	{"only a preamble", strings.Replace(multipart("mixed", typed("application/pdf", "x")), "\r\n\r\n", "\r\n\r\nThis is a MIME message.\r\n", 1), ""},
	{"HTML with a plain footer", multipart("alternative", "\r\nplain", multipart("mixed", htmlHeader+"rich", "\r\nfooter")), "plain"},
	{"UTF-8 labeled as Latin-1", typed("text/plain; charset=iso-8859-1", "café"), "café"},
	{"byte order mark", typed("text/plain; charset=us-ascii", "\xff\xfeh\x00\r\x00\n\x00\xac\x20"), "h\n€"},
	{"UTF-16 without a mark", typed("text/plain; charset=utf-16", "\x00h\x20\xac"), "h€"},
	{"UTF-7", typed("text/plain; charset=UTF7", "+IKw-"), "€"},
	{"meta", typed("text/html; charset=us-ascii", "<meta charset=iso-8859-2>\xb3"), "ł"},
	{"damaged end", typed("text/plain; charset=ks_c_5601-1987", strings.Repeat("\xb0\xa1", 9)+strings.Repeat("\xff", 9)), "가가가가가가가가가" + strings.Repeat("\uFFFD", 9)},
	{"signed", typed("application/pkcs7-mime", signedData("Content-Type: text/plain\r\n\r\noffer")), "offer"},
	{"winmail.dat", multipart("mixed", "\r\nsee below", typed("application/ms-tnef", winmail("offer"))), "see below\n\noffer"},
	{"repeated in winmail.dat", multipart("mixed", "\r\nour\r\noffer", typed("application/ms-tnef", winmail("our offer"))), "our\noffer"},
	{"invitation", typed("text/calendar", invitation), "Bring\ncake"},
}

func TestTextFormats(t *testing.T) {
	for _, c := range textCases {
		if got := read(t, c.message).Text; got != c.want {
			t.Errorf("%s: %.200q, want %.200q", c.name, got, c.want)
		}
		if !NewSearch(c.want, "text").Matches(open(c.message), "", "") {
			t.Errorf("%s: a search does not find the text", c.name)
		}
	}
}

func TestTextWithoutACharset(t *testing.T) {
	for label, text := range map[string]string{"utf-8": "Отправляем вам счет", "iso-2022-jp": "請求書をお送りします", "windows-1252": "Déjà créée à Genève, “5 €”"} {
		raw := encodeCharset(t, label, text)
		if l := read(t, "Subject: "+raw+"\r\n\r\n"+raw); l.Text != text || l.Subject != text {
			t.Errorf("%s: subject %q, text %q", label, l.Subject, l.Text)
		}
	}
	if l := read(t, "From: \xb3 <a@b>\r\n"+typed("text/plain; charset=iso-8859-2", "")); l.From.Name != "ł" {
		t.Errorf("a raw name in the charset of the body: %q", l.From.Name)
	}
}

// files returns the name and content of each attachment, as listed by Read and downloaded by Attachment.
func files(t testing.TB, message string) (out []string) {
	t.Helper()
	for _, f := range read(t, message).Files {
		r, name := Attachment(open(message), f.Part)
		if r == nil {
			t.Fatalf("%+v cannot be downloaded", f)
		}
		content, _ := io.ReadAll(r)
		if name != f.Name || int64(len(content)) != f.Size {
			t.Errorf("%+v is downloaded as %q with %d bytes", f, name, len(content))
		}
		out = append(out, fmt.Sprintf("%s=%.4s", name, content))
	}
	return out
}

func TestFileNames(t *testing.T) {
	for contentType, want := range map[string]string{
		`a/b; name*0*=koi8-r''%C4%C1; name*1=".pdf"`:         "да.pdf",
		`a/b; name*0="=?utf-8?q?caf=C3"; name*1="=A9.pdf?="`: "café.pdf",
		`a/b; name=my offer.pdf`:                             "my offer.pdf",
		`a/b; name="C:\Users\anna\offer.pdf"`:                "offer.pdf",
		"a/b; name=\"\xf1\xf7.pdf\"":                         "сч.pdf", // in the charset of the text
		"a/b; name=\"\x1b$B%F\x1b(B.pdf\"":                   "テ.pdf",
		"a/b; name=\"a.e\x1b$B\x1b(Bxe\"":                    "a.e$B(Bxe", // the filter has not seen "a.exe"
		`text/plain; name=a.pdf`:                             "a.pdf",
		`application/pdf`:                                    "part-3.pdf",
		`application/zip`:                                    "part-3.zip.bin", // the filter has not searched it for an archive
		`image/jpg`:                                          "part-3.jpg",
		`text/x-vcard`:                                       "part-3.vcf",
		`application/x-msdownload`:                           "part-3.bin",
		`message/rfc822`:                                     "part-3.eml",
		`message/rfc822; name=a.zip`:                         "a.zip.eml",
	} {
		message := multipart("mixed", typed("text/plain; charset=cp1251", "text"), typed(contentType, "%PDF-"))
		if got := files(t, message); len(got) != 1 || got[0] != want+"=%PDF" {
			t.Errorf("%q: %q, want %q", contentType, got, want)
		}
	}
}

func TestFilesInContainers(t *testing.T) {
	pdf := typed("application/pdf; name=a.pdf", "%PDF")
	packed := typed("application/ms-tnef; name=winmail.dat", winmail("", "b.txt", "text", "Fwd", winmail("", "c.txt", "deep")))
	signed := typed("application/pkcs7-mime; name=smime.p7m", signedData(multipart("mixed", "\r\ntext", pdf)))
	attached := "Content-Type: message/rfc822\r\n\r\nSubject: =?utf-8?q?1/2_=E2=82=AC?=\r\n" + multipart("related", packed)
	for _, c := range []struct{ message, listed, forwarded string }{
		{multipart("mixed", attached, pdf), "1-2 €.eml winmail.dat b.txt c.txt a.pdf", "1-2 €.eml a.pdf"},
		{multipart("digest", "\r\nSubject: one\r\n"+pdf), "one.eml a.pdf", "one.eml"},
		{signed, "smime.p7m a.pdf", "a.pdf"},
		{typed("application/pkcs7-mime; name=a.pdf.p7m", signedData("%PDF")), "a.pdf.p7m", "a.pdf.p7m"},
		{typed("a/b; name=a.pdf", winmail("%PDF-", "a.exe", "MZ")), "a.pdf", "a.pdf"}, // the filter inspects this as a PDF file
		{"Content-Type: a/b; name=a.txt\r\nContent-Transfer-Encoding: x-uuencode\r\n\r\n\r\nbegin 644 a.txt\r\n#86)C\r\n`\r\nend\r\n", "a.txt", "a.txt"},
	} {
		var listed, forwarded []string
		for _, f := range files(t, c.message) {
			listed = append(listed, f[:strings.Index(f, "=")])
		}
		for f := range Attachments(open(c.message)) {
			forwarded = append(forwarded, f.Name)
		}
		if strings.Join(listed, " ") != c.listed || strings.Join(forwarded, " ") != c.forwarded {
			t.Errorf("%s: listed %q, forwarded %q", c.listed, listed, forwarded)
		}
	}
	if got := files(t, packed); !slices.Equal(got[1:], []string{"b.txt=text", "c.txt=deep"}) {
		t.Errorf("content: %q", got)
	}
	if got := files(t, strings.Repeat("Content-Type: message/rfc822\r\n\r\n", 100)); len(got) != maxContainerDepth+1 {
		t.Errorf("100 nested messages make %d files", len(got))
	}
	if s, e := read(t, signed), read(t, typed("application/pkcs7-mime; smime-type=enveloped-data", "\x30\x80")); !s.Signed || s.Encrypted || !e.Encrypted || e.Signed {
		t.Errorf("signed: %+v\nencrypted: %+v", s, e)
	}
}

// TestPartNumbersAreStable checks the numbers that released versions of the API give to the same files.
func TestPartNumbersAreStable(t *testing.T) {
	file := func(name string) string { return typed("application/pdf; name="+name, name) }
	attached := "Content-Type: message/rfc822\r\n\r\n" + multipart("related", "\r\ntext", typed("a/b; name=w", winmail("", "x", "x")), file("a"))
	message := multipart("mixed", "\r\ntext", attached, multipart("digest", "\r\nSubject: s\r\n"+file("y")), file("b"))
	var got []string
	for _, f := range read(t, message).Files {
		got = append(got, fmt.Sprint(f.Name, "=", f.Part))
	}
	if want := "part-3.eml=3 w=6 x=600002 a=7 s.eml=9 y=900001 b=10"; strings.Join(got, " ") != want {
		t.Errorf("%q, want %s", got, want)
	}
	files(t, message)
}

func TestBodyIsDownloadedAsText(t *testing.T) {
	if _, name := Attachment(open(htmlHeader+"<script>"), 1); name != "part-1.txt" {
		t.Errorf("an HTML body is downloaded as %q", name)
	}
}

func TestFooterHoldsNoFiles(t *testing.T) {
	if got := files(t, typed("text/plain", "text\n")+"\r\n-- \r\nbegin 644 a.exe\r\n#86)C\r\n`\r\nend\r\n"); len(got) > 0 {
		t.Errorf("%q, which the filter has not seen", got)
	}
}

// TestDownloadNameWasFiltered checks that cleaning a name does not give it an extension that the filter has missed.
func TestDownloadNameWasFiltered(t *testing.T) {
	for _, name := range []string{"a.v\xffbs", "a.vbs\xff", "a.vbs\xa0", "a.v\x81bs", "a.v\x01bs", "a.v\x7fbs", "a.v\u0085bs", "a.v\u009fbs", "a.v\u200ebs", "a.v\u061cbs", "a.vbs\u00a0", "a.vbs\u3000.", "a.vbs\u2028", "a.v\x00bs"} {
		for _, message := range []string{
			typed(`a/b; name="`+name+`"`, "abc"),
			typed(`a/b; name*=utf-8''`+url.PathEscape(name), "abc"),
			"\r\nbegin 644 " + name + "\r\n#86)C\r\n`\r\nend\r\n",
			typed("application/ms-tnef", winmail("", name, "abc")),
		} {
			for p := range walk(open(message)) {
				filtered, _ := attachment.Classify(attachment.Attachment{Names: p.names}, []byte("abc"))
				offered, _ := attachment.Classify(attachment.Attachment{Names: []string{p.fileName()}}, []byte("abc"))
				if len(offered) > 0 && len(filtered) == 0 {
					t.Errorf("%q is offered as %q: %.30q", p.names, p.fileName(), message)
				}
			}
		}
	}
}

func TestTNEFBodiesShareALimit(t *testing.T) {
	inner := winmail(strings.Repeat("a", maxHTMLBytes))
	total := int64(0)
	for p := range walk(open("Content-Type: application/ms-tnef\r\n\r\n" + winmail("", slices.Repeat([]string{"", inner}, 9)...))) {
		if p.mime == nil {
			n, _ := io.Copy(io.Discard, p.content)
			total += n
		}
	}
	if total == 0 || total > maxTNEFBodyBytes {
		t.Errorf("%d bytes were decoded", total)
	}
}

const invitation = "BEGIN:VCALENDAR\r\nMETHOD:CANCEL\r\nBEGIN:VTIMEZONE\r\nDTSTART:16010101T030000\r\nEND:VTIMEZONE\r\nBEGIN:VEVENT\r\n" +
	"ORGANIZER;CN=\"Bakker: Anna\":mailto:anna@example.net\r\nSUMMARY;LANGUAGE=nl:Lunch\\, \r\n late\r\nDESCRIPTION:Bring\\ncake\r\n" +
	"DTSTART;TZID=W. Europe Standard Time:20260305T140000\r\nDTEND:20260305T140000Z\r\nLOCATION:Delft\r\n" +
	"BEGIN:VALARM\r\nDESCRIPTION:Reminder\r\nEND:VALARM\r\nEND:VEVENT\r\nEND:VCALENDAR\r\n"

func TestInvitation(t *testing.T) {
	l := read(t, multipart("alternative", "\r\ntext", typed("text/calendar", invitation)))
	want := wire.CalendarEvent{Summary: "Lunch, late", Start: "2026-03-05 14:00 W. Europe Standard Time", End: "2026-03-05 14:00 UTC", Location: "Delft",
		Organizer: wire.Correspondent{Name: "Bakker: Anna", Address: "anna@example.net"}, Canceled: true}
	if l.Event == nil || *l.Event != want || l.Text != "text" || len(l.Files) != 1 || l.Files[0].Name != "part-3.ics" {
		t.Errorf("%+v in %+v", l.Event, l)
	}
	if e, _ := parseEvent("BEGIN:VEVENT\nDTSTART;VALUE=DATE:20260305\nDTEND;VALUE=DATE:20260306\n"); *e != (wire.CalendarEvent{Start: "2026-03-05"}) {
		t.Errorf("a whole day: %+v", e)
	}
}

func TestLinksAreReadAsBrowsersDo(t *testing.T) {
	for href, want := range map[string]string{
		" HTTPS://x.example/a\n/b c ":       "https://x.example/a/b%20c",
		"https://x.example/50%off#%":        "https://x.example/50%off#%",
		`https:\\x.example\@y.example?a\b`:  `https://x.example/@y.example?a\b`,
		"http:%78.example":                  "http://x.example",
		"//x.example":                       "https://x.example",
		"../50%?a":                          "https://base.example/50%25?a",
		"mailto:a@x.example?subject=5% off": "mailto:a@x.example?subject=5%%20off",
		"java\nscript:x()":                  "",
		"https://x.example%2Fy":             "",
	} {
		page := renderPage(t, htmlHeader+`<a href="`+href+`">a</a><base href="https://base.example/dir/">`, false)
		if want == "" && page != "<a>a</a>" || want != "" && !strings.HasPrefix(page, `<a href="`+want+`" `) {
			t.Errorf("%q: %s", href, page)
		}
	}
	if message := htmlHeader + `<base href="http://x.example"><img src=a>`; !read(t, message).Pictures || renderPage(t, message, false) != "<img>" ||
		renderPage(t, message, true) != `<img src="https://x.example/a">` {
		t.Error("a relative image is not treated as remote")
	}
}

var pageCases = [][2]string{
	{htmlHeader + `<body bgcolor=003366 text=white style="margin:0">a`, `<main style="background-color:#003366;color:white">a`},
	{htmlHeader + `<p style="background:url(data:a;red) #036;color:#fff">a`, `<p style="background-color:#036;color:#fff">a`},
	{htmlHeader + `<p style="background-image:linear-gradient(to right,rgba(0,0,0,0),rgb(0,0,9));color:#fff">a`, `<p style="background-color:rgb(0,0,9);color:#fff">a`},
	{htmlHeader + `<style>p{background:url(a)}</style><p style="color:white">a</p>b`,
		`<p style="color:white"><span style="color:#17232a;background-color:#fff">a</span></p>b`},
	{htmlHeader + `<table><td bgcolor=black>a<td>b`, `<table><td bgcolor="black"><span style="color:#fff;background-color:black">a</span><td>b`},
	{htmlHeader + `<base href="https://x.example"><a href=" #Top">a</a><a name=Top></a><p id=b class=c>`, `<a href="#Top">a</a><a name="Top"></a><p id="b">`},
	{multipart("mixed", htmlHeader+`<style>p{color:red}</style></main></mail-part><p>a`, htmlHeader+"<p>b"),
		`<style>mail-part.n1 p{color:red}</style><mail-part class="n1"><main></div><p>a</p></main></mail-part><p>b`},
	{htmlHeader + `<p style="background:#000"><img alt=a style="width:1px">`, `<p style="background:#000"><img style="color:#fff;width:1px" alt="a">`},
	{htmlHeader + `<title/><script/><noscript><b>a</b></noscript><title>b`, `<b>a</b>b`},
	{multipart("mixed", htmlHeader+`<div style="display:none">`, "\r\nfooter"), `<div style="display:none"></div><pre>footer</pre>`},
	{multipart("mixed", "\r\na", typed("image/gif", "GIF89a"), "\r\nb"), `<pre>a</pre><p><img alt="" src="data:image/gif;base64,R0lGODlh"></p><pre>b</pre>`},
	{multipart("related", htmlHeader+`<img src="http://x.example/a">`, "Content-Location: http://x.example/a\r\n"+typed("image/gif", "GIF89a")),
		`<img src="data:image/gif;base64,R0lGODlh">`},
	{multipart("alternative", "\r\nplain", htmlHeader+"old", multipart("mixed", htmlHeader+"rich", "\r\nfooter")), `rich<pre>footer</pre>`},
}

func TestPageShowsTheWholeMessage(t *testing.T) {
	for _, c := range pageCases {
		if got := renderPage(t, c[0], false); got != c[1] || !read(t, c[0]).HTML {
			t.Errorf("%s\n got %s\nwant %s", c[0], got, c[1])
		}
	}
}

// FuzzDisplay checks that every message gives a safe page, and that each listed file can be downloaded.
func FuzzDisplay(f *testing.F) {
	for _, c := range sheetCases {
		f.Add(htmlHeader + "<style>" + c[0] + "</style>")
	}
	for _, c := range textCases {
		f.Add(c.message)
	}
	for _, c := range pageCases {
		f.Add(c[0])
	}
	f.Add("Content-Type: text/calendar\r\n\r\n" + invitation)
	f.Add("Content-Type: a/b\r\n\r\n" + signedData("Content-Type: a/b\r\n\r\n"+winmail("text", "a", "b")))
	f.Fuzz(func(t *testing.T, message string) {
		assertSafeHTML(t, renderPage(t, message, false))
		files(t, message)
	})
}

func TestRepliesAndForwardsUseTheDisplayedVersion(t *testing.T) {
	for want, message := range map[string]string{
		"twelve boxes": multipart("alternative", "\r\nThis message needs HTML.", htmlHeader+"<p>twelve boxes"),
		"ten boxes":    multipart("alternative", "\r\nten boxes", htmlHeader+"<p>"),
	} {
		var msg wire.MailMessage
		m := open("From: Bakker, Piet <piet@shop.example>\r\n" + message)
		if err := ReadAsDisplayed(m, &msg); err != nil {
			t.Fatal(err)
		}
		reply := Reply(&msg, m.Header, false, func(mail.Address) bool { return false })
		if reply.Text != "> "+want+"\n" || reply.To != `"Bakker, Piet" <piet@shop.example>` {
			t.Errorf("the reply to %s is %q", reply.To, reply.Text)
		}
		if got := Forward(&msg, m.Header).Text; !strings.HasSuffix(got, "\n\n"+want+"\n") {
			t.Errorf("the forward is %q", got)
		}
	}
}

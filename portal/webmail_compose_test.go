package portal_test

import (
	"bytes"
	"html"
	"io"
	"mime/multipart"
	"net/http"
	"net/smtp"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
	"bsmtpd/test/tier"
)

var inputPattern = regexp.MustCompile(`<input [^>]*?name="(\w+)" value="([^"]*)"`)

// composeRequest returns a function that posts the compose form on the current page, as a browser does. changes
// overrides its fields, and files alternates between the names and contents of new attachments.
func (b *browser) composeRequest(changes map[string]string, files ...string) func() *browser {
	var body bytes.Buffer
	form := multipart.NewWriter(&body)
	_, text, _ := strings.Cut(b.extract(`<textarea`, "</textarea>"), ">\n")
	for _, m := range append(inputPattern.FindAllStringSubmatch(b.body, -1), []string{"", "text", text}) {
		if _, changed := changes[m[1]]; !changed {
			form.WriteField(m[1], html.UnescapeString(m[2]))
		}
	}
	for name, value := range changes {
		form.WriteField(name, value)
	}
	for i := 0; i < len(files); i += 2 {
		w, _ := form.CreateFormFile("files", files[i]) // writes to a bytes.Buffer cannot fail
		io.WriteString(w, files[i+1])
	}
	form.Close()
	return func() *browser {
		b.t.Helper()
		r, _ := http.NewRequestWithContext(b.t.Context(), http.MethodPost, portalURL+"/my/mail/write", bytes.NewReader(body.Bytes()))
		r.Header.Set("Content-Type", form.FormDataContentType())
		return b.send(r)
	}
}

func TestAForwardKeepsItsFilesThroughErrorsAndDoubleClicks(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	const write = "/my/mail/write"
	b.get("/my/mail/1/1").wantPage("/my/mail/1/1", "Forward")
	b.get(write+"?folder=1&uid=1&mode=forward").wantPage(write, "Forwarded message", "Dear Kees", "café.html", "Up to 654 KiB in total")

	b.composeRequest(map[string]string{"to": "anna@else.example piet", "bcc": "boss@else.example"}, `prijs "€".txt`, "ten euros")().
		wantPage(write, "“piet” is not understood", "saved in Drafts", "café.html", "prijs &#34;€&#34;.txt")
	b.composeRequest(map[string]string{"to": "anna@else.example"}, "film.mp4", strings.Repeat("x", 1<<20), "after.txt", "small")().
		wantPage(write, "Not sent", "“film.mp4” is too large", "after.txt", "Dear Kees")
	save := b.composeRequest(map[string]string{"do": "save"})
	save()
	save().wantPage(write, "Draft saved", "café.html", "after.txt")
	b.get("/my/mail/3").wantPage("/my/mail/3", "1 message.", "Fwd: The offer")
	b.get(write + "?" + html.UnescapeString(b.extract(`href="`+write+`?`, `"`)))

	send := b.composeRequest(map[string]string{"do": "send"}, "last.txt", "one more")
	send().wantPage("/my/mail/1", "Message sent.")
	send().wantPage(write, "already sent", "Dear Kees")
	b.get("/my/mail/3").wantPage("/my/mail/3", "This folder is empty")
	b.get("/my/mail/4/1").wantPage("/my/mail/4/1", "boss@else.example", "café.html", "prijs", "after.txt", "last.txt")

	sent := 0
	for row, err := range fx.admin.Messages(t.Context(), wire.Filter{Queue: "out/else.example"}, client.Page{}) {
		fx.must(nil, err)
		var text strings.Builder
		fx.must(nil, fx.admin.Body(t.Context(), &text, row.QueueID, false))
		if sent++; len(row.Recipients) != 2 || strings.Contains(text.String(), "boss") || !strings.Contains(text.String(), "dGVuIGV1cm9z") {
			t.Errorf("to %v: %s", row.Recipients, &text)
		}
	}
	if sent != 1 {
		t.Errorf("%d messages were sent", sent)
	}
}

func TestABookmarkedFormKeepsEveryDraft(t *testing.T) {
	tier.LongUnderRace(t)
	_, b := startNodeWithMail(t)
	bookmark := b.get("/my/mail/write").url.RequestURI()
	for _, do := range []string{"save", "save", "send"} {
		b.get(bookmark).composeRequest(map[string]string{"do": do, "to": "anna@else.example"})()
	}
	b.wantPage("/my/mail/1", "Message sent.").get("/my/mail/3").wantPage("/my/mail/3", "2 messages.")
	b.get(bookmark).composeRequest(map[string]string{"to": "bob@else.example"})().wantPage("/my/mail/write", "already sent")
	b.composeRequest(nil)().wantPage("/my/mail/1", "Message sent.")
}

func TestAForwardHasTheDisplayedVersion(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	const order = "From: shop@else.example\r\nContent-Type: multipart/alternative; boundary=b\r\n\r\n--b\r\n\r\nThis message needs HTML.\r\n" +
		"--b\r\nContent-Type: text/html\r\n\r\n<p>Ship twelve boxes\r\n--b--\r\n"
	fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "shop@else.example", []string{"jansen@provider.example"}, []byte(order)))
	b.get("/my/mail/write?folder=1&uid=2&mode=forward").wantPage("/my/mail/write", "Ship twelve boxes")
}

func TestAFullMailboxKeepsUploadsForSending(t *testing.T) {
	tier.LongUnderRace(t)
	fx := startNode(t, map[string]string{"relay.listen": "127.0.0.1:0", "quota.default": "64KiB"})
	b := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen")).get("/my/mail/write")
	form := map[string]string{"from": "kees@jansen.example", "to": "anna@else.example", "text": "My text", "do": "attach"}
	b.composeRequest(form, "scan.txt", strings.Repeat("x", 100<<10))().wantPage("/my/mail/write", "not enough free storage", "My text", "scan.txt")
	b.composeRequest(nil)().wantPage("/my/mail/1", "Message sent.", "no copy was saved")
	for row, err := range fx.admin.Messages(t.Context(), wire.Filter{Queue: "out/else.example"}, client.Page{}) {
		if err == nil && row.MessageSize > 100<<10 {
			return
		}
	}
	t.Error("no message with the attachment is queued")
}

func TestFieldNamesCountTowardTheFormLimit(t *testing.T) {
	tier.LongUnderRace(t)
	fx := startNode(t, nil)
	b := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen")).get("/my/mail/write")
	name := strings.Repeat("x", web.MaxFormBytes/2)
	b.composeRequest(map[string]string{"do": "save", name + "1": "", name + "2": ""})().wantPage("/my/mail/write", "did not arrive completely")
}

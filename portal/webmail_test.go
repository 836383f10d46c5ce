package portal_test

import (
	"html"
	"io"
	"net/http"
	"net/smtp"
	"net/url"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
	"bsmtpd/test/tier"
)

const offerMessage = "From: Anna <anna@else.example>\r\nTo: jansen@provider.example, piet@else.example\r\nSubject: The offer\r\nMessage-ID: <1@else.example>\r\n" +
	"Content-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\nContent-Type: text/html\r\n\r\n<p>Dear Kees<script>x()</script><img src='https://spy.example/'>\r\n" +
	"--b\r\nContent-Type: text/html\r\nContent-Disposition: attachment; filename*=utf-8''caf%C3%A9.html\r\nContent-Transfer-Encoding: base64\r\n\r\nPGI+eA==\r\n--b--\r\n"

// startNodeWithMail starts a node and logs in the customer jansen, who has one message in the inbox and one queued
// for their server.
func startNodeWithMail(t *testing.T) (*nodeFixture, *browser) {
	fx := startNode(t, map[string]string{"node.provider_domains": "provider.example", "relay.listen": "127.0.0.1:0", "relay.max_message": "1MiB", "smtpd.listen": "127.0.17.1:0", "smtpd.greet_wait": "0s"})
	b := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	for to, text := range map[string]string{"jansen@provider.example": offerMessage, "info@jansen.example": "From: anna@else.example\r\nSubject: For the server\r\n\r\nSee https://else.example/a.\r\n"} {
		fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "anna@else.example", []string{to}, []byte(text)))
	}
	return fx, b
}

// fetch gets a resource, such as a download, without changing the browser's current page.
func (b *browser) fetch(path string) (http.Header, string) {
	b.t.Helper()
	resp, err := b.client.Get(portalURL + path)
	if err != nil {
		b.t.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		b.t.Fatal(path, resp.Status, err)
	}
	return resp.Header, string(text)
}

func TestACustomerReadsAndOrganizesMail(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	b.get("/my/mail").wantPage("/my/mail", "1 message, 1 unread", "The offer", "Anna &lt;anna@else.example&gt; to jansen@provider.example", "queued for your server")
	b.get("/my/mail/1?q=dear").wantPage("/my/mail/1", "1 message found", "The offer")
	b.get("/my/mail/1/1").wantPage("/my/mail/1/1", "Remote images are blocked", "café.html")
	if got := b.extract("<iframe sandbox=\"", "\""); strings.Contains(got, "scripts") || strings.Contains(got, "origin") {
		t.Errorf("the iframe sandbox is too permissive: %s", got)
	}
	for path, remote := range map[string]bool{"/my/mail/1/1/html": false, "/my/mail/1/1/html?pictures=1": true} {
		header, text := b.fetch(path)
		if header.Get("Content-Security-Policy") != wire.MailContentSecurityPolicy(remote) || !strings.Contains(text, "Dear Kees") || strings.Contains(text, "x()") || strings.Contains(text, "spy") != remote {
			t.Errorf("%s: %v\n%s", path, header, text)
		}
	}
	for path, want := range map[string][2]string{"/my/mail/1/1/files/3": {"filename*=utf-8''caf%C3%A9.html", "<b>x"}, "/my/mail/1/1/source": {"filename=message-1.eml", offerMessage}} {
		header, text := b.fetch(path)
		if header.Get("Content-Disposition") != "attachment; "+want[0] || header.Get("Content-Type") != "application/octet-stream" || header.Get("X-Content-Type-Options") != "nosniff" || !strings.HasSuffix(text, want[1]) {
			t.Errorf("%s: %v\n%s", path, header, text)
		}
	}
	b.get("/my/mail").wantPage("/my/mail", "1 message.")
	b.post("/my/mail/1", "do", "unseen", "uid", "1").wantPage("/my/mail/1", "1 message, 1 unread")

	b.post("/my/mail/folders", "name", "a//b").wantPage("/my/mail/folders", "Invalid folder name")
	own := b.post("/my/mail/folders", "name", "Offers").url.Path
	b.post("/my/mail/1", "do", "move", "uid", "1", "to", strings.TrimPrefix(own, "/my/mail/")).wantPage("/my/mail/1", "Message moved", "This folder is empty")
	b.get("/my/mail/1/1").wantPage("/my/mail/1", "no longer in this folder")
	b.post(own, "do", "trash", "uid", "1").wantPage(own, "moved to Trash")

	b.get("/my/mail/2/1").wantPage("/my/mail/2/1", "Received for", "info@jansen.example Date").extract(`<a href="https://else.example/a" target="_blank" rel="noopener noreferrer">`, "</a>.")
	b.post("/my/mail/2", "do", "trash", "uid", "1").wantPage("/my/mail/2", "This message will not be delivered to your server")
	b.get("/my/mail/2").wantPage("/my/mail/2", "For the server")
	b.post("/my/mail/2", "do", "trash", "uid", "1", "sure", "1").wantPage("/my/mail/2", "It will not be delivered to your server")

	const trash = "/my/mail/7"
	both := url.Values{"do": {"trash"}, "uid": {"1", "2"}}
	b.do("POST", trash, both).wantPage(trash, "Permanently delete 2 messages?")
	both["do"], both["sure"] = []string{"delete"}, []string{"1"}
	b.do("POST", trash, both).wantPage(trash, "2 messages permanently deleted", "0 B of")

	// Staff who view the portal as the customer cannot open the customer's folders.
	staff := fx.newBrowser().logIn("marloes", fx.addUser("marloes", "operator")).post("/customers/jansen/visit").wantPage("/as/jansen/")
	if strings.Contains(staff.body, "/as/jansen/mail") || staff.get("/as/jansen/mail").code != http.StatusForbidden {
		t.Errorf("an operator gets %d", staff.code)
	}
}

// An import gives the UIDs on a page that is already open to other messages.
func TestPageFromBeforeAnImportDeletesNothing(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	shownValidity := func() string { return b.get("/my/mail/1").extract(`name="uid_validity" value="`, `"`) }
	before := shownValidity()
	fx.must(fx.admin.ImportFolder(t.Context(), "jansen", wire.ImportFolder{Source: 1, Name: "INBOX", UIDValidity: 77, UIDNext: 2, Complete: true}))
	const newUID = "100002"
	b.post("/my/mail/1", "do", "trash", "uid", newUID, "uid_validity", before).wantPage("/my/mail/1", "Nothing was changed", "The offer")
	b.post("/my/mail/1", "do", "trash", "uid", newUID, "uid_validity", shownValidity()).wantPage("/my/mail/1", "moved to Trash")
}

func TestWebmailReplyIsSentThroughTheRelay(t *testing.T) {
	fx, b := startNodeWithMail(t)
	b.get("/my/mail/write?folder=1&uid=1&all=1").wantPage("/my/mail/write", ", Anna &lt;anna@else.example&gt; wrote: &gt; Dear Kees")
	form := url.Values{"text": {"\r\nAgreed & signed."}}
	for _, name := range []string{"key", "references", "folder", "uid", "from", "to", "cc", "subject"} {
		form.Set(name, html.UnescapeString(b.extract(`name="`+name+`" value="`, `"`)))
	}
	for _, c := range [][3]string{{"from", "boss@else.example", "must be one of your addresses"}, {"cc", "nobody@provider.example", "The message was rejected"}} {
		right := form.Get(c[0])
		form.Set(c[0], c[1])
		b.do("POST", "/my/mail/write", form).wantPage("/my/mail/write", c[2]).extract("\n\r\nAgreed &amp; signed.", "</textarea>")
		form.Set(c[0], right)
	}
	b.do("POST", "/my/mail/write", form).wantPage("/my/mail/1", "Message sent.")
	otherBrowser := fx.newBrowser() // as if the response had been lost
	otherBrowser.jar.SetCookies(b.url, []*http.Cookie{{Name: web.SessionCookie, Value: b.cookieSecrets()[0], Path: "/"}})
	otherBrowser.do("POST", "/my/mail/write", form).wantPage("/my/mail/write", "already sent", "Agreed &amp; signed.")
	form.Set("subject", "")
	b.do("POST", "/my/mail/write", form).wantPage("/my/mail/write", "already sent", "Agreed &amp; signed.")
	b.get("/my/mail/1/1").wantPage("/my/mail/1/1", "replied")
	b.get("/my/mail/4").wantPage("/my/mail/4", "1 message.", "Re: The offer", "To: Anna")

	limits, err := fx.admin.RelayLimits(t.Context(), "jansen")
	if !slices.ContainsFunc(limits.Limits, func(l wire.RelayLimit) bool { return l.Limit == "volume" && l.Used > 0 }) {
		t.Errorf("the message does not count toward the volume limit: %+v, %v", limits, err)
	}
	var out []wire.QueueRow
	for row, err := range fx.admin.Messages(t.Context(), wire.Filter{Queue: "out/else.example"}, client.Page{}) {
		fx.must(nil, err)
		out = append(out, row)
	}
	if len(out) != 1 || len(out[0].Recipients) != 2 || out[0].Sender != "jansen@provider.example" {
		t.Fatalf("outbound: %+v", out)
	}
	var text strings.Builder
	fx.must(nil, fx.admin.Body(t.Context(), &text, out[0].QueueID, false))
	for _, want := range []string{"Received: from webmail ([127.0.0.1])", "In-Reply-To: <1@else.example>\r\n", "Cc: piet@else.example\r\n", "Agreed & signed."} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("no %q in %s", want, &text)
		}
	}
}

func TestHistoryDoesNotShowMailboxMailAsQueued(t *testing.T) {
	fx, b := startNodeWithMail(t)
	b.get("/my/history").wantPage("/my/history", "In your mailbox")
	for row, err := range fx.admin.History(t.Context(), wire.HistoryFilter{}, client.Page{}) {
		fx.must(nil, err)
		page := b.get("/my/history/" + row.ID).body
		want := row.Recipients[0] == "jansen@provider.example"
		if row.State != "waiting" || row.InMailbox != want || strings.Contains(page, "is in your mailbox") != want || want && strings.Contains(strings.ToLower(page), "next delivery attempt") {
			t.Errorf("%+v\n%s", row, page)
		}
	}
}

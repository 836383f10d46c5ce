package portal_test

import (
	"encoding/base64"
	"html"
	"net/http"
	"net/smtp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

const (
	linksPath   = "/my/inbox-links"
	waitingPath = "/my/mail/2"
	composePath = "/my/mail/write"
)

// createLink creates an inbox link on the page at path, and returns the link's own path.
func (b *browser) createLink(path, address string) string {
	b.t.Helper()
	b.get(path).post(path, "address", address, "days", "3").wantPage(path, "Link created", "will not be shown again")
	return b.extract(`<code class="copy">`+portalURL, "<")
}

// openInbox visits an inbox link and presses its button.
func (b *browser) openInbox(link string) *browser {
	b.t.Helper()
	return b.get(link).post("/inbox", "code", b.extract(`name="code" value="`, `"`))
}

// wantNoSource fails the test if the source of the page contains one of texts.
func (b *browser) wantNoSource(texts ...string) *browser {
	b.t.Helper()
	for _, text := range texts {
		if strings.Contains(b.body, text) {
			b.t.Fatalf("%s contains %q: %s", b.url, text, b.body)
		}
	}
	return b
}

func TestEmergencyInbox(t *testing.T) {
	tier.LongUnderRace(t)
	fx, owner := startNodeWithMail(t)
	to := []string{"=kees@jansen.example"}
	fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "anna@else.example", to, []byte(offerMessage)))
	for _, step := range []struct {
		name string
		run  func(*testing.T, *nodeFixture, *browser)
	}{
		{"opening a link", checkOpeningALink},
		{"reading", checkReadingInAnInbox},
		{"writing", checkWritingInAnInbox},
		{"managing links", checkManagingLinks},
		{"roles", checkWhoManagesLinks},
	} {
		t.Run(step.name, func(t *testing.T) {
			fx.t, owner.t = t, t
			step.run(t, fx, owner)
		})
	}
}

func checkOpeningALink(t *testing.T, fx *nodeFixture, owner *browser) {
	link := owner.createLink(linksPath, " Info@Jansen.example ")
	code := strings.TrimPrefix(link, "/inbox/")
	holder := fx.newBrowser()
	header, _ := holder.fetch(link)
	if header.Get("Referrer-Policy") != "strict-origin" || header.Get("Cache-Control") != "no-store" {
		t.Errorf("the link's page has the headers %v", header)
	}
	owner.get(link).wantPage(link, "You are logged in as jansen", "logs you out")
	owner.get(linksPath).wantPage(linksPath, "info@jansen.example", "Not opened yet", "no login links").wantNoSource(code)

	holder.get("/login").wantPage("/login", "Open your emergency inbox")
	holder.post("/inbox", "code", " ").wantPage("/inbox", "Enter the code.")
	holder.post("/inbox", "code", `"><b>x`).wantPage("/inbox", "incorrect, has expired or was revoked").wantNoSource("<b>x")
	for _, typed := range []string{strings.ToUpper(strings.ReplaceAll(code, "-", " ")), portalURL + link + "/?from=chat"} {
		holder.post("/inbox", "code", typed).wantPage("/my/mail", "Emergency inbox", "info@jansen.example")
	}
	holder.get(link+"/").wantPage(link+"/", "The emergency inbox of info@jansen.example is open")

	owner.get(linksPath).wantPage(linksPath, "Opened 2 times")
	id := owner.extract(`name="id" value="`, `"`)
	owner.post(linksPath+"/revoke", "id", id).wantPage(linksPath, "Link revoked.", "There are no valid links")
	owner.post(linksPath+"/revoke", "id", id).wantPage(linksPath, "already expired or been revoked")
	for range 2 { // with and without a session cookie
		holder.get(waitingPath).wantPage("/inbox", "Your emergency inbox was closed")
	}
	holder.openInbox(link).wantPage("/inbox", "incorrect, has expired or was revoked")
	if strings.Contains(fx.log.String(), code) {
		t.Error("the code is in the log")
	}

	owner.get("/my/trail").wantPage("/my/trail", "Emergency inbox link createdinfo@jansen.exampleValid until",
		"Emergency inbox link revokedinfo@jansen.example", "Emergency inbox openedinfo@jansen.exampleFrom IP address 127.0.0.1")
	owner.get("/language?to=nl&back=/my/trail").wantPage("/my/trail", "Link naar noodinbox gemaakt", "Geldig tot", "Noodinbox geopend", "ingetrokken")
	owner.get("/language?to=en")

	holder.logIn("devries", fx.addCustomer("devries")).post("/logout").wantPage("/login")
}

func checkReadingInAnInbox(t *testing.T, fx *nodeFixture, owner *browser) {
	holder := fx.newBrowser().openInbox(owner.createLink(linksPath, "=kees@jansen.example"))
	controls := []string{`name="do"`, `type="checkbox"`, "<nav", `href="/me"`, "/mail/folders", "unread", "move or delete"}
	holder.wantPage("/my/mail", "The offer", "still delivered").wantNoSource(controls...).wantNoSource("For the server")
	message := waitingPath + "/" + holder.extract(`href="`+waitingPath+"/", `"`)
	holder.get(message).wantPage(message, "Back to Emergency inbox", "Reply", "Reply all", "Forward", "café.html").wantNoSource(controls...)
	for _, part := range []string{"/html", "/source", "/files/" + holder.extract(message+"/files/", `"`)} {
		holder.fetch(message + part)
	}
	owner.get(waitingPath).wantPage(waitingPath, "2 unread")

	holder.get(waitingPath+"/1").wantPage(waitingPath, "no longer waiting")
	for _, path := range []string{"/", "/my/", "/me", "/my/mail/1", "/my/mail/1/1", "/my/quarantine", linksPath, "/customers", "/as/jansen/mail", "/missing"} {
		holder.get(path).wantPage("/my/mail", "The offer")
	}
	holder.post(waitingPath, "do", "delete", "uid", "2", "sure", "1").wantPage("/my/mail", "Nothing was changed", "The offer")
	holder.get("/language?to=nl&back=/my/mail").wantPage("/my/mail", "Noodinbox", "alsnog afgeleverd")
	holder.post("/logout").wantPage("/inbox", "Noodinbox").wantNoSource("gesloten")
	holder.openInbox(owner.createLink(linksPath, "new@jansen.example")).wantPage("/my/mail", "Er wacht geen e-mail", "uw eigen mailserver").
		wantNoSource("alsnog afgeleverd")
}

func checkWritingInAnInbox(t *testing.T, fx *nodeFixture, owner *browser) {
	holder := fx.newBrowser().openInbox(owner.createLink(linksPath, "info@jansen.example"))
	holder.get(composePath).wantPage(composePath, "info@jansen.example", "must also fit in the storage").wantNoSource("Save draft", `id="from"`)
	holder.composeRequest(map[string]string{"do": "attach", "subject": "Prices", "text": "See the list."}, "list.txt", "ten euros")().
		wantPage(composePath, "list.txt", "See the list.").wantNoSource(`role="alert"`, "Draft saved")
	holder.composeRequest(map[string]string{"do": "send", "to": "piet"})().
		wantPage(composePath, "“piet” is not understood", "it is not saved", "list.txt", "See the list.")
	holder.composeRequest(map[string]string{"do": "send", "to": strings.Repeat("anna@else.example,", 101)})().
		wantPage(composePath, "Enter 1 to 100 addresses")
	holder.composeRequest(map[string]string{"do": "send", "to": "anna@else.example"})().
		wantPage(waitingPath, "Message sent. A copy", "Prices", "To: anna@else.example")

	account, err := fx.admin.Account(t.Context(), "jansen")
	fx.must(nil, err)
	fx.must(fx.admin.SetAccount(t.Context(), "jansen", wire.AccountPatch{Quota: new(account.UsedBytes + 20000)}))
	holder.get(composePath).composeRequest(map[string]string{"do": "send", "to": "anna@else.example"}, "photo.jpg", strings.Repeat("x", 30000))().
		wantPage(composePath, "Not sent. There is not enough storage for your copy", "photo.jpg")
}

func checkManagingLinks(t *testing.T, fx *nodeFixture, owner *browser) {
	for address, want := range map[string]string{
		"": "Enter one complete email address", `"><b>x`: "Enter one complete email address",
		"jansen@provider.example": "is not delivered to the mail server", "info@else.example": "is not delivered to the mail server",
	} {
		owner.post(linksPath, "address", address, "days", "7").wantPage(linksPath, want).wantNoSource("<b>x").extract(`value="7" selected`, ">")
	}
	owner.post(linksPath, "address", "info@jansen.example", "days", "15").wantPage(linksPath, "1 to 14 days")

	owner.post(linksPath, "waiting", "yes", "days", "1").wantPage(linksPath, "2 links created", "Download CSV file")
	file, err := base64.StdEncoding.DecodeString(html.UnescapeString(owner.extract("base64,", `"`)))
	fx.must(nil, err)
	lines := strings.Split(string(file), "\n")
	if lines[0] != "\ufeffaddress,link,expires,waiting_messages" || !strings.HasPrefix(lines[1], "'=kees@jansen.example,"+portalURL) {
		t.Fatalf("the file is %q", file)
	}
	link := strings.TrimPrefix(strings.Split(lines[2], ",")[1], portalURL)
	holder := fx.newBrowser().openInbox(link).wantPage("/my/mail", "For the server")
	owner.post(linksPath+"/revoke", "all", "yes").wantPage(linksPath, "links revoked.", "There are no valid links")
	holder.get("/my/mail").wantPage("/inbox")

	other := fx.newBrowser().logIn("bakker", fx.addCustomer("bakker")).wantNoSource(linksPath)
	other.post(linksPath, "waiting", "yes", "days", "3").wantPage(linksPath, "No address has waiting mail")
}

func checkWhoManagesLinks(t *testing.T, fx *nodeFixture, owner *browser) {
	const staffPath = "/customers/jansen/inbox-links"
	owner.get("/my/").wantPage("/my/", "Create or revoke links")
	owner.get("/my/settings").wantPage("/my/settings", "Create or revoke links")

	operator := fx.newBrowser().logIn("marloes", fx.addUser("marloes", "operator"))
	operator.get("/customers/jansen").extract(`href="`+staffPath, ">")
	operator.createLink(staffPath, "info@jansen.example")
	operator.get(staffPath).wantPage(staffPath, "Created by marloes")
	owner.get(linksPath).wantPage(linksPath, "Created by your provider").wantNoSource("marloes")

	helpDesk := fx.newBrowser().logIn("anna", fx.addUser("anna", "helpdesk"))
	helpDesk.get("/customers/jansen").wantPage("/customers/jansen", "Mailboxes").wantNoSource("inbox-links")
	if helpDesk.get(staffPath).code != http.StatusForbidden {
		t.Errorf("the help desk gets status %d", helpDesk.code)
	}
}

package portal_test

import (
	"html"
	"net/http"
	"net/smtp"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
)

var localLinkPattern = regexp.MustCompile(`href="(/m[^"#]*)"`)

func TestMailboxUserHasASmallPortal(t *testing.T) {
	fx, owner := startNodeWithMail(t)
	added, err := fx.admin.AddUserMailbox(t.Context(), "jansen", wire.AddUserMailbox{Address: "ursula@jansen.example", Password: &wire.SetPassword{}})
	fx.must(nil, err)
	fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "anna@else.example", []string{"ursula@jansen.example"}, []byte("From: anna@else.example\r\nSubject: For Ursula\r\n\r\nHi\r\n")))
	b := fx.newBrowser().logIn("Ursula@jansen.example", added.Secret).wantPage("/my/mail", "For Ursula", "ursula@jansen.example")

	seen := map[string]bool{"/my/": true, "/me/factor": true}
	for paths := []string{"/my/mail"}; len(paths) > 0; paths = paths[1:] {
		path, _, _ := strings.Cut(paths[0], "?")
		if b.get(paths[0]); b.code != http.StatusOK || b.url.Path != path {
			t.Errorf("the link %s leads to %s (%d)", paths[0], b.url, b.code)
		}
		text := tagPattern.ReplaceAllString(b.body, "")
		for _, word := range []string{string(added.Login), "Waiting", "The offer"} {
			if strings.Contains(text, word) {
				t.Errorf("%s shows %q", paths[0], word)
			}
		}
		for _, m := range localLinkPattern.FindAllStringSubmatch(b.body, -1) {
			if link := html.UnescapeString(m[1]); !seen[link] {
				seen[link], paths = true, append(paths, link)
			}
		}
	}
	for _, path := range []string{"/my/history", "/my/quarantine", "/my/forward", "/me"} {
		if !seen[path] {
			t.Errorf("no link leads to %s", path)
		}
	}
	b.get("/my/settings").wantPage("/my/mail")
	b.get("/my/mail/write").extract(`name="from" value="ursula@jansen.example`, `"`)

	b.post("/my/forward", "to", "nobody").wantPage("/my/forward", "complete email addresses")
	b.post("/my/forward", "to", "a@jansen.example; b@jansen.example", "keep", "1").wantPage("/my/forward", "now forwarded").extract(`value="a@jansen.example, b@jansen.example`, `"`)
	owner.get("/my/mailboxes/"+string(added.Login)).wantPage("/my/mailboxes/"+string(added.Login), "set by the user")
	owner.get("/my/trail").wantPage("/my/trail", "b@jansen.example"+"ursula@jansen.example") // the change and its author
	b.post("/my/forward", "to", "").wantPage("/my/forward", "own forward is removed")
	b.post("/me/password", "old", added.Secret, "new", "a new password", "again", "a new password").wantPage("/me", "Mailbox user")

	if owner.get("/my/mail"); strings.Contains(owner.body, "For Ursula") {
		t.Error("the owner's inbox has the user's mail")
	}
	owner.get("/my/history").wantPage("/my/history", "ursula@jansen.example")
}

package e2e

import (
	"fmt"
	"io"
	"net/smtp"
	"path"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const waitingFolder = 2

// startOutage returns a school with a portal, whose queue is held.
func startOutage(t *testing.T) *school {
	s := startSchool(t)
	s.Reload(harness.Settings{"portal.url": "https://portal.provider.example"})
	s.run("queue hold account/school")
	return s
}

// inboxUser is the holder of an emergency inbox link.
type inboxUser struct {
	*client.Client
	t    *testing.T
	link wire.NewInboxLink
}

func (s *school) createLink(t *testing.T, address string) wire.NewInboxLink {
	t.Helper()
	created, err := s.api.CreateInboxLinks(t.Context(), "school", wire.InboxLinkRequest{Address: address})
	if err != nil {
		t.Fatal(err)
	}
	return created.Links[0]
}

func (s *school) logInToInbox(t *testing.T, link wire.NewInboxLink) (*client.Client, error) {
	anonymous, err := client.URL(host.System().Net, "http://"+s.Addr("api.address"), "none")
	if err != nil {
		t.Fatal(err)
	}
	session, err := anonymous.LogIn(t.Context(), wire.LogIn{InboxCode: path.Base(link.URL)})
	return anonymous.WithToken(session.Token), err
}

func (s *school) openInbox(t *testing.T, address string) inboxUser {
	t.Helper()
	link := s.createLink(t, address)
	api, err := s.logInToInbox(t, link)
	if err != nil {
		t.Fatal(err)
	}
	return inboxUser{api, t, link}
}

func (s *school) sendSubject(t *testing.T, subject string, to ...string) {
	t.Helper()
	text := "From: eva@world.example\r\nSubject: " + subject + "\r\n\r\nHello.\r\n"
	if err := smtp.SendMail(s.SMTP(), nil, "eva@world.example", to, []byte(text)); err != nil {
		t.Fatal(err)
	}
}

// readAll returns the source of every message that the user can download, whether it is listed or not.
func (u inboxUser) readAll() (sources []string) {
	for folder := range int64(3) {
		for uid := range int64(12) {
			file, err := u.MailSource(u.t.Context(), client.MailRef{Login: "school", Folder: folder + 1, UID: uid + 1})
			if mail.KindOf(err) == mail.NotFound {
				continue
			}
			if err != nil {
				u.t.Fatal(err)
			}
			text, _ := io.ReadAll(file)
			file.Close()
			sources = append(sources, string(text))
		}
	}
	return sources
}

// wantSubjects checks the list of the inbox, oldest first, and that no other message can be opened.
func (u inboxUser) wantSubjects(want ...string) {
	u.t.Helper()
	list, err := u.ListMail(u.t.Context(), "school", waitingFolder, wire.MailQuery{})
	var got []string
	for _, m := range slices.Backward(list.Letters) {
		got = append(got, m.Subject)
	}
	if readable := len(u.readAll()); err != nil || !slices.Equal(got, want) || readable != len(want) {
		u.t.Fatalf("%s sees %q and can open %d messages, want %q: %v", u.link.Address, got, readable, want, err)
	}
}

func (u inboxUser) send(subject, to, text string) error {
	_, err := u.SendMail(u.t.Context(), "school", wire.Draft{From: string(u.link.Address), To: to, Subject: subject, Text: text, Key: fmt.Sprintf("%032x", subject)})
	return err
}

func wantCode(t *testing.T, what string, err error, code mail.Code) {
	t.Helper()
	if mail.CodeOf(err) != code {
		t.Errorf("%s: got %v, want the code %s", what, err, code)
	}
}

func TestAnEmergencyInboxShowsOnlyItsWaitingMail(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startOutage(t)
	ctx := t.Context()
	s.run("account set school --contact head@school.example")
	s.sendSubject(t, "Shared", "Head@school.example", "secret@school.example")
	s.sendSubject(t, "Private", "secret@school.example", "head+tag@school.example", "anna@school.example")
	s.sendSubject(t, "Held", "head@school.example")
	list := strings.Split(strings.TrimSpace(s.CLI("queue", "list", "--account", "school", "-o", "json")), "\n")
	_, newest, _ := strings.Cut(list[len(list)-1], `"queue_id":"`)
	s.run("queue hold " + newest[:strings.IndexByte(newest, '"')])
	for _, to := range []string{"school", "head@school.example"} { // a login link and a quarantine link
		if err := s.api.SendLink(ctx, wire.Link{To: to}); err != nil {
			t.Fatal(err)
		}
	}

	s.run("forward add shop@school.example --to typo@secret.example")
	s.mustSendFromOutside(t, "eva@world.example", "shop@school.example", 10)
	harness.Until(t, "the contact gets a report about the failed forward", func() bool { return len(s.storedIDs("school")) == 2 })

	head := s.openInbox(t, "Head <HEAD@school.example>")
	head.wantSubjects("Shared")
	s.sendSubject(t, "Your login link", "head@school.example")
	head.wantSubjects("Shared", "Your login link")
	if text := strings.Join(head.readAll(), ""); strings.Contains(text, "secret") {
		t.Errorf("another recipient is named: %s", text)
	}
	box, err := head.Mailbox(ctx, "school")
	if err != nil || len(box.Folders) != 1 || box.Folders[0].Messages+box.UsedBytes != 0 {
		t.Errorf("the mailbox is %+v: %v", box, err)
	}
	if _, err := head.ActOnMail(ctx, "school", waitingFolder, wire.MailAction{Action: "delete", UIDs: []int64{1}}); mail.KindOf(err) != mail.Denied {
		t.Errorf("deleting: %v", err)
	}
	if _, err := head.NewPasskey(ctx); mail.KindOf(err) != mail.Denied {
		t.Errorf("adding a passkey: %v", err)
	}

	for _, address := range []string{"anna@school.example", "school@provider.example", "eva@world.example"} {
		_, err := s.api.CreateInboxLinks(ctx, "school", wire.InboxLinkRequest{Address: address})
		wantCode(t, address, err, mail.CodeAddressNotPushed)
	}
	all, err := s.api.CreateInboxLinks(ctx, "school", wire.InboxLinkRequest{Waiting: true})
	if err != nil || len(all.Links) != 3 || all.Links[2].Address != "secret@school.example" || all.Links[2].Messages != 2 {
		t.Errorf("links for waiting mail: %+v, %v", all, err)
	}
	wantCounts(t, s.mailboxText("school"), map[string]int{"Subject: Emergency inbox links": 2, "secret@school.example": 1, "/inbox/": 0})
	wantCounts(t, s.CLI("audit", "list", "-o", "json"), map[string]int{"inbox link add": 2, "inbox link use": 1})

	// The inbox has hidden five notices. Only the held message stays in the queue.
	s.run("queue release account/school")
	s.await(t, "all mail is still delivered", map[string]int{
		"office:head@school.example": 6, "office:Head@school.example": 1, "office:head+tag@school.example": 1, "office:secret@school.example": 2,
	})
}

func TestAnEmergencyInboxWithholdsLoginLinks(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startOutage(t)
	s.run("account set school --contact Head@school.example")
	created, err := s.api.CreateInboxLinks(t.Context(), "school", wire.InboxLinkRequest{Address: "head@school.example"})
	if err != nil || !slices.Equal(created.Notified, []mail.Address{"school@provider.example"}) {
		t.Fatalf("the contact's copy waits in the queue, but these count as notified: %v, %v", created.Notified, err)
	}
	if err := s.api.SendLink(t.Context(), wire.Link{To: "school"}); err != nil {
		t.Fatal(err)
	}
	list, err := s.api.ListMail(t.Context(), "school", waitingFolder, wire.MailQuery{})
	if err != nil || list.Letters[0].Subject != "We cannot send a login link to this address" {
		t.Errorf("the queue has %+v: %v", list.Letters, err)
	}
}

func TestAnEmergencyInboxSendsWithACopyOrNotAtAll(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startOutage(t)
	s.run("forward add head@school.example --to head@home.example --keep")
	head := s.openInbox(t, "head@school.example")
	for _, m := range [][2]string{{"Out", "eva@world.example"}, {"Out", "eva@world.example"}, {"Inside", "other@school.example"}, {"Typo", "typo@world.example"}} {
		if err := head.send(m[0], m[1], "Hello."); err != nil {
			t.Fatal(err)
		}
	}
	delivered := map[string]int{"smarthost:eva@world.example": 1, "smarthost:head@home.example": 1}
	s.await(t, "the reply leaves once, and only the bounce is forwarded", delivered)
	head.wantSubjects("Out", "Inside", "Typo", "Your message could not be delivered")
	_, err := head.SendMail(t.Context(), "school", wire.Draft{From: "other@school.example", To: "eva@world.example"})
	if mail.KindOf(err) != mail.Invalid {
		t.Errorf("sending as a colleague: %v", err)
	}
	file, err := s.api.UploadFile(t.Context(), "school", "salaries.csv", "text/csv", strings.NewReader("secret"))
	if err != nil {
		t.Fatal(err)
	}
	withFile := wire.DraftMessage{From: "head@school.example", To: "eva@world.example", Attachments: []wire.DraftFile{file}}
	_, err = head.SendDraft(t.Context(), "school", withFile)
	wantCode(t, "attaching the owner's upload", err, mail.CodeAttachmentMissing)

	var colleagues []string
	for i := range 98 {
		colleagues = append(colleagues, fmt.Sprintf("user%d@school.example", i))
	}
	second := s.openInbox(t, "head@school.example")
	wantCode(t, "101 recipients, with a new link", second.send("All", strings.Join(colleagues, ","), "Hello."), mail.CodeInboxSendLimit)

	// The message fits the quota only without the headers that are added to it, so it fails while it is being stored.
	box, err := s.api.Mailbox(t.Context(), "school")
	if err != nil {
		t.Fatal(err)
	}
	s.run(fmt.Sprintf("account set school --quota %dB", box.UsedBytes+400))
	wantCode(t, "a full account", head.send("Full", "eva@world.example", "Hello."), mail.CodeInboxCopyOverQuota)
	s.run("account set school --quota 1MiB")
	if err := second.send("Most", strings.Join(colleagues[:97], ","), "Hello."); err != nil {
		t.Errorf("100 recipients: %v", err)
	}

	s.run("queue release account/school")
	delivered["office:head@school.example"] = 5
	delivered["office:other@school.example"] = 1
	for _, to := range colleagues[:97] {
		delivered["office:"+to] = 1
	}
	s.await(t, "the copies reach the customer's server", delivered)
}

func TestEmergencyInboxLinksEnd(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startOutage(t)
	s.run("domain add club.example --account school --subdomains")
	const address = "cas@youth.club.example"
	revoke := func() {
		if _, err := s.api.RevokeInboxLinks(t.Context(), "school", wire.InboxLinkSelection{Address: address}); err != nil {
			t.Fatal(err)
		}
	}
	commands := func(list ...string) func() { return func() { s.run(list...) } }
	for _, change := range []struct {
		name         string
		apply        func()
		endsAllLinks bool
	}{
		{"revoked", revoke, false},
		{"password set", commands("account password school --generate"), true},
		{"password removed", commands("account password school --remove"), true},
		{"disabled and enabled", commands("account set school --inactive unpaid", "account set school --active"), true},
		{"domain moved and back", commands("domain set club.example --account jansen", "domain set club.example --account school"), false},
	} {
		user, other := s.openInbox(t, address), s.openInbox(t, "head@school.example")
		change.apply()
		if _, err := user.Mailbox(t.Context(), "school"); mail.KindOf(err) != mail.Denied {
			t.Errorf("%s: the session gets %v", change.name, err)
		}
		_, err := s.logInToInbox(t, user.link)
		wantCode(t, change.name, err, mail.CodeLinkExpired)
		if _, err := other.Mailbox(t.Context(), "school"); (err != nil) != change.endsAllLinks {
			t.Errorf("%s: the session of another domain gets %v", change.name, err)
		}
	}

	user := s.openInbox(t, "new@school.example")
	s.run("mailbox add new@school.example --no-password")
	_, err := s.logInToInbox(t, user.link)
	wantCode(t, "the address has a user mailbox", err, mail.CodeLinkExpired)
}

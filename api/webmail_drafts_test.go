package api

import (
	"io"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/account/inbox"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// specialFolder returns jansen's folder with the given use.
func (fx *fixture) specialFolder(use string) wire.MailFolder {
	fx.t.Helper()
	box, err := fx.admin.Mailbox(fx.ctx(), "jansen")
	fx.must(nil, err)
	return box.Folders[slices.IndexFunc(box.Folders, func(f wire.MailFolder) bool { return f.Use == use })]
}

func (fx *fixture) uploadFile(login mail.Login, name, content string) wire.DraftFile {
	fx.t.Helper()
	file, err := fx.admin.UploadFile(fx.ctx(), login, name, "", strings.NewReader(content))
	fx.must(nil, err)
	return file
}

func TestADraftOutlivesItsUploadsAndIsDeletedWhenSent(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	b := fx.enableWebmail()
	fx.enqueueBody("mailbox/jansen", "Subject: Offer\r\nContent-Type: multipart/mixed; boundary=b\r\n\r\n--b\r\n\r\nHello\r\n"+
		"--b\r\nContent-Type: application/pdf; name=offer.pdf\r\n\r\noffer1\r\n--b\r\nContent-Type: application/pdf; name=secret.pdf\r\n\r\nsecret\r\n--b--\r\n")
	d, err := fx.admin.ForwardDraft(fx.ctx(), client.MailRef{Login: "jansen", Folder: 1, UID: 1})
	if err != nil || d.Subject != "Fwd: Offer" || len(d.Attachments) != 2 || !strings.HasSuffix(d.Text, "Subject: Offer\n\nHello\n") {
		t.Fatalf("%+v, %v", d, err)
	}
	d.From, d.To, d.Bcc = "kees@jansen.example", "anna@", "boss@else.example"
	d.Attachments[1] = fx.uploadFile("jansen", "notes.txt", "notes1")
	fx.must(fx.admin.SaveDraft(fx.ctx(), "jansen", d))

	// The original is gone, and another node gets the same request, as after a double click.
	fx.must(fx.admin.ActOnMail(fx.ctx(), "jansen", 1, wire.MailAction{Action: "trash", UIDs: []int64{1}}))
	fx.resetHandlers()
	saved, err := fx.admin.SaveDraft(fx.ctx(), "jansen", d)
	noError(t, err)
	got, err := fx.admin.OpenDraft(fx.ctx(), client.MailRef{Login: "jansen", Folder: saved.Folder, UID: saved.UID})
	if err != nil || got.Draft != d.Draft || !slices.Equal(got.Attachments, d.Attachments) || got.Replaces != saved.DraftRef {
		t.Fatalf("got %+v, %v\nwant %+v", got, err, d)
	}

	got.To, b.submitErr = "anna@else.example", mail.Fail(mail.Invalid, "554 5.7.1 refused")
	_, err = fx.admin.SendDraft(fx.ctx(), "jansen", got)
	wantKind(t, err, mail.Invalid, "554")
	if n := fx.specialFolder(wire.UseDrafts).Messages; n != 1 {
		t.Fatalf("%d drafts after two saves and a refusal", n)
	}
	b.submitErr = nil
	for _, again := range []bool{false, true} {
		fx.resetHandlers()
		if sent, err := fx.admin.SendDraft(fx.ctx(), "jansen", got); err != nil || sent.Again != again || len(b.sent) != 1 || fx.specialFolder(wire.UseDrafts).Messages != 0 {
			t.Fatal(sent, err, b.sent)
		}
	}
	for text, want := range map[string]bool{"b2ZmZXIx": true, "bm90ZXMx": true, "secret": false, "boss": false, "X-Webmail": false} {
		if strings.Contains(b.sent[0], text) != want {
			t.Errorf("%q present: want %v\n%s", text, want, b.sent[0])
		}
	}
	own, err := fx.admin.MailMessage(fx.ctx(), client.MailRef{Login: "jansen", Folder: fx.specialFolder(wire.UseSent).ID, UID: 1})
	if err != nil || len(own.Bcc) != 1 || len(own.Files) != 2 {
		t.Errorf("copy in Sent: %+v, %v", own, err)
	}
}

func TestAttachmentsAreLimitedAndPrivate(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("bakker")
	fx.server.deps.SubmitSize = func() int64 { return 64 << 10 }
	b := fx.enableWebmail()
	box, err := fx.admin.Mailbox(fx.ctx(), "jansen")
	noError(t, err)
	largest := strings.Repeat("x", int(box.MaxAttachmentBytes))
	for _, content := range []io.Reader{strings.NewReader(largest + "x"), io.MultiReader(strings.NewReader(largest + "x"))} { // with and without a length
		_, err = fx.admin.UploadFile(fx.ctx(), "jansen", "a", "", content)
		wantKind(t, err, mail.Invalid, "must not exceed 40KiB")
	}
	send := func(files ...wire.DraftFile) error {
		_, err := fx.admin.SendDraft(fx.ctx(), "jansen", wire.DraftMessage{From: "kees@jansen.example", To: "anna@else.example", Attachments: files})
		return err
	}
	large := fx.uploadFile("jansen", "large", largest)
	wantKind(t, send(large, fx.uploadFile("jansen", "small", "x")), mail.Invalid, "must not exceed 40KiB")
	wantKind(t, send(fx.uploadFile("bakker", "theirs", "y")), mail.Invalid, `"theirs" is no longer available`)

	fx.limits.Quota = 10 // sending needs no quota
	if err := send(large); err != nil || len(b.sent) != 1 || len(b.sent[0]) > 64<<10 {
		t.Fatal(err, len(b.sent))
	}
}

func TestOnlyDraftsAreReplaced(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enableWebmail()
	fx.enqueueBody("mailbox/jansen", "To: anna@else.example\r\n\r\nFrom another client\r\n")
	_, err := fx.admin.OpenDraft(fx.ctx(), client.MailRef{Login: "jansen", Folder: 1, UID: 1})
	wantKind(t, err, mail.Invalid, "Drafts folder")

	drafts := fx.specialFolder(wire.UseDrafts).ID
	fx.must(fx.admin.ActOnMail(fx.ctx(), "jansen", 1, wire.MailAction{Action: "move", UIDs: []int64{1}, To: drafts}))
	d, err := fx.admin.OpenDraft(fx.ctx(), client.MailRef{Login: "jansen", Folder: drafts, UID: 1})
	noError(t, err)
	renumbered := d
	renumbered.Replaces.UIDValidity++
	for i, d := range []wire.DraftMessage{renumbered, d} {
		fx.must(fx.admin.SaveDraft(fx.ctx(), "jansen", d))
		if n := fx.specialFolder(wire.UseDrafts).Messages; n != int64(2-i) {
			t.Errorf("save %d left %d drafts", i, n)
		}
	}
}

func TestADraftWithOtherContentMovesToTrash(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enableWebmail()
	fx.enqueueBody("mailbox/jansen", "Reply-To: sales@jansen.example\r\nContent-Type: text/html\r\n\r\n<img src=\"data:image/png;base64,AAAA\">\r\n")
	drafts := fx.specialFolder(wire.UseDrafts).ID
	fx.must(fx.admin.ActOnMail(fx.ctx(), "jansen", 1, wire.MailAction{Action: "move", UIDs: []int64{1}, To: drafts}))
	d, err := fx.admin.OpenDraft(fx.ctx(), client.MailRef{Login: "jansen", Folder: drafts, UID: 1})
	if err != nil || !d.OtherClient {
		t.Fatal(d, err)
	}
	save := func(step, text string, replaces wire.DraftRef, wantTrash int64) wire.DraftRef {
		t.Helper()
		d.Text, d.Replaces = text, replaces
		saved, err := fx.admin.SaveDraft(fx.ctx(), "jansen", d)
		noError(t, err)
		if n, trash := fx.specialFolder(wire.UseDrafts).Messages, fx.specialFolder(wire.UseTrash).Messages; n != 1 || trash != wantTrash {
			t.Errorf("%s: %d drafts, and %d in Trash; want 1 and %d", step, n, trash, wantTrash)
		}
		return saved.DraftRef
	}
	first := save("another client's draft", "one", d.Replaces, 1)
	save("an edit", "two", first, 1)
	save("a double click", "two", first, 1)
	save("an outdated window", "three", first, 2)
}

func TestConcurrentMessagesWithAttachmentsAreLimited(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enableWebmail()
	d := wire.DraftMessage{From: "kees@jansen.example", To: "anna@else.example"}
	// Each send starts the next one before it ends.
	depth := 0
	fx.server.deps.Submit = func(mail.Login, netip.Addr, mail.Address, []mail.Address, io.Reader, int64, *inbox.Submission) (mail.ID, error) {
		if depth++; depth == 10 {
			return 0, mail.Fail(mail.Invalid, "no limit")
		}
		next := d
		next.Subject = strconv.Itoa(depth)
		_, err := fx.admin.SendDraft(fx.ctx(), "jansen", next)
		return 0, err
	}
	fx.resetHandlers()
	d.Attachments = []wire.DraftFile{fx.uploadFile("jansen", "a", "x")}
	_, err := fx.admin.SendDraft(fx.ctx(), "jansen", d)
	wantKind(t, err, mail.Limit, "too many concurrent")
	fx.must(fx.admin.SaveDraft(fx.ctx(), "jansen", d))
}

package api

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/api/client"
	"bsmtpd/api/webmail"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// fakeWebmailBackend implements the folder commands and submission for webmail. It does not support leases.
type fakeWebmailBackend struct {
	mailbox.Store
	fx *fixture

	mu        sync.Mutex // guards the fields below
	sent      []string
	submitErr error
}

func (b *fakeWebmailBackend) CommonProtocol() (int, error) { return b.fx.CommonProtocol() }

// enableWebmail adds webmail to the fixture. Mail queued after an account's first webmail request is not added to
// its folders.
func (fx *fixture) enableWebmail() *fakeWebmailBackend {
	b := &fakeWebmailBackend{fx: fx}
	fx.server.deps.Submit = b.submit
	fx.server.deps.Mailbox = mailbox.New(mailbox.Config{MaxMessage: 1 << 20}, mailbox.Deps{Host: fx.server.deps.Host, TempDir: fx.t.TempDir(), Store: b, Spool: fx.Spool(), Folders: folders.Reader{R: fx.store},
		Directory: fx.Directory(), Quota: fx.Quota(), Limits: func() directory.Limits { return fx.limits }, Metrics: metric.New()})
	fx.resetHandlers()
	return b
}

func (b *fakeWebmailBackend) submit(_ mail.Login, _ netip.Addr, _ mail.Address, _ []mail.Address, data io.Reader, _ int64, _ *inbox.Submission) (mail.ID, error) {
	text, err := io.ReadAll(data)
	if err != nil {
		return 0, err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.submitErr == nil {
		b.sent = append(b.sent, string(text))
	}
	return mail.NewID(7, 0), b.submitErr
}

func applyWithResult[T any](fx *fixture, f func(*spool.Txn) (T, error)) (out T, err error) {
	err = fx.apply(func(txn *spool.Txn) (err error) { out, err = f(txn); return err })
	return out, err
}

func (b *fakeWebmailBackend) IndexFolders(_ context.Context, c folders.Index) (bool, error) {
	a, err := b.fx.Directory().Account(c.Login)
	if err != nil {
		return false, err
	}
	return applyWithResult(b.fx, func(txn *spool.Txn) (bool, error) { return c.Apply(txn, a.Created) })
}

// ProposeCommand implements command.Proposer.
func (b *fakeWebmailBackend) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case folders.Manage:
		return nil, b.ManageFolders(ctx, cmd)
	case folders.StoreFlags:
		return nil, b.FlagMail(ctx, cmd)
	case folders.Transfer:
		return b.TransferMail(ctx, cmd)
	}
	return b.Store.ProposeCommand(ctx, req)
}

func (b *fakeWebmailBackend) ManageFolders(_ context.Context, c folders.Manage) error {
	return b.fx.apply(c.Apply)
}
func (b *fakeWebmailBackend) FlagMail(_ context.Context, c folders.StoreFlags) error {
	return b.fx.apply(c.Apply)
}

func (b *fakeWebmailBackend) DeleteMail(_ context.Context, c folders.Delete) (folders.EditResult, error) {
	return applyWithResult(b.fx, c.Apply)
}

func (b *fakeWebmailBackend) TransferMail(_ context.Context, c folders.Transfer) (folders.EditResult, error) {
	return applyWithResult(b.fx, c.Apply)
}

func (b *fakeWebmailBackend) AppendMail(_ context.Context, c folders.Append, body io.Reader) (folders.UID, error) {
	text, err := io.ReadAll(body)
	uid, aerr := applyWithResult(b.fx, func(txn *spool.Txn) (folders.UID, error) { return c.Apply(txn, text) })
	return uid, cmp.Or(err, aerr)
}

func TestAFolderIsListedAndSearchedInPages(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.enableWebmail()
	for i := 1; i <= 7; i++ {
		fx.enqueueMessage("mailbox/jansen", "anna@else.example", fmt.Sprintf("desk%d@jansen.example", i%2), fmt.Sprintf("Subject: =?iso-8859-1?q?Caf=E9?= %d\r\n\r\nrest%d\r\n", i, i%3))
	}
	for _, c := range []struct{ words, in, want string }{
		{"", "", "7 6 5 4 3 2 1"}, {"CAFÉ rest0", "", "6 3"}, {"rest0", "subject", ""}, {"rest1", "text", "7 4 1"},
		{"desk0", "to", "6 4 2"}, {"anna", "from", "7 6 5 4 3 2 1"}, {"anna", "to", ""},
	} {
		var found []string
		for q := (wire.MailQuery{Limit: 2, Words: c.words, In: c.in}); ; {
			got, err := fx.admin.ListMail(fx.ctx(), "jansen", 1, q)
			noError(t, err)
			for _, l := range got.Letters {
				found = append(found, strings.TrimPrefix(l.Subject, "Café "))
			}
			if q.Before = got.Next; got.Next == 0 {
				break
			}
		}
		if got := strings.Join(found, " "); got != c.want {
			t.Errorf("%q in %q: %q, not %q", c.words, c.in, got, c.want)
		}
	}
}

func TestWebmailReadSlotsAreSharedFairly(t *testing.T) {
	fx := newFixture(t)
	fx.enableWebmail()
	for _, login := range []string{"jansen", "bakker"} {
		fx.addAccount(login)
		fx.enqueueBody("mailbox/"+login, "Subject: x\r\n\r\nx\r\n")
	}
	for range 2 * webmail.MaxReadersPerAccount { // each request releases its read slot
		page, err := fx.admin.MailHTML(fx.ctx(), client.MailRef{Login: "jansen", Folder: 1, UID: 1}, false)
		noError(t, err)
		fx.must(io.ReadAll(page))
		page.Close()
	}
	for range webmail.MaxReadersPerAccount {
		fx.must(fx.server.resources.webmail.State.AcquireReadSlot("jansen"))
	}
	_, err := fx.admin.MailMessage(fx.ctx(), client.MailRef{Login: "jansen", Folder: 1, UID: 1})
	wantKind(t, err, mail.Limit, "too many concurrent")
	for i := range webmail.MaxReaders { // enough other accounts to fill all slots if each got its maximum
		fx.server.resources.webmail.State.AcquireReadSlot(mail.Login(rune('a' + i/webmail.MaxReadersPerAccount)))
	}
	fx.must(fx.admin.MailMessage(fx.ctx(), client.MailRef{Login: "bakker", Folder: 1, UID: 1}))
}

func TestAMessageIsSentOnce(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.addAccount("bakker")
	b := fx.enableWebmail()
	d := wire.Draft{Key: "k", From: "kees@bakker.example", To: "anna@else.example", Text: "Hello"}
	send := func() (wire.DraftSent, error) { return fx.admin.SendMail(fx.ctx(), "jansen", d) }
	_, err := send()
	wantKind(t, err, mail.Invalid, "from: ")

	d.From, b.submitErr = "kees@jansen.example", mail.Fail(mail.Limit, "450 4.7.1 later")
	_, err = send()
	wantKind(t, err, mail.Limit, "450")

	b.submitErr = nil
	var presses sync.WaitGroup
	for range 4 {
		presses.Go(func() {
			if _, err := send(); err != nil {
				t.Error(err)
			}
		})
	}
	presses.Wait()
	fx.resetHandlers() // simulates another node
	if got, err := send(); err != nil || !got.Again || len(b.sent) != 1 {
		t.Fatal(got, err, b.sent)
	}

	// The user resubmits the form with different text, and the copy for Sent now exceeds the quota.
	d.Text, fx.limits.Quota = "Hello again", 10
	for _, again := range []bool{false, true} {
		got, err := send()
		if err != nil || got.Again != again || !strings.Contains(got.NoCopy, "quota exceeded") || len(b.sent) != 2 {
			t.Fatal(got, err, b.sent)
		}
	}
	box, err := fx.admin.Mailbox(fx.ctx(), "jansen")
	if i := slices.IndexFunc(box.Folders, func(f wire.MailFolder) bool { return f.Use == wire.UseSent }); err != nil || box.Folders[i].Messages != 1 {
		t.Fatal(box, err)
	}
}

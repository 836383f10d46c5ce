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

// clerk keeps a town's folders, and is its relay. Nobody borrows mail there.
type clerk struct {
	mailbox.Store
	w *town

	mu      sync.Mutex // guards what follows
	sent    []string
	refuses error
}

// withFolders gives a town webmail. Mail that comes after an account's first call is not in its folders.
func (w *town) withFolders() *clerk {
	k := &clerk{w: w}
	w.server.deps.Submit = k.submit
	w.server.deps.Mailbox = mailbox.New(mailbox.Config{MaxMessage: 1 << 20}, mailbox.Deps{Store: k, Spool: w.Spool(), Folders: folders.Reader{R: w.store},
		Directory: w.Directory(), Quota: w.Quota(), Limits: func() directory.Limits { return w.limits }, Metrics: metric.New()})
	w.resetHandlers()
	return k
}

func (k *clerk) submit(_ mail.Login, _ netip.Addr, _ mail.Address, _ []mail.Address, text []byte) (mail.ID, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.refuses == nil {
		k.sent = append(k.sent, string(text))
	}
	return mail.NewID(7, 0), k.refuses
}

func applied[T any](w *town, f func(*spool.Txn) (T, error)) (out T, err error) {
	err = w.apply(func(m *spool.Txn) (err error) { out, err = f(m); return err })
	return out, err
}

func (k *clerk) IndexFolders(_ context.Context, c folders.Index) (bool, error) {
	a, err := k.w.Directory().Account(c.Login)
	if err != nil {
		return false, err
	}
	return applied(k.w, func(m *spool.Txn) (bool, error) { return c.Apply(m, a.Created) })
}

// ProposeCommand implements command.Proposer.
func (k *clerk) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case folders.Manage:
		return nil, k.ArrangeFolders(ctx, cmd)
	case folders.StoreFlags:
		return nil, k.FlagMail(ctx, cmd)
	case folders.Transfer:
		return k.TransferMail(ctx, cmd)
	}
	return k.Store.ProposeCommand(ctx, req)
}

func (k *clerk) ArrangeFolders(_ context.Context, c folders.Manage) error { return k.w.apply(c.Apply) }
func (k *clerk) FlagMail(_ context.Context, c folders.StoreFlags) error   { return k.w.apply(c.Apply) }

func (k *clerk) DeleteMail(_ context.Context, c folders.Delete) (folders.EditResult, error) {
	return applied(k.w, c.Apply)
}

func (k *clerk) TransferMail(_ context.Context, c folders.Transfer) (folders.EditResult, error) {
	return applied(k.w, c.Apply)
}

func (k *clerk) AppendMail(_ context.Context, c folders.Append, body io.Reader) (folders.UID, error) {
	text, err := io.ReadAll(body)
	uid, aerr := applied(k.w, func(m *spool.Txn) (folders.UID, error) { return c.Apply(m, text) })
	return uid, cmp.Or(err, aerr)
}

func TestAFolderIsWalkedAndSearchedStretchByStretch(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.withFolders()
	for i := 1; i <= 7; i++ {
		w.post("mailbox/jansen", "anna@else.example", fmt.Sprintf("desk%d@jansen.example", i%2), fmt.Sprintf("Subject: =?iso-8859-1?q?Caf=E9?= %d\r\n\r\nrest%d\r\n", i, i%3))
	}
	for _, c := range []struct{ words, in, want string }{
		{"", "", "7 6 5 4 3 2 1"}, {"CAFÉ rest0", "", "6 3"}, {"rest0", "subject", ""}, {"rest1", "text", "7 4 1"},
		{"desk0", "to", "6 4 2"}, {"anna", "from", "7 6 5 4 3 2 1"}, {"anna", "to", ""},
	} {
		var found []string
		for q := (wire.LetterQuery{Limit: 2, Words: c.words, In: c.in}); ; {
			got, err := w.admin.Letters(w.ctx(), "jansen", 1, q)
			run(t, err)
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

func TestNobodyReadsSoMuchAtOnceThatOthersCannot(t *testing.T) {
	w := newTown(t)
	w.withFolders()
	for _, login := range []string{"jansen", "bakker"} {
		w.account(login)
		w.postText("mailbox/"+login, "Subject: x\r\n\r\nx\r\n")
	}
	for range 2 * webmail.MaxReadersOf { // a page gives its place back
		page, err := w.admin.LetterPage(w.ctx(), client.Place{Login: "jansen", Folder: 1, UID: 1}, false)
		run(t, err)
		w.must(io.ReadAll(page))
		page.Close()
	}
	for range webmail.MaxReadersOf {
		w.must(w.server.resources.webmail.State.Turn("jansen"))
	}
	_, err := w.admin.Letter(w.ctx(), client.Place{Login: "jansen", Folder: 1, UID: 1})
	wantKind(t, err, mail.Limit, "too many concurrent")
	for i := range webmail.MaxReaders { // as many others as could take all places, if each got all of his
		w.server.resources.webmail.State.Turn(mail.Login(rune('a' + i/webmail.MaxReadersOf)))
	}
	w.must(w.admin.Letter(w.ctx(), client.Place{Login: "bakker", Folder: 1, UID: 1}))
}

func TestAMessageLeavesOnce(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.account("bakker")
	k := w.withFolders()
	d := wire.Draft{Key: "k", From: "kees@bakker.example", To: "anna@else.example", Text: "Hello"}
	send := func() (wire.LetterSent, error) { return w.admin.SendLetter(w.ctx(), "jansen", d) }
	_, err := send()
	wantKind(t, err, mail.Invalid, "from: ")

	d.From, k.refuses = "kees@jansen.example", mail.Fail(mail.Limit, "450 4.7.1 later")
	_, err = send()
	wantKind(t, err, mail.Limit, "450")

	k.refuses = nil
	var presses sync.WaitGroup
	for range 4 {
		presses.Go(func() {
			if _, err := send(); err != nil {
				t.Error(err)
			}
		})
	}
	presses.Wait()
	w.resetHandlers() // as on another node
	if got, err := send(); err != nil || !got.Again || len(k.sent) != 1 {
		t.Fatal(got, err, k.sent)
	}

	// He goes back to the form and writes something else, and now there is no room for a copy.
	d.Text, w.limits.Quota = "Hello again", 10
	for _, again := range []bool{false, true} {
		got, err := send()
		if err != nil || got.Again != again || !strings.Contains(got.NoCopy, "quota exceeded") || len(k.sent) != 2 {
			t.Fatal(got, err, k.sent)
		}
	}
	box, err := w.admin.Mailbox(w.ctx(), "jansen")
	if i := slices.IndexFunc(box.Folders, func(f wire.MailFolder) bool { return f.Use == wire.UseSent }); err != nil || box.Folders[i].Messages != 1 {
		t.Fatal(box, err)
	}
}

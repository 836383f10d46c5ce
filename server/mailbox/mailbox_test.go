package mailbox_test

import (
	"io"
	"net/netip"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/mailbox"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/mailboxtest"
)

func withFixture(t *testing.T, test func(*testing.T, *mailboxtest.Fixture)) {
	synctest.Test(t, func(t *testing.T) {
		test(t, mailboxtest.New(t, mailboxtest.Options{Net: simnet.New().AddMachine(netip.MustParseAddr("127.0.0.1"))}))
	})
}

func openMailbox(t *testing.T, fx *mailboxtest.Fixture) *mailbox.Mailbox {
	t.Helper()
	sess, err := fx.Service.NewSession("jansen", "test")
	if err != nil {
		t.Fatal(err)
	}
	b, err := sess.OpenMailbox(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestALargeMailboxIsInItsFoldersBeforeItsCustomerComes(t *testing.T) {
	withFixture(t, func(t *testing.T, fx *mailboxtest.Fixture) {
		go fx.Service.Run(t.Context())
		for range spool.MailboxGrowthStep {
			fx.Enqueue(spool.MailboxQueue("jansen"), "Subject: one of many\r\n\r\n", "jansen@example.net")
		}
		synctest.Wait()
		if f, err := fx.Node.Folders().Folder("jansen", folders.Inbox); err != nil || f.Messages != spool.MailboxGrowthStep {
			t.Errorf("the inbox has %d, %v", f.Messages, err)
		}
	})
}

func TestWhatIsStoredHasWholeLinesAndWhatBreaksOffIsNotStored(t *testing.T) {
	withFixture(t, func(t *testing.T, fx *mailboxtest.Fixture) {
		b := openMailbox(t, fx)
		// These lengths place the line endings on both sides of a buffer boundary.
		for _, line := range []int{0, 4094, 4095, 4096, 300_000} {
			x := strings.Repeat("x", line)
			text, want := x+"\r\n"+x+"\n\n\r\nlast", x+"\r\n"+x+"\r\n\r\n\r\nlast"
			if _, err := b.Append(t.Context(), folders.Inbox, strings.NewReader(text), int64(len(text)+1), 0, folders.FlagSet{}); mail.KindOf(err) != mail.Invalid {
				t.Errorf("a message without its last byte: %v", err)
			}
			uid, err := b.Append(t.Context(), folders.Inbox, iotest.HalfReader(strings.NewReader(text+"more")), int64(len(text)), 0, folders.FlagSet{})
			if err != nil {
				t.Fatal(err)
			}
			e, _, _ := b.Entry(folders.Inbox, uid)
			msg, err := b.Message(e.Copy(folders.Inbox))
			if err != nil {
				t.Fatal(err)
			}
			r, _ := msg.Open()
			if result, err := io.ReadAll(iotest.OneByteReader(r)); err != nil || string(result) != want || msg.Size != int64(len(want)) {
				t.Errorf("with lines of %d it has %d bytes, says %d, and should have %d: %v", line, len(result), msg.Size, len(want), err)
			}
		}
		if f, _ := b.Folder(folders.Inbox); f.Messages != 5 {
			t.Errorf("%d messages are stored", f.Messages)
		}
	})
}

func TestCopyOverQuotaIsRolledBack(t *testing.T) {
	withFixture(t, func(t *testing.T, fx *mailboxtest.Fixture) {
		const count, size = 3 * folders.MaxCopies, 1000
		fx.PutAccount(directory.Account{Login: "jansen", Quota: (count + 2*folders.MaxCopies + 1) * size})
		for range count {
			fx.Enqueue(spool.MailboxQueue("jansen"), strings.Repeat("x", size), "jansen@example.net")
		}
		b := openMailbox(t, fx)
		inbox, _ := b.Folder(folders.Inbox)
		archive, _ := b.FolderByName("Archive")
		uids, _ := b.UIDs(&inbox)
		if _, err := b.Copy(t.Context(), inbox.Ref(), uids, archive.Ref()); mail.KindOf(err) != mail.OverQuota {
			t.Errorf("the copy ends with %v", err)
		}
		archive, _ = b.Folder(archive.ID)
		if used, _, _ := b.Quota(); used != count*size || archive.Messages != 0 || archive.UIDNext == 1 {
			t.Errorf("quota usage is %d bytes, folder %+v", used, archive)
		}
	})
}

func TestSessionEndsWhenAccountIsRecreated(t *testing.T) {
	withFixture(t, func(t *testing.T, fx *mailboxtest.Fixture) {
		b := openMailbox(t, fx)
		if err := fx.Node.RemoveAccount(t.Context(), directory.RemoveAccount{Login: "jansen", By: "test"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		fx.PutAccount(directory.Account{Login: "jansen"})
		if err := openMailbox(t, fx).Validate(); err != nil || mail.KindOf(b.Validate()) != mail.Denied {
			t.Errorf("Validate: new session %v, old session %v", err, b.Validate())
		}
	})
}

func TestUnfilteredMailIsServedWithASignedHeader(t *testing.T) {
	var signer *policy.Signer
	fx := mailboxtest.New(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { d.Signer = func() *policy.Signer { return signer } }})
	_, err := command.Propose(t.Context(), fx.Node, policy.PutKey{Secret: []byte("sixteen bytes...")})
	if err != nil {
		t.Fatal(err)
	}
	if signer, err = fx.Node.Policy().Signer(); err != nil {
		t.Fatal(err)
	}
	keys, _ := fx.Node.Policy().Keys()
	for _, lines := range []int{1, spool.ChunkBytes / 2} {
		fx.Enqueue(spool.MailboxQueue("jansen"), "Message-ID: <1@example.com>\r\n\r\n"+strings.Repeat("x\r\n", lines), "jansen@example.net")
	}
	sess, err := fx.Service.NewSession("jansen", "test")
	if err != nil {
		t.Fatal(err)
	}
	lease, err := sess.AcquireLease(t.Context())
	if err != nil || len(lease.Listings) != 2 {
		t.Fatal(err)
	}
	defer lease.Release(t.Context(), nil)
	for _, l := range lease.Listings {
		m, err := sess.Message(l.Copy)
		if err != nil {
			t.Fatal(err)
		}
		r, err := m.Open()
		if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(r)
		if err != nil || int64(len(data)) != m.Size || l.Size != m.Size {
			t.Errorf("read %d bytes, size %d, listed as %d: %v", len(data), m.Size, l.Size, err)
		}
		h := mimeparse.Open(strings.NewReader(string(data)), mimeparse.Primary).Header
		if sum, status := policy.VerifySummary(h.Get(policy.SummaryHeader), keys, policy.IdentityOf(h.Get)); status != policy.Genuine || !sum.Unfiltered {
			t.Errorf("%s: %+v", status, sum)
		}
	}
}

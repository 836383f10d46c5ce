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
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/simtest"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/mailboxtest"
)

func story(t *testing.T, tell func(*testing.T, *mailboxtest.Office)) {
	synctest.Test(t, func(t *testing.T) {
		tell(t, mailboxtest.New(t, mailboxtest.Options{Net: simtest.NewNet().Machine(netip.MustParseAddr("127.0.0.1"))}))
	})
}

func open(t *testing.T, o *mailboxtest.Office) *mailbox.Box {
	t.Helper()
	v, err := o.Desk.Visit("jansen", "test")
	if err != nil {
		t.Fatal(err)
	}
	b, err := v.Box(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func TestALargeMailboxIsInItsFoldersBeforeItsCustomerComes(t *testing.T) {
	story(t, func(t *testing.T, o *mailboxtest.Office) {
		go o.Desk.Run(t.Context())
		for range spool.MailboxGrowthStep {
			o.Mail(spool.MailboxQueue("jansen"), "Subject: one of many\r\n\r\n", "jansen@example.net")
		}
		synctest.Wait()
		if f, err := o.Node.Folders().Folder("jansen", folders.Inbox); err != nil || f.Messages != spool.MailboxGrowthStep {
			t.Errorf("the inbox has %d, %v", f.Messages, err)
		}
	})
}

func TestWhatIsStoredHasWholeLinesAndWhatBreaksOffIsNotStored(t *testing.T) {
	story(t, func(t *testing.T, o *mailboxtest.Office) {
		b := open(t, o)
		// The ends of lines fall on each side of the end of a buffer.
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
			l, err := b.Letter(e.Copy(folders.Inbox))
			if err != nil {
				t.Fatal(err)
			}
			r, _ := l.Open()
			if got, err := io.ReadAll(iotest.OneByteReader(r)); err != nil || string(got) != want || l.Size != int64(len(want)) {
				t.Errorf("with lines of %d it has %d bytes, says %d, and should have %d: %v", line, len(got), l.Size, len(want), err)
			}
		}
		if f, _ := b.Folder(folders.Inbox); f.Messages != 5 {
			t.Errorf("%d messages are stored", f.Messages)
		}
	})
}

func TestACopyForWhichTheRoomEndsHalfWayLeavesNothing(t *testing.T) {
	story(t, func(t *testing.T, o *mailboxtest.Office) {
		const count, size = 3 * folders.MaxCopies, 1000
		o.Account(directory.Account{Login: "jansen", Quota: (count + 2*folders.MaxCopies + 1) * size})
		for range count {
			o.Mail(spool.MailboxQueue("jansen"), strings.Repeat("x", size), "jansen@example.net")
		}
		b := open(t, o)
		inbox, _ := b.Folder(folders.Inbox)
		archive, _ := b.Named("Archive")
		uids, _ := b.UIDs(&inbox)
		if _, err := b.Copy(t.Context(), folders.Inbox, uids, archive.ID); mail.KindOf(err) != mail.OverQuota {
			t.Errorf("the copy ends with %v", err)
		}
		archive, _ = b.Folder(archive.ID)
		if used, _, _ := b.Room(); used != count*size || archive.Messages != 0 || archive.UIDNext == 1 {
			t.Errorf("he holds %d bytes, and the folder is %+v", used, archive)
		}
	})
}

func TestAVisitEndsWithItsAccountThoughAnotherGetsTheName(t *testing.T) {
	story(t, func(t *testing.T, o *mailboxtest.Office) {
		b := open(t, o)
		if err := o.Node.RemoveAccount(t.Context(), directory.RemoveAccount{Login: "jansen", By: "test"}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		o.Account(directory.Account{Login: "jansen"})
		if err := open(t, o).Valid(); err != nil || mail.KindOf(b.Valid()) != mail.Denied {
			t.Errorf("the new one hears %v, the old one %v", err, b.Valid())
		}
	})
}

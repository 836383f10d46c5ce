package mailbox_test

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/mailboxtest"
)

func TestDeletedMailIsKeptUntilItsAccountIsRemoved(t *testing.T) {
	withFixture(t, func(t *testing.T, fx *mailboxtest.Fixture) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		wantKept := func(want int) {
			t.Helper()
			var err error
			result := 0
			for range fx.Node.Spool().Deleted(spool.Item{}, &err) {
				result++
			}
			if check(err); result != want {
				t.Errorf("%d deleted messages are kept, want %d", result, want)
			}
		}
		for range 2 {
			fx.Enqueue(spool.MailboxQueue("jansen"), "Subject: test\r\n\r\n", "jansen@example.net")
		}
		mbox := openMailbox(t, fx)
		_, err := mbox.Delete(t.Context(), folders.Ref{ID: folders.Inbox}, []folders.UID{1}, false) // as IMAP and webmail do
		check(err)
		wantKept(1)

		lease, err := mbox.AcquireLease(t.Context()) // as POP3 does
		check(err)
		check(lease.Release(t.Context(), []folders.Copy{lease.Listings[0].Copy}))
		wantKept(2)
		if used, err := fx.Node.Quota().Usage("jansen"); err != nil || used.Bytes != 0 {
			t.Errorf("quota use = %+v, %v; want none", used, err)
		}

		check(fx.Node.RemoveAccount(t.Context(), directory.RemoveAccount{Login: "jansen", By: "operator"}))
		wantKept(0)
	})
}

package mailbox_test

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/mailboxtest"
)

func TestDeletedMailIsKeptUntilItsAccountIsRemoved(t *testing.T) {
	story(t, func(t *testing.T, o *mailboxtest.Office) {
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		wantKept := func(want int) {
			t.Helper()
			var err error
			got := 0
			for range o.Node.Spool().Deleted(spool.Item{}, &err) {
				got++
			}
			if check(err); got != want {
				t.Errorf("%d deleted messages are kept, want %d", got, want)
			}
		}
		for range 2 {
			o.Mail(spool.MailboxQueue("jansen"), "Subject: test\r\n\r\n", "jansen@example.net")
		}
		box := open(t, o)
		_, err := box.Delete(t.Context(), folders.Inbox, []folders.UID{1}, false) // as IMAP and webmail do
		check(err)
		wantKept(1)

		lease, err := box.Borrow(t.Context()) // as POP3 does
		check(err)
		check(lease.Return(t.Context(), []folders.Copy{lease.Offers[0].Copy}))
		wantKept(2)
		if used, err := o.Node.Quota().Usage("jansen"); err != nil || used.Bytes != 0 {
			t.Errorf("quota use = %+v, %v; want none", used, err)
		}

		check(o.Node.RemoveAccount(t.Context(), directory.RemoveAccount{Login: "jansen", By: "operator"}))
		wantKept(0)
	})
}

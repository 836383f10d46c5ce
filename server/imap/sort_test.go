package imap_test

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/server/imap"
	"bsmtpd/spool"
	"bsmtpd/test/mailboxtest"
)

func TestRepeatedSortsAndHeaderSearchesReadNoMessages(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{})
	s.deliver("Subject: b\nFrom: anna@else.example\n\ntext\n")
	s.deliver("Subject: a\nFrom: bram@else.example\nTo: a@else.example\nTo: b@else.example\n\ntext\n")
	s.login("INBOX").want("SORT (SUBJECT) UTF-8 ALL", "* SORT 2 1\r\n")
	for range imap.MaxConcurrentScans { // a read would wait, and report its progress
		s.protocol.ScanSlots() <- struct{}{}
	}
	for command, want := range map[string]string{"SORT (FROM) UTF-8 ALL": "* SORT 1 2\r\n", "SEARCH TO b@else": "* SEARCH 2\r\n", "THREAD REFS UTF-8 ALL": "* THREAD (1)(2)\r\n"} {
		c := s.login("INBOX")
		c.send("a " + command + "\r\n")
		c.wantContains(c.readResponse(), want)
	}
}

func TestCachedHeadersBelongToOneFolderOfOneAccount(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{})
	s.PutAccount(directory.Account{Login: "bakker"})
	s.deliver("Subject: secret\n\ntext\n")
	s.enqueue("Subject: queued\n\ntext\n")
	s.Enqueue(spool.MailboxQueue("bakker"), crlf("Subject: other\n\ntext\n"), "bakker@example.net")
	s.login("INBOX").want("SEARCH SUBJECT secret", "* SEARCH 1\r\n")
	s.login("Waiting").want("SEARCH SUBJECT queued", "* SEARCH 1\r\n")
	c := s.dial(false)
	c.want(`LOGIN bakker "`+mailboxtest.Password+`"`, "a OK")
	c.want("SELECT INBOX", "a OK")
	c.want("SEARCH SUBJECT other", "* SEARCH 1\r\n")
}

func TestAFolderLargerThanTheCacheKeepsItsCachedPart(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{})
	s.protocol.SetHeaderCacheBytes(800)
	for i := range 12 {
		s.deliver(fmt.Sprintf("Subject: %c\n\ntext\n", 'z'-i))
	}
	for range 2 {
		s.login("INBOX").want("SORT (SUBJECT) UTF-8 ALL", "* SORT 12 11 10 9 8 7 6 5 4 3 2 1\r\n")
		if uids := fmt.Sprint(s.protocol.CachedUIDs()); uids != "[1 2 3 4 5]" {
			t.Errorf("cached UIDs: %s", uids)
		}
	}
}

func TestSortingListsMessagesThatCannotBeRead(t *testing.T) {
	s := newRemoteServer(t)
	s.deliver("Subject: b\nTo: b@else.example\n\ntext\n")
	s.deliver("Subject: c\nTo: " + strings.Repeat("c@else.example,\n ", 2500) + "d@else.example\n\ntext\n") // too long for the summary
	s.deliver("Subject: a\nTo: a@else.example\n\ntext\n")
	s.upload()
	s.store.Stop()
	c := s.login("INBOX")
	c.want("SORT (SUBJECT) UTF-8 ALL", "* SORT 3 1 2\r\na OK")
	c.want("SORT (TO) UTF-8 ALL", "* SORT 2 3 1\r\na OK")
	c.want("THREAD REFERENCES UTF-8 ALL", "* THREAD (1)(2)(3)\r\na OK")
	c.want("SORT (DATE) UTF-8 BODY text", "a NO [UNAVAILABLE]")
	s.store.Intercept(nil)
	c.want("SORT (TO) UTF-8 ALL", "* SORT 3 1 2\r\na OK")
}

func TestSortingMemoryIsLimitedAndReleased(t *testing.T) {
	s := newTestServer(t, mailboxtest.Options{})
	s.deliver("Subject: a\n\ntext\n")
	c, used := s.login("INBOX"), s.protocol.OrderingBytes()
	for _, command := range []string{"SORT (DATE) UTF-8 ALL", "THREAD REFS UTF-8 ALL"} {
		used.Add(imap.MaxOrderingBytes)
		c.want(command, "a NO [UNAVAILABLE] the server is sorting too many")
		used.Add(-imap.MaxOrderingBytes)
		if c.want(command, "a OK"); used.Load() != 0 {
			t.Errorf("%s still counts %d bytes", command, used.Load())
		}
	}
}

package imap_test

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/mailboxtest"
	"bsmtpd/test/remotetest"
)

// remoteServer is a testServer with an object store.
type remoteServer struct {
	*testServer
	store *remotetest.Store
}

func newRemoteServer(t *testing.T) remoteServer {
	store := &remotetest.Store{}
	return remoteServer{newTestServer(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { d.Spool.Remote = store }}), store}
}

func (s remoteServer) upload() { s.store.Upload(s.t, s.Node, s.Node.Spool()) }

const nestedMessage = `Received: from a.example
 by mx.example
Return-Path: <forged@else.example>
DKIM-Signature: v=1
Subject: first line
	second line` + "\x00" + `
From: "Vries, Anna" <anna@else.example>
X-Unusual: yes
To: a@jansen.example, team: b@jansen.example;
Date: Tue, 3 Mar 2026 10:00:00 +0100
Message-ID: <1@else.example>
To: c@jansen.example
Content-Type: multipart/mixed; boundary=b

--b
Content-Type: text/plain; name="a` + "\x00" + `"

needle
--b
Content-Type: message/rfc822

Subject: inner

text
--b--
`

func multiChunkMessage() string {
	return "Subject: large\n\n" + strings.Repeat("a line of text in a long message\n", 2*body.ChunkBytes/30) + "needle\n"
}

func TestRemoteMailIsListedWithoutTheStoreAndReadLikeLocalMail(t *testing.T) {
	s := newRemoteServer(t)
	s.deliver(nestedMessage)
	s.deliver(multiChunkMessage())
	s.deliver("Subject: no blank line")
	tagged, _, _ := strings.Cut(crlf(nestedMessage), "\tsecond line")
	_, err := s.Node.StoreMessage(t.Context(), intake.Message{Mail: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Size: int64(len(crlf(nestedMessage))), Targets: []spool.Target{{Queue: "mailbox/jansen", To: []mail.Recipient{{Address: "a@jansen.example"}}}}},
		Copies:  []spool.Copy{{PrependHeaders: "X-Spam-Flag: YES\r\n" + strings.Replace(tagged, "first", "[SPAM] first", 1), SkipBytes: int64(len(tagged))}},
	}}, strings.NewReader(crlf(nestedMessage)), nil)
	if err != nil {
		t.Fatal(err)
	}
	s.login("INBOX").appendMessage("INBOX", crlf(nestedMessage))
	commands := []struct {
		text    string
		listing bool
	}{
		{"FETCH 1:* (UID FLAGS INTERNALDATE RFC822.SIZE ENVELOPE BODY BODYSTRUCTURE)", true},
		{"FETCH 1:* BODY.PEEK[HEADER.FIELDS (From To Cc Bcc Subject Date Message-ID Priority X-Priority References Newsgroups In-Reply-To Content-Type Reply-To)]", true},
		{"FETCH 1:* (BODY.PEEK[HEADER.FIELDS (Return-Path X-Original-To X-Spam-Flag X-Absent)] BODY.PEEK[HEADER.FIELDS (To)]<5.30> BODY.PEEK[HEADER.FIELDS (To)]<500.1>)", true},
		{`SEARCH OR SUBJECT "[spam] first line" TO c@jansen.example SENTON 3-Mar-2026`, true},
		{"SEARCH NOT HEADER Message-ID 1@else", true},
		{"FETCH 1:* BODY.PEEK[HEADER.FIELDS (Subject X-Unusual)]", false},
		{"FETCH 1:* BODY.PEEK[HEADER.FIELDS (Old-RetPath)]", false},
		{"FETCH 1:* BODY.PEEK[HEADER.FIELDS.NOT (Subject)]", false},
		{"FETCH 1:* (BODY.PEEK[HEADER.FIELDS (To)] BODYSTRUCTURE BODY.PEEK[2.HEADER.FIELDS (Subject)] BODY.PEEK[1] BODY.PEEK[])", false},
		{"SEARCH SUBJECT line HEADER X-Unusual yes", false},
		{"SEARCH SUBJECT l BODY needle", false},
	}
	var local []string
	for _, c := range commands {
		local = append(local, s.login("INBOX").want(c.text, "a OK"))
	}
	s.upload()
	for i, c := range commands {
		got := s.login("INBOX").do(c.text)
		if reads, _ := s.store.Reads(); got != local[i] || (reads == 0) != c.listing {
			t.Errorf("%s: %d reads\n got %.2000q\nwant %.2000q", c.text, reads, got, local[i])
		}
	}
}

func TestAFailingStoreGivesTemporaryErrors(t *testing.T) {
	s := newRemoteServer(t)
	s.deliver(nestedMessage)
	s.deliver(multiChunkMessage())
	s.upload()
	s.deliver("Subject: local\n\nneedle\n")
	s.store.Intercept(func(c body.ChunkID) error { // the large message fails only after its start
		if m, _, _ := s.Node.Spool().Message("mailbox/jansen", c.Body); m.Size > body.ChunkBytes && c.N == 0 {
			return nil
		}
		return remotetest.ErrDown
	})
	c := s.login("INBOX")
	got := c.want("FETCH 1:3 BODY[]", "Subject: local", "a NO [UNAVAILABLE] cannot read the message from the object store")
	if strings.Count(got, "FETCH") != 1 || strings.Contains(got, "secret-bucket") {
		t.Errorf("%.1000q", got)
	}
	c.want("SEARCH UNSEEN", "* SEARCH 1 2\r\n")
	for _, search := range []string{"BODY needle", "2 NOT BODY needle", "HEADER X-Unusual yes"} {
		c.want("SEARCH "+search, "a NO [UNAVAILABLE]")
	}
	c.want("CREATE Old", "a OK")
	c.want("COPY 1:2 Old", "a OK")
	s.store.Intercept(nil)
	c.want("SEARCH BODY needle", "* SEARCH 1 2 3\r\n")
	c.want("SELECT Old", "a OK")
	c.want("FETCH 1:2 BODY[]", "Subject: inner", "a line of text", "a OK")
}

func TestScansPrefetchRemoteMail(t *testing.T) {
	s := newRemoteServer(t)
	for i := range 2*mailbox.PrefetchBatch + 10 {
		s.deliver(fmt.Sprintf("Subject: %d\n\ntext\n", i))
	}
	s.upload()
	for _, text := range []string{"SEARCH BODY needle", "FETCH 2:9,20:* BODY.PEEK[HEADER]"} {
		s.login("INBOX").want(text, "a OK")
		if all, unannounced := s.store.Reads(); all <= mailbox.PrefetchBatch || unannounced != 1 {
			t.Errorf("%s: %d of %d reads were not prefetched", text, unannounced, all)
		}
	}
}

func TestNoScanSlotIsHeldWhileWaitingForTheStore(t *testing.T) {
	s := newRemoteServer(t)
	s.deliver(multiChunkMessage())
	s.upload()
	s.store.Intercept(func(c body.ChunkID) error {
		if n := len(s.protocol.ScanSlots()); n > 0 {
			t.Errorf("chunk %d is read while %d slots are held", c.N, n)
		}
		return nil
	})
	c := s.login("INBOX")
	c.want("SEARCH BODY needle", "* SEARCH 1\r\n")
	c.want("FETCH 1 BODY[1]<0.6>", "a line", "a OK")
	if n := len(s.protocol.ScanSlots()); n > 0 {
		t.Errorf("%d slots are still held", n)
	}
}

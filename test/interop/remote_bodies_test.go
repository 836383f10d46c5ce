package interop

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
	"bsmtpd/test/tier"
)

// remoteMailServer is a server whose old mail is in MinIO. bakker has a mailbox, and jansen has a queue, a quarantine
// and a mirror.
type remoteMailServer struct {
	mailboxServer
	bucket      *s3server.Server
	reads       *atomic.Int64 // range requests, with which bodies are read
	quarantined string
}

func startRemoteMailServer(t *testing.T) remoteMailServer {
	s := remoteMailServer{bucket: s3server.Start(t), reads: new(atomic.Int64)}
	target, _ := url.Parse(s.bucket.Endpoint)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	counter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Range") != "" {
			s.reads.Add(1)
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(counter.Close)
	anyPort := []string{"127.0.0.1:0"}
	cert, key := writeSelfSignedCert(t, t.TempDir(), "localhost")
	s.server = startServer(t, harness.Settings{"mailbox.tls_cert": cert, "mailbox.tls_key": key, "mailbox.pop3.listen": anyPort, "mailbox.imap.listen": anyPort,
		"filter.defaults": []string{"spam=quarantine", "greylist=off", "recipients=off"},
		"objects.bucket":  s3server.Bucket, "objects.endpoint": counter.URL, "objects.access_key": s3server.AccessKey, "objects.secret_key": s3server.SecretKey})
	s.ExpectFaults = true
	s.CLI("account", "add", "bakker")
	if r := s.TryInput(mailboxPassword+"\n", "account", "password", "bakker", "--stdin"); r.Code != 0 {
		t.Fatal(r.Stderr)
	}
	s.addCustomer("jansen", "127.0.0.1:1", "--filtered")
	if _, err := s.API.SetMirror(t.Context(), "jansen.example", wire.SetMirror{Password: mailboxPassword}); err != nil {
		t.Fatal(err)
	}
	s.sendNewsletter("1")
	s.quarantined = strings.TrimSpace(s.CLI("quarantine", "list", "-q"))
	large := newMessage("large", "bakker@provider.example")
	large.body = append(large.body, strings.Repeat("a line of text in a long message\r\n", 20_000)+"needle\r\n"...)
	for _, m := range []message{newMessage("small", "bakker@provider.example"), large, newMessage("queued", "info@jansen.example")} {
		expectQueued(t, s.send(m))
	}
	return s
}

// upload moves all mail to the store, and restarts the server so that its cache is empty and new mail stays local.
func (s remoteMailServer) upload() {
	s.Reload(harness.Settings{"objects.move_after": "1s"})
	s.CLI("objects", "enable")
	harness.Retry(s.t, "the upload", func() error {
		status, err := s.API.Objects(s.t.Context())
		if err == nil && status.RemoteChunks < 7 { // four messages, one of three chunks, and a mirror copy
			err = fmt.Errorf("%+v", status)
		}
		return err
	})
	s.Set(harness.Settings{"objects.move_after": "1h"})
	s.Restart()
}

// imap runs commands in bakker's INBOX, and returns the responses to them.
func (s remoteMailServer) imap(commands ...string) string {
	conn, err := net.Dial("tcp", s.Addr("mailbox.imap.listen"))
	if err != nil {
		s.t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	fmt.Fprintf(conn, "a LOGIN bakker %s\r\nb SELECT INBOX\r\nc %s\r\nd LOGOUT\r\n", mailboxPassword, strings.Join(commands, "\r\nc "))
	all, err := io.ReadAll(conn)
	_, responses, ok := strings.Cut(string(all), "\r\nb OK")
	if !ok || err != nil {
		s.t.Fatalf("%.500q, %v", all, err)
	}
	return responses
}

func (s remoteMailServer) pop3() *harness.POP3Client {
	c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), "bakker", mailboxPassword, harness.Timeout)
	s.t.Cleanup(func() { c.Close() })
	return c
}

// listings returns what all kinds of list show.
func (s remoteMailServer) listings() string {
	pop := s.pop3()
	out := fmt.Sprint(pop.Command("STAT"), pop.UIDs(), pop.Command("QUIT"))
	letters, err := s.API.ListMail(s.t.Context(), "bakker", 1, wire.MailQuery{})
	if err != nil || pop.Err != nil {
		s.t.Fatal(err, pop.Err)
	}
	for q, err := range s.API.QuarantinePreviewsNewestFirst(s.t.Context(), wire.Filter{Account: "jansen", Subject: "won"}, client.Page{}) {
		out += fmt.Sprint(q.From, q.Subject, q.Words, err)
	}
	return out + fmt.Sprint(letters) + s.CLI("queue", "list", "-q") +
		s.imap("FETCH 1:* (FLAGS RFC822.SIZE ENVELOPE BODYSTRUCTURE BODY.PEEK[HEADER.FIELDS (From To Subject Date References X-Priority)])", "SEARCH SUBJECT large")
}

// contents returns the mailbox's messages as each protocol sends them.
func (s remoteMailServer) contents() string {
	pop := s.pop3()
	out := string(pop.Retrieve(1)) + string(pop.Retrieve(2))
	pop.Command("QUIT")
	letter, err := s.API.MailMessage(s.t.Context(), client.MailRef{Login: "bakker", Folder: 1, UID: 2})
	if err != nil || pop.Err != nil {
		s.t.Fatal(err, pop.Err)
	}
	return out + letter.Text + s.imap("FETCH 1:2 BODY.PEEK[]", "SEARCH 1:2 BODY needle") + s.body(s.quarantined)
}

func TestRemoteMailThroughEveryProtocol(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	s := startRemoteMailServer(t)
	listings, contents := s.listings(), s.contents()
	s.upload()

	s.reads.Store(0)
	if got := s.listings(); got != listings || s.reads.Load() > 0 || !strings.Contains(got, "Dear winner") {
		t.Errorf("the listings made %d requests:\n got %q\nwant %q", s.reads.Load(), got, listings)
	}

	s.bucket.Kill()
	expectQueued(t, s.send(newMessage("recent", "bakker@provider.example")))
	s.checkTemporaryErrors()

	s.bucket.Restart()
	harness.Retry(t, "the store is used again", func() error { return s.API.Body(t.Context(), io.Discard, s.quarantined, false) })
	if got := s.contents(); got != contents || s.reads.Load() == 0 {
		t.Errorf("after %d requests the messages have %d bytes; want %d", s.reads.Load(), len(got), len(contents))
	}
	s.expectCLI(0, "exported 3 messages", "mailbox", "export", "bakker", "--mbox", filepath.Join(t.TempDir(), "export"))
	s.expectCLI(0, "1 message released", "quarantine", "release", s.quarantined, "--ham")
	if m, err := s.API.Mirror(t.Context(), "jansen.example"); err != nil || m.Copies != 2 || m.Missed != 0 {
		t.Errorf("the mirror is %+v, %v", m, err)
	}
}

// checkTemporaryErrors checks the answers while the store is down. Message 3 is local.
func (s remoteMailServer) checkTemporaryErrors() {
	t := s.t
	got := s.imap("FETCH 1:3 BODY[]", "SEARCH BODY needle", "SEARCH UNSEEN")
	if strings.Count(got, "c NO [UNAVAILABLE] "+wire.ObjectStoreFailure) != 2 || !strings.Contains(got, "Subject: recent") || !strings.Contains(got, "* SEARCH 1 2\r\n") {
		t.Errorf("IMAP: %.2000q", got)
	}
	pop := s.pop3()
	if pop.Retrieve(2); pop.Err == nil || !strings.Contains(pop.Err.Error(), "-ERR [SYS/TEMP] "+wire.ObjectStoreFailure) {
		t.Errorf("POP3: %v", pop.Err)
	}
	if pop.Err = nil; len(pop.Retrieve(3)) == 0 || pop.Command("QUIT") == "" {
		t.Errorf("POP3 with local mail: %v", pop.Err)
	}
	if _, err := s.API.MailSource(t.Context(), client.MailRef{Login: "bakker", Folder: 1, UID: 2}); mail.KindOf(err) != mail.Unavailable {
		t.Errorf("webmail: %v", err)
	}
	for _, args := range [][]string{
		{"quarantine", "release", s.quarantined}, // the mirror needs the body
		{"quarantine", "learn", s.quarantined, "--spam"},
		{"mailbox", "export", "bakker", "--mbox", filepath.Join(t.TempDir(), "export")},
	} {
		if r := s.Try(args...); r.Code == 0 || !strings.Contains(r.Output(), wire.ObjectStoreFailure) {
			t.Errorf("%q: exit code %d: %s", args, r.Code, r.Output())
		}
	}
}

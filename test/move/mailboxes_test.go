package move

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
	"bsmtpd/test/s3server"
)

const anna, bob = "anna@jansen.example", "bob@jansen.example"

func userName(address string) string { return strings.Replace(address, "@", "_", 1) }

// useEncryptedObjects starts a new server with a key and an object store.
func useEncryptedObjects(t *testing.T, s *harness.Server, bucket *s3server.Server) {
	key := filepath.Join(t.TempDir(), "key")
	harness.MustRun(t, harness.Program(t), "key", "new", key)
	s.Set(harness.Settings{"node.encryption.key_file": key, "objects.endpoint": bucket.Endpoint, "objects.bucket": s3server.Bucket, "objects.prefix": s.Name(),
		"objects.access_key": s3server.AccessKey, "objects.secret_key": s3server.SecretKey, "objects.move_after": "0s"})
	s.Start()
	s.CLI("objects", "enable")
}

// expectMail waits until a user has the numbered messages, and returns their UIDLs.
func expectMail(t *testing.T, s *harness.Server, user string, numbers ...int) (uids []string) {
	t.Helper()
	harness.Until(t, user+" has their mail at "+s.Name(), func() bool {
		m, err := s.API.UserMailbox(t.Context(), login, user)
		return err == nil && m.Messages == int64(len(numbers))
	})
	c := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), userName(user), password, harness.Timeout)
	defer c.Close()
	uids = c.UIDs()
	for i, number := range numbers {
		if got := string(c.Retrieve(i + 1)); !strings.HasSuffix(got, string(message(number))) {
			t.Fatalf("message %d of %s is %.200q (%v)", i, user, got, c.Err)
		}
	}
	c.Command("QUIT")
	return uids
}

func TestMailboxesMoveWithEncryptionAndObjectStorage(t *testing.T) {
	fx := newStoppedFixture(t)
	bucket := s3server.Start(t)
	useEncryptedObjects(t, fx.source, bucket)
	useEncryptedObjects(t, fx.destination, bucket)
	fx.connect()
	mustSendTo := func(s *harness.Server, to string, number int) {
		t.Helper()
		if err := send(s, to, number); err != nil {
			t.Fatal(err)
		}
	}
	for i, user := range []string{anna, bob} {
		if _, err := fx.source.API.AddUserMailbox(t.Context(), login, wire.AddUserMailbox{Address: mail.Address(user), Password: &wire.SetPassword{Password: password}}); err != nil {
			t.Fatal(err)
		}
		mustSendTo(fx.source, user, i)
	}
	uids := expectMail(t, fx.source, anna, 0)
	harness.Until(t, "the mail is in the object store", func() bool {
		status, err := fx.source.API.Objects(t.Context())
		return err == nil && status.RemoteChunks >= 2
	})
	expectFailure(t, fx.source.Try("account", "move", userName(anna), "--to", fx.proxy.URL, "--to-token-file", tokenFile(fx.destination)), "bsmtpd account move jansen")

	resume := fx.moveUntil(point{step: "open"})
	for _, s := range []*harness.Server{fx.source, fx.destination} {
		expectReply(t, send(s, anna, 9), 451, "is being moved")
		pop3 := harness.DialPOP3(s.Addr("mailbox.pop3.listen"), userName(anna), password, harness.Timeout)
		expectText(t, pop3.Err.Error(), "SYS/TEMP")
		pop3.Close()
	}
	resume(false)
	expectOutcome(t, fx.source, wire.MoveForwarding)
	expectMail(t, fx.destination, bob, 1)
	if _, err := fx.destination.API.RemoveUserMailbox(t.Context(), login, bob, true); err != nil {
		t.Fatal(err)
	}
	mustSendTo(fx.source, bob, 2) // the source still has the mailbox
	mustSendTo(fx.source, anna, 3)
	if got := expectMail(t, fx.destination, anna, 0, 3); got[0] != uids[0] {
		t.Errorf("the UIDL has changed from %s to %s", uids[0], got[0])
	}
	if got := fetchAll(t, fx.destination); len(got) != 1 || !strings.HasSuffix(got[0], string(message(2))) {
		t.Errorf("the owner has %.200q", got)
	}

	uids = expectMail(t, fx.destination, anna, 0, 3)
	fx.destination.CLI("account", "move", login, "--to", "http://"+fx.source.Addr("api.address"), "--to-token-file", tokenFile(fx.source))
	mustSendTo(fx.destination, anna, 4)
	if got := expectMail(t, fx.source, anna, 0, 3, 4); !slices.Equal(got[:2], uids) || len(fx.outbound.received()) > 0 {
		t.Errorf("the UIDLs are %q, and were %q; %d messages have bounced", got, uids, len(fx.outbound.received()))
	}
}

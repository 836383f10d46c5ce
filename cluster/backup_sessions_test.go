package cluster

import (
	"testing"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/internal/kv"
	"bsmtpd/test/crashfs"
)

func TestRestoreEndsWebSessions(t *testing.T) {
	fx := newFixture(t)
	session := users.Session{Principal: users.OIDCPrincipal("https://id.example", "pat"), Role: users.Operator}
	start := users.StartSession{Session: session, Digest: users.Digest{1}, Lifetime: time.Hour}
	if err := fx.node.StartSession(t.Context(), start); err != nil {
		t.Fatal(err)
	}
	backup, _ := fx.backup()
	restored := restoreFixture(t, crashfs.New(), backup)
	for _, prefix := range []string{users.SessionRecords.Prefix, users.SessionIndexRecords.Prefix} {
		if found, err := kv.Any(restored.node.Spool().R, kv.Prefix(prefix)); found || err != nil {
			t.Errorf("records with the prefix %s were restored: %v", prefix, err)
		}
	}
}

package bounce

import (
	"context"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestSignatureNeverCoversTheOriginalBody(t *testing.T) {
	const signature = "DKIM-Signature: v=1\r\n"
	for _, c := range []struct {
		name                 string
		full, local, hasKey  bool
		wantSigned, wantBody bool
	}{
		{name: "remote", hasKey: true, wantSigned: true},
		{name: "local", local: true, hasKey: true, wantSigned: true},
		{name: "remote with RET=FULL", full: true, hasKey: true, wantSigned: true},
		{name: "local with RET=FULL", full: true, local: true, hasKey: true, wantBody: true},
		{name: "RET=FULL without a key", full: true, wantBody: true},
	} {
		f, dsn := newFixture(t), pendingDSN()
		f.server.Sign = func(context.Context, []byte) string { return map[bool]string{true: signature}[c.hasKey] }
		if c.full {
			dsn.Return = mail.ReturnFull
		}
		if c.local {
			f.destinations[dsn.From] = mailboxOf(directory.Account{Login: "els"})
		}
		f.pending = []spool.PendingDSN{dsn}
		if sent, err := f.server.send(t.Context(), dsn); !sent || err != nil {
			t.Fatalf("%s: sent %v, error %v", c.name, sent, err)
		}
		if got := f.sent[0].body; strings.HasPrefix(got, signature) != c.wantSigned || strings.Contains(got, original) != c.wantBody {
			t.Errorf("%s: want signed %v and the body %v, in\n%s", c.name, c.wantSigned, c.wantBody, got)
		}
	}
}

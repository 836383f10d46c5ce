package cluster

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
	"bsmtpd/test/crashfs"
)

// Headers added by the filter and quarantined copies survive a power cut and a restore. Verification accepts that
// an account with only quarantined mail has no quota usage.
func TestFilteredMailSurvivesCrashAndRestore(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	for _, login := range []string{"jansen", "devries"} {
		fx.addAccount(login, 1<<30)
	}
	const headers, skip = "X-Spam-Flag: YES\r\nSubject: [spam] x\r\n", 7
	want := map[spool.Item]string{}
	for n, size := range []int{10, 300, spool.ChunkBytes * 5 / 2} {
		text := testBody(n, size)
		got, err := fx.node.StoreMessage(t.Context(), intake.Message{Mail: spool.EnqueueFiltered{
			Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(text)), Targets: []spool.Target{
				{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}},
				{Queue: "quarantine/devries", To: []mail.Recipient{{Address: "info@devries.example"}}}}},
			Copies: []spool.Copy{{PrependHeaders: headers, SkipBytes: skip}, {Expires: fx.node.Now().Add(time.Hour), QuarantineLimit: 1 << 30}},
		}, History: history.Arrival{Helo: "shop.example"}}, strings.NewReader(text), nil)
		if err != nil || got.ID == 0 {
			t.Fatal(got, err)
		}
		want[spool.Item{Queue: "account/jansen", ID: got.ID}] = headers + text[skip:]
		want[spool.Item{Queue: "quarantine/devries", ID: got.ID}] = text
	}
	wantMessages := func(fx *fixture, when string) {
		t.Helper()
		for it, text := range want {
			m, ok, err := fx.node.Spool().Message(it.Queue, it.ID)
			if err != nil || !ok {
				t.Fatalf("%s: message %v: %v", when, it, err)
			}
			r, err := fx.node.Spool().Open(&m)
			if err != nil {
				t.Fatal(when, err)
			}
			b, err := io.ReadAll(r)
			if r.Close(); err != nil || string(b) != text {
				t.Errorf("%s: message %v is %.80q, %v", when, it, b, err)
			}
		}
	}
	wantMessages(fx, "at once")
	for cut := range uint64(3) {
		fx.crash(cut)
		fx.wantVerified()
		fx.start(false)
		wantMessages(fx, fmt.Sprintf("after power cut %d", cut))
	}
	backup, _ := fx.backup()
	fx.node.Close()
	v := restoreFixture(t, crashfs.New(), backup)
	wantMessages(v, "from the backup")
	v.node.Close()
	v.wantVerified()
}

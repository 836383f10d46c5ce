package filter

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/probe"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

func TestPushResultsUpdateRecipientCache(t *testing.T) {
	withRecorder(t, func(c *fakeCluster, n *Recorder) {
		f := &Filter{recorder: n, pushResults: make(chan pushResult, maxPushResults)}
		h := host.Host{Rand: func(string) *rand.Rand { return nil }}
		f.verifier = probe.NewVerifier(probe.CalloutConfig{}, probe.VerifierDeps{Host: h, Metrics: metric.New()})
		ctx, cancel := context.WithCancel(context.Background())
		defer synctest.Wait()
		defer cancel()
		go f.processPushResults(ctx)
		expectStatus := func(to mail.Address, want learned.Status, replyText string) {
			t.Helper()
			time.Sleep(2 * time.Second)
			r, err := learned.Reader{R: c.db}.Recipient("jansen", to, now())
			if err != nil || r.Status() != want || r.Verification.ReplyText != replyText {
				t.Errorf("%s is %s: %+v, %v; want %s", to, r.Status(), r, err, want)
			}
		}
		accepted, unknown := mail.Reply{Code: 250, Text: "queued"}, mail.Reply{Code: 550, Text: "User unknown at mx.inside.example"}
		for range 10_000 { // overflows the queue, which must not block
			f.RecordPush("jansen", "anna@jansen.example", accepted)
		}
		f.RecordPush("jansen", "piet@jansen.example", unknown)
		expectStatus("anna@jansen.example", learned.Known, "")
		f.RecordPush("jansen", "piet@jansen.example", unknown)
		expectStatus("piet@jansen.example", learned.Unknown, "User unknown at …")
		if n := len(c.applied); n > 3 {
			t.Errorf("%d commands for two recipients", n)
		}
		f.RecordPush("jansen", "anna@jansen.example", unknown) // the user has been deleted
		expectStatus("anna@jansen.example", learned.Unknown, "User unknown at …")
		f.RecordPush("jansen", "anna@jansen.example", accepted)
		expectStatus("anna@jansen.example", learned.Known, "")

		f.RecordPush("jansen", "anna@jansen.example", mail.Reply{}) // a bounce without a probe
		f.RecordPush("jansen", "piet@jansen.example", mail.Reply{})
		expectStatus("anna@jansen.example", learned.Unverified, "")
		expectStatus("piet@jansen.example", learned.Unknown, "User unknown at …")
		f.RecordPush("jansen", "anna@jansen.example", accepted)
		expectStatus("anna@jansen.example", learned.Known, "")

		if err := f.recorder.RecordServer("jansen", "all.example", learned.CatchAll, ""); err != nil {
			t.Fatal(err)
		}
		for i := range 100 {
			f.RecordPush("jansen", mail.Address(fmt.Sprintf("%d@all.example", i)), accepted)
		}
		expectStatus("5@all.example", learned.Unverified, "")
	})
}

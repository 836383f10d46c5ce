package api

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/votes"
	"bsmtpd/mail"
)

// fakeFilter tags messages that contain "pills" and rejects messages that contain "setup.exe".
type fakeFilter struct {
	mu           sync.Mutex // guards samples
	samples      []string
	failTraining bool // Train records the sample but returns an error
}

func (*fakeFilter) Campaigns(votes.Query) ([]votes.Campaign, error) { return nil, nil }

func (*fakeFilter) DryRun(_ context.Context, q policy.DryRunRequest, text policy.Message) (policy.DryRunResult, error) {
	b, err := io.ReadAll(text.Open())
	if err != nil {
		return policy.DryRunResult{}, err
	}
	t := policy.DryRunResult{Client: policy.Client{Addr: netip.AddrPortFrom(q.Client, 0), Helo: q.Helo, From: "anna@else.example"}, To: q.To, Login: "jansen", FromHeader: []string{"from"}, Filtered: true,
		Steps: []policy.DryRunStep{{Name: "greylist", Rejection: &policy.Rejection{Code: 452, Status: mail.Status{4, 7, 1}, Text: "later", Detail: "never seen"}},
			{Name: "words", Duration: time.Millisecond, Findings: []policy.Finding{{Score: 6.04, Note: "its words"}}}}}
	if q.From != nil {
		t.Client.From, t.FromHeader = *q.From, nil
	}
	if strings.Contains(string(b), "pills") {
		t.Verdict, t.Score, t.Reason, t.PrependHeaders = policy.Tag, 6.04, "its words", "X-Spam-Flag: YES\r\n"
	}
	if strings.Contains(string(b), "setup.exe") { // the added headers apply only to other recipients' copies
		t.Verdict, t.Reply, t.PrependHeaders = policy.Reject, mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "no"}, "X-Spam-Flag: YES\r\n"
	}
	return t, nil
}

func (f *fakeFilter) Train(_ context.Context, sample policy.TrainRequest, text policy.Message) error {
	b, err := io.ReadAll(text.Open())
	if err != nil {
		return err
	}
	if strings.Contains(string(b), "Subject: empty") {
		return mail.Fail(mail.Invalid, "there is nothing to learn from it")
	}
	if sample.Undo && strings.Contains(string(b), "Subject: new") {
		return mail.Fail(mail.NotFound, "it was not taught")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.samples = append(f.samples, fmt.Sprintf("%s/%s by %s, %d", sample.Login, sample, sample.By, strings.Count(string(b), "pills")))
	if f.failTraining {
		return mail.Fail(mail.Invalid, "there is nothing to learn from it")
	}
	return nil
}

func TestFilterDryRunOnFiles(t *testing.T) {
	fx := newFixture(t)
	mbox := "From a Mon Jan  5 08:00:00 2026\nSubject: pills\n\nx\n\nFrom b Mon Jan  5 08:00:00 2026\nSubject: order\n\nx\n"
	got := collect(t, fx.admin.TestFilter(fx.ctx(), strings.NewReader(mbox), client.FilterTestOptions{To: "info@jansen.example", From: "<>", Client: "::ffff:192.0.2.7"}))
	if len(got) != 2 || got[0].Verdict != "tag" || got[0].Score != 6 || got[0].Reply != "452 4.7.1 later" || got[0].From != wire.NullSender || got[0].Client != "192.0.2.7" ||
		!slices.Equal(got[0].Stages[1].Found, []string{"its words"}) || got[1].Verdict != "accept" {
		t.Errorf("%+v", got)
	}
	got = collect(t, fx.admin.TestFilter(fx.ctx(), strings.NewReader("Subject: setup.exe\n\nx\n"), client.FilterTestOptions{To: "info@jansen.example"}))
	if len(got) != 1 || got[0].Answer != "550 5.7.1 no" || got[0].Fields != "" {
		t.Errorf("refused, and with fields: %+v", got)
	}
	for file, want := range map[string]string{"": "empty", "Dear Anna,\n": "expected a header"} {
		for _, err := range fx.admin.TestFilter(fx.ctx(), strings.NewReader(file), client.FilterTestOptions{}) {
			wantKind(t, err, mail.Invalid, want)
		}
	}
	for _, err := range fx.admin.TestFilter(fx.ctx(), strings.NewReader(mbox), client.FilterTestOptions{Client: "mail.example.net"}) {
		wantKind(t, err, mail.Invalid, "is not an IP address")
	}
}

func TestFilterTrainsOnFilesAndQueuedMail(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	p, err := fx.admin.TrainFilter(fx.ctx(), strings.NewReader("From a Mon Jan  5 08:00:00 2026\nSubject: pills\n\nx\n\nFrom b Mon Jan  5 08:00:00 2026\nSubject: empty\n\n"), "spam.mbox", client.TrainOptions{As: wire.Spam}, nil)
	if err != nil || p.Seen != 2 || p.Done != 1 || p.Failed != 1 || !strings.Contains(p.Errors[0], "nothing to learn") {
		t.Errorf("%+v, %v", p, err)
	}
	p, err = fx.admin.TrainFilter(fx.ctx(), strings.NewReader("From a Mon Jan  5 08:00:00 2026\nSubject: new\n\nx\n\nFrom b Mon Jan  5 08:00:00 2026\nSubject: pills\n\n"), "spam.mbox", client.TrainOptions{As: wire.Spam, Back: true}, nil)
	if err != nil || p.Seen != 2 || p.Done != 1 || p.Missing != 1 {
		t.Errorf("taken back: %+v, %v", p, err)
	}
	id := fx.enqueue("account/jansen", "a@else.example", "info@jansen.example", 100, 0)
	noError(t, fx.admin.TrainMessage(fx.ctx(), id, client.TrainOptions{As: wire.Ham, Account: "jansen", Back: true}))
	wantKind(t, fx.admin.TrainMessage(fx.ctx(), id, client.TrainOptions{As: wire.Ham, Account: "nobody"}), mail.NotFound, "nobody")
	wantKind(t, fx.admin.TrainMessage(fx.ctx(), "000000000000G", client.TrainOptions{As: wire.Ham}), mail.NotFound, "is not in the queue")
	if want := []string{"/spam: spam.mbox by admin.sock, 1", "/not spam: spam.mbox by admin.sock, 1", "jansen/not ham: message " + id + " by admin.sock, 0"}; !slices.Equal(fx.filter.samples, want) {
		t.Errorf("training samples = %q, want %q", fx.filter.samples, want)
	}
}

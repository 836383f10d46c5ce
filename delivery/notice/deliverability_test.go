package notice

import (
	"context"
	"io"
	"net/netip"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/ippool"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// outbox records queued notices.
type outbox struct {
	Queue
	notices  []string
	recorded []relay.RecordListings
}

func (o *outbox) Enqueue(_ context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error) {
	b, err := io.ReadAll(body)
	o.notices = append(o.notices, string(b))
	return spool.EnqueueResult{ID: 1}, err
}

func (o *outbox) commitListings(_ context.Context, c relay.RecordListings, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	o.recorded = append(o.recorded, c)
	if notice.Size != int64(len(body)) || (len(notice.Targets) > 0) != (len(body) > 0) {
		panic("the notice body does not match its envelope")
	}
	o.notices = append(o.notices, string(body))
	return spool.EnqueueResult{}, nil
}

func (o *outbox) commitSPFStatus(_ context.Context, c relay.RecordSPFStatus, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return o.commitListings(context.Background(), relay.RecordListings{Login: c.Login, Name: string(c.Domain)}, notice, body)
}

func TestSPFNoticeIncludesRecordToPublish(t *testing.T) {
	o := &outbox{}
	rcpts := Recipients{To: []spool.Target{{Queue: "mailbox/jansen", To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}
	n := &DeliverabilityNotifier{Hostname: "mx.provider.example", Owners: func(mail.Login) Recipients { return rcpts }, CommitSPFStatus: o.commitSPFStatus, Now: func() mail.Time { return 1_000_000 }}
	for _, problem := range []string{"publish this TXT record: v=spf1 ip4:192.0.2.25 -all", ""} {
		if err := n.NotifySPFStatus(t.Context(), "jansen", "jansen.example", problem); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{"Subject: Mail from jansen.example may be rejected\r\n", "\r\n    publish this TXT record: v=spf1 ip4:192.0.2.25 -all\r\n"} {
		if !strings.Contains(o.notices[0], want) {
			t.Errorf("the notice lacks %q:\n%s", want, o.notices[0])
		}
	}
	long := "v=spf1 include:_spf.provider.example ip4:192.0.2.25 ip4:198.51.100.0/24 mx:mail.jansen.example ~all"
	err := n.NotifySPFStatus(t.Context(), "jansen", "jansen.example", "the SPF record of jansen.example does not authorize this server; publish this TXT record: "+long)
	if last := o.notices[len(o.notices)-1]; err != nil || !strings.Contains(last, "\r\n    "+long+"\r\n") {
		t.Errorf("the record is no line that can be copied: %v\n%s", err, last)
	}
	if o.notices = o.notices[:2]; o.notices[1] != "" {
		t.Errorf("unexpected notice for a correct record: %q", o.notices)
	}
}

func TestBlocklistNotices(t *testing.T) {
	for locale, want := range map[mailgen.Locale][2]string{mailgen.English: {"on the following blocklists:", "returns to service automatically"}, mailgen.Dutch: {"op de volgende blokkeerlijsten:", "automatisch weer gebruikt"}} {
		o := &outbox{}
		rcpts := Recipients{Locale: locale, To: []spool.Target{{Queue: "mailbox/jansen", To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}
		n := &DeliverabilityNotifier{Hostname: "mx.provider.example", Queue: o, Provider: func() Recipients { return rcpts },
			Owners: func(mail.Login) Recipients { return rcpts }, CommitListings: o.commitListings, Now: func() mail.Time { return 1_000_000 }}
		if err := n.NotifyListings(t.Context(), relay.Client{Login: "jansen", Server: "192.0.2.10"}, []string{"zen.example", "bl.example"}); err != nil {
			t.Fatal(err)
		}
		if err := n.NotifySourceBlock(t.Context(), ippool.Status{Address: netip.MustParseAddr("192.0.2.25"), Reasons: []string{"a receiver blocked it: 550 5.7.1 {host} S3150"}}); err != nil {
			t.Fatal(err)
		}
		for i, detail := range []string{"    zen.example, bl.example\r\n", "    a receiver blocked it: 550 5.7.1 {host} S3150\r\n"} {
			text := strings.ReplaceAll(o.notices[i], "\r\n", " ")
			if !strings.Contains(text, want[i]) || !strings.Contains(o.notices[i], detail) || !strings.Contains(text, "To: <jansen@provider.example>") {
				t.Errorf("%s: the notice lacks %q or %q:\n%s", locale, want[i], detail, o.notices[i])
			}
		}
		if err := n.NotifyListings(t.Context(), relay.Client{Login: "jansen", Server: "192.0.2.10"}, nil); err != nil || o.notices[2] != "" || len(o.recorded) != 2 {
			t.Errorf("want no notice after delisting: %q, %v", o.notices[2], err)
		}
	}
}

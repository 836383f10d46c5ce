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

// outbox takes letters.
type outbox struct {
	Queue
	letters []string
	noted   []relay.RecordListings
}

func (o *outbox) Enqueue(_ context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error) {
	b, err := io.ReadAll(body)
	o.letters = append(o.letters, string(b))
	return spool.EnqueueResult{ID: 1}, err
}

func (o *outbox) note(_ context.Context, c relay.RecordListings, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	o.noted = append(o.noted, c)
	if letter.Size != int64(len(body)) || (len(letter.Targets) > 0) != (len(body) > 0) {
		panic("the letter and its envelope do not fit together")
	}
	o.letters = append(o.letters, string(body))
	return spool.EnqueueResult{}, nil
}

func (o *outbox) published(_ context.Context, c relay.RecordSPFStatus, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	return o.note(context.Background(), relay.RecordListings{Login: c.Login, Name: string(c.Domain)}, letter, body)
}

func TestACustomerHearsWhichRecordToPublish(t *testing.T) {
	o := &outbox{}
	people := People{To: []spool.Target{{Queue: "mailbox/jansen", To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}
	w := NewListed(ListedDeps{Hostname: "mx.provider.example", Owners: func(mail.Login) People { return people }, Published: o.published, Now: func() mail.Time { return 1_000_000 }})
	for _, says := range []string{"publish this TXT record: v=spf1 ip4:192.0.2.25 -all", ""} {
		if err := w.Unpublished(t.Context(), "jansen", "jansen.example", says); err != nil {
			t.Fatal(err)
		}
	}
	for _, words := range []string{"Subject: Mail from jansen.example may be rejected\r\n", "\r\n    publish this TXT record: v=spf1 ip4:192.0.2.25 -all\r\n"} {
		if !strings.Contains(o.letters[0], words) {
			t.Errorf("the letter lacks %q:\n%s", words, o.letters[0])
		}
	}
	long := "v=spf1 include:_spf.provider.example ip4:192.0.2.25 ip4:198.51.100.0/24 mx:mail.jansen.example ~all"
	err := w.Unpublished(t.Context(), "jansen", "jansen.example", "the SPF record of jansen.example does not authorize this server; publish this TXT record: "+long)
	if last := o.letters[len(o.letters)-1]; err != nil || !strings.Contains(last, "\r\n    "+long+"\r\n") {
		t.Errorf("the record is no line that can be copied: %v\n%s", err, last)
	}
	if o.letters = o.letters[:2]; o.letters[1] != "" {
		t.Errorf("that the record is right is worth no letter: %q", o.letters)
	}
}

func TestLettersAboutBlockLists(t *testing.T) {
	for locale, want := range map[mailgen.Locale][2]string{mailgen.English: {"on the following blocklists:", "returns to service automatically"}, mailgen.Dutch: {"op de volgende blokkeerlijsten:", "automatisch weer gebruikt"}} {
		o := &outbox{}
		people := People{Locale: locale, To: []spool.Target{{Queue: "mailbox/jansen", To: []mail.Recipient{{Address: "jansen@provider.example"}}}}}
		w := NewListed(ListedDeps{Hostname: "mx.provider.example", Queue: o, Operator: func() People { return people },
			Owners: func(mail.Login) People { return people }, Note: o.note, Now: func() mail.Time { return 1_000_000 }})
		if err := w.Customer(t.Context(), relay.Client{Login: "jansen", Server: "192.0.2.10"}, []string{"zen.example", "bl.example"}); err != nil {
			t.Fatal(err)
		}
		if err := w.Exit(t.Context(), ippool.Status{Address: netip.MustParseAddr("192.0.2.25"), Why: []string{"a receiver blocked it: 550 5.7.1 {host} S3150"}}); err != nil {
			t.Fatal(err)
		}
		for i, more := range []string{"    zen.example, bl.example\r\n", "    a receiver blocked it: 550 5.7.1 {host} S3150\r\n"} {
			text := strings.ReplaceAll(o.letters[i], "\r\n", " ")
			if !strings.Contains(text, want[i]) || !strings.Contains(o.letters[i], more) || !strings.Contains(text, "To: <jansen@provider.example>") {
				t.Errorf("%s: the letter lacks %q or %q:\n%s", locale, want[i], more, o.letters[i])
			}
		}
		if err := w.Customer(t.Context(), relay.Client{Login: "jansen", Server: "192.0.2.10"}, nil); err != nil || o.letters[2] != "" || len(o.noted) != 2 {
			t.Errorf("that a server was taken off is worth no letter: %q, %v", o.letters[2], err)
		}
	}
}

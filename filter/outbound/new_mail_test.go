package outbound_test

import (
	"context"
	"io"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// allSpam is a filter that tags every message. It is spam unless it is a report.
type allSpam struct{}

func (allSpam) UnavailableScanner() string { return "" }

func (allSpam) ScanOutbound(_ context.Context, _ policy.Client, _ mail.Login, _ []mail.Address, msg policy.Message) (policy.OutboundResult, error) {
	if text, err := io.ReadAll(msg.Open()); err != nil || strings.Contains(string(text), "multipart/report") {
		return policy.OutboundResult{Verdict: policy.Tag}, err
	}
	return policy.OutboundResult{Verdict: policy.Tag, Spam: []byte("text")}, nil
}

func TestWhichMailCountsTowardASpamRun(t *testing.T) {
	fx := newFixture(t)
	protocol := 0
	fx.deps.Filter = allSpam{}
	fx.deps.Protocol = func() (int, error) { return protocol, nil }
	fx.start()
	jansen := relay.Client{Login: "jansen"}
	const known, unknown = mail.Address("anna@else.example"), mail.Address("bram@else.example")
	fx.apply(func(tx kv.Tx) error {
		_, err := (&relay.Submission{Client: jansen, Correspondents: []relay.CorrespondentID{relay.CorrespondentIDOf(known)}}).Charge(tx, fx.now(), 1)
		return err
	})
	for name, c := range map[string]struct {
		from     mail.Address
		to       []mail.Address
		header   string
		protocol int
		counts   bool
	}{
		"a foreign sender":           {"win@bonus.example", []mail.Address{unknown}, "", 26, true},
		"a known recipient":          {"win@bonus.example", []mail.Address{known}, "", 26, false},
		"a known and a new one":      {"win@bonus.example", []mail.Address{known, unknown}, "", 26, true},
		"a bounce":                   {mail.Null, []mail.Address{unknown}, "Content-Type: multipart/report; boundary=b\r\n", 26, false},
		"spam with a null sender":    {mail.Null, []mail.Address{unknown}, "Auto-Submitted: auto-generated\r\n", 26, true},
		"before the upgrade is over": {"win@bonus.example", []mail.Address{unknown}, "", 25, false},
	} {
		protocol = c.protocol
		data := c.header + "From: win@bonus.example\r\n\r\nhi\r\n"
		msg := policy.Message{Open: func() io.Reader { return strings.NewReader(data) }, Size: int64(len(data))}
		out, err := fx.checker.CheckMessage(t.Context(), relay.Envelope{Client: jansen, From: c.from, To: c.to}, msg)
		s := out.Submission
		if err != nil || (s.NewMail != nil) != c.counts {
			t.Errorf("%s: %+v, %v", name, s.NewMail, err)
		}
		if !c.counts && s.Correspondents != nil {
			t.Errorf("%s: the recipients of spam would become known", name)
		}
	}
}

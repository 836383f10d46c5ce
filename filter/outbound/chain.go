package outbound

import (
	"context"
	"strings"

	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// A customer's message passes the desk in this order. Each step may refuse it.

// atMail are asked when the sender is named.
var atMail = []struct {
	name string
	ask  func(*visit, context.Context) error
}{
	{"account", (*visit).open},  // a closed account sends nothing
	{"limits", (*visit).begin},  // nor does an unsafe server
	{"spf", (*visit).published}, // does his domain say that we send its mail?
}

// atRcpt are asked for each recipient elsewhere.
var atRcpt = []struct {
	name string
	ask  func(*visit, context.Context, mail.Address) error
}{
	{"case", (*visit).cleared},     // not while his server is an open relay, or abused
	{"domain", (*visit).reachable}, // is there a server?
	{"checked", (*visit).checked},  // while no engine is missing
	{"limits", (*visit).name},      // how much and how many, and whom a suspect server knows
}

// atData look at the whole message. What they add to it stands before the step that signs it.
var atData = []struct {
	name string
	look func(*visit, context.Context) error
}{
	{"author", (*visit).author},   // whose name it bears
	{"scanned", (*visit).scanned}, // viruses and spam
	{"limits", (*visit).count},    // for how much it counts
	{"missing", (*visit).missing}, // what mail programs forget, and large receivers want
	{"signed", (*visit).signed},   // DKIM: all that will leave
	{"tls", (*visit).wishes},      // whether its sender wants it to arrive at any price
	{"answers", (*visit).answers}, // who hears when it fails
}

// visit is one message on its way through the desk.
type visit struct {
	desk   *Desk
	set    *Config
	letter relay.Envelope
	size   int64

	text   policy.Text
	header mimeparse.Header
	fields strings.Builder // that go in front of it
	sent   relay.Submission
	tls    mail.TLS
	lost   bool // no answer reaches its sender

	authors ownership.Authors
	unowned ownership.Authors // no signature may be aligned with these
}

// Message looks at the whole message, and says what goes out.
func (d *Desk) Message(ctx context.Context, l relay.Envelope, text policy.Text) (relay.OutboundResult, error) {
	v := &visit{desk: d, set: d.set.Load(), letter: l, size: text.Size, text: text}
	v.header = mimeparse.Open(text.Open(), mimeparse.Primary).Header
	if text.Ours < len(v.header) {
		v.header = v.header[text.Ours:]
	}
	v.sent = relay.Submission{Client: l.Client, Recipients: len(l.To)}
	for _, step := range atData {
		if err := step.look(v, ctx); err != nil {
			return relay.OutboundResult{}, err
		}
	}
	return relay.OutboundResult{PrependHeaders: v.fields.String(), TLS: v.tls, Submission: v.sent, UnroutableSender: v.lost}, nil
}

// refuse makes a refusal; reason is a word for metrics, why for the log alone.
func refuse(reason string, code int, status mail.Status, text, why string) error {
	return &policy.Refusal{Reply: mail.Reply{Code: code, Status: status, Text: text}, Reason: reason, Why: why}
}

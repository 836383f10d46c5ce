package outbound_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/filter/outbound"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// complaintStore applies complaints to a fixture's state, unless err is set.
type complaintStore struct {
	fx  *fixture
	err error
}

func (s *complaintStore) ProposeCommand(_ context.Context, req command.Request) (changes any, err error) {
	if err = s.err; err == nil {
		s.fx.apply(func(tx kv.Tx) error {
			changes, err = req.Command().(relay.RecordComplaint).Apply(tx, s.fx.now())
			return nil
		})
	}
	return changes, err
}

func newFeedbackFixture(t *testing.T) (*fixture, *complaintStore, *outbound.FeedbackLoop) {
	fx := newFixture(t)
	fx.cfg.Complaints = outbound.ComplaintsConfig{Address: "fbl@provider.example", Reporters: []string{"fbl.isp.example", "Staff@webmail.example"}}
	fx.start()
	fx.register("jansen", "jansen.example")
	fx.apply(func(tx kv.Tx) error {
		_, err := relay.PutSRSKey{Secret: []byte("the secret for SRS")}.Apply(tx, fx.now())
		return err
	})
	store := &complaintStore{fx: fx}
	return fx, store, fx.checker.NewFeedbackLoop(store)
}

const offer = "From: <info@jansen.example>\r\nMessage-ID: <1@jansen.example>\r\nDate: Mon, 21 Dec 2026 11:00:00 +0000\r\n\r\nbuy now\r\n"

func feedbackReport(from, kind, original string) policy.Message {
	text := "From: " + from + "\r\nContent-Type: multipart/report; boundary=b\r\n\r\n--b\r\nContent-Type: message/feedback-report\r\n\r\nFeedback-Type: " + kind +
		"\r\n\r\n--b\r\nContent-Type: message/rfc822\r\n\r\n" + original + "\r\n--b--\r\n"
	return policy.Message{Open: func() io.Reader { return strings.NewReader(text) }}
}

func authenticated(d mail.Domain) func() (policy.AuthResult, error) {
	return func() (policy.AuthResult, error) { return policy.AuthResult{Authors: []mail.Domain{d}}, nil }
}

func TestOnlyAGenuineComplaintCounts(t *testing.T) {
	fx, _, loop := newFeedbackFixture(t)
	sent := fx.mustSend(offer)
	forged := relay.FeedbackID{Client: relay.Client{Login: "jansen"}, Submitted: fx.now()}.Header([]byte("a guessed secret"), [12]byte{})
	for _, c := range []struct {
		from, kind, original string
		authenticated        mail.Domain
		want                 string
	}{
		{"anna@webmail.example", "abuse", sent, "webmail.example", "unknown-reporter"},
		{"a@notfbl.isp.example", "abuse", sent, "notfbl.isp.example", "unknown-reporter"},
		{`"staff@webmail.example" <anna@webmail.example>`, "abuse", sent, "webmail.example", "unknown-reporter"},
		{"staff@webmail.example, anna@webmail.example", "abuse", sent, "webmail.example", "unknown-reporter"},
		{"staff@webmail.example", "abuse", sent, "else.example", "unauthenticated"},
		{"staff@webmail.example", "not-spam", sent, "webmail.example", "not-a-complaint"},
		{"staff@webmail.example", "abuse", forged + offer, "webmail.example", "untraced"},
		{"staff@webmail.example", "abuse", forged + sent, "webmail.example", "counted"},
		{"Reports <a@eu.fbl.isp.example>", "abuse", sent, "eu.fbl.isp.example", "duplicate"},
	} {
		fx.log.Reset()
		genuine, err := loop.ReadComplaint(t.Context(), feedbackReport(c.from, c.kind, c.original), authenticated(c.authenticated))
		if err != nil || !strings.Contains(fx.log.String(), "result="+c.want+" ") || genuine == (c.want == "unknown-reporter" || c.want == "unauthenticated") {
			t.Errorf("from %s: genuine %v, error %v, log %q; want %s", c.from, genuine, err, fx.log.String(), c.want)
		}
	}
	rep, err := fx.deps.Relay.Reputation(relay.Client{Login: "jansen"})
	if err != nil || rep == nil || rep.Complaints(fx.now()) != 1 || rep.Evidence[0].Detail != "webmail.example <1@jansen.example>" {
		t.Errorf("%+v, %v", rep, err)
	}
}

func TestComplaintIsDeferredOnlyIfARetryMayCountIt(t *testing.T) {
	fx, store, loop := newFeedbackFixture(t)
	report := feedbackReport("staff@webmail.example", "abuse", fx.mustSend(offer))
	_, err := loop.ReadComplaint(t.Context(), report, func() (policy.AuthResult, error) { return policy.AuthResult{TempError: true}, nil })
	if r := (*policy.Rejection)(nil); !errors.As(err, &r) || r.Permanent() {
		t.Errorf("after a DNS failure: %v", err)
	}
	for kind, deferred := range map[mail.Kind]bool{mail.Unavailable: true, mail.NotFound: false} {
		store.err = mail.Fail(kind, "not now")
		if _, err := loop.ReadComplaint(t.Context(), report, authenticated("webmail.example")); (err != nil) != deferred {
			t.Errorf("after an error of kind %s: %v", kind, err)
		}
	}
}

// A customer can make any message look like a bounce or like forwarded mail, and put another customer's ID in it.
func TestComplaintIsTracedToTheSubmitterOfAnyMessage(t *testing.T) {
	fx, _, loop := newFeedbackFixture(t)
	key := policy.Key{Number: 1, Secret: []byte("the secret for summaries")}
	fx.apply(func(tx kv.Tx) error { _, err := policy.PutKey{Secret: key.Secret}.Apply(tx, fx.now()); return err })
	copied := relay.FeedbackID{Client: relay.Client{Login: "piet"}, Submitted: fx.now()}.Header([]byte("the secret for SRS"), [12]byte{})
	summary := policy.Summary{At: fx.now()}.Header(key, policy.MessageIdentity{From: "anna@else.example"})
	for sender, text := range map[mail.Address]string{
		mail.Null:             copied + offer,
		"info@jansen.example": copied + summary + "From: anna@else.example\r\n\r\nbuy now\r\n",
	} {
		env := relay.Envelope{Client: relay.Client{Login: "jansen"}, From: sender, To: []mail.Address{"bert@else.example"}}
		out, err := fx.checker.CheckMessage(t.Context(), env, policy.Message{Open: func() io.Reader { return strings.NewReader(text) }, Size: int64(len(text))})
		if err != nil {
			t.Fatal(err)
		}
		fx.log.Reset()
		_, err = loop.ReadComplaint(t.Context(), feedbackReport("staff@webmail.example", "abuse", out.PrependHeaders+text), authenticated("webmail.example"))
		if err != nil || !strings.Contains(fx.log.String(), "server=jansen") {
			t.Errorf("from <%s>: error %v, log %q", sender, err, fx.log.String())
		}
	}
}

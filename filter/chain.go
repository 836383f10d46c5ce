package filter

import (
	"context"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// A message passes the filter in this order. Before the greeting there is Filter.Connect.

// atMail are asked when the sender is named.
var atMail = []struct {
	name string
	ask  func(*Visit, context.Context) error
}{
	{"rate", (*Visit).rated},        // too many messages from one address
	{"outlawed", (*Visit).outlawed}, // blocked for everybody, whatever a customer says
}

// atRcpt are asked for each recipient. What is filtered is for those who have the filter, and a
// server of their own.
var atRcpt = []struct {
	name     string
	filtered bool
	ask      func(*Visit, context.Context, *addressee) error
}{
	{"blocked", false, (*Visit).blocked},    // by the provider or the customer, or by DNS block lists
	{"recipient", true, (*Visit).exists},    // at the customer's server
	{"greylist", true, (*Visit).greylisted}, // servers that nobody knows come again
	{"checked", false, (*Visit).checked},    // while no engine is missing
}

// atData look at the whole message. What none of them may overrule stands before the lists.
var atData = []struct {
	name string
	look func(*look, context.Context)
}{
	{"reading", (*look).read},        // what its recipients' programs would show
	{"proof", (*look).proof},         // SPF, DKIM, DMARC, ARC
	{"engines", (*look).engines},     // viruses, and what spam filters say
	{"structure", (*look).structure}, // what cannot be read is not clean
	{"files", (*look).files},         // programs, macros, and what nobody can look into
	{"spoofing", (*look).spoofing},   // the recipient's own domain as author
	{"words", (*look).words},         // the classifier, where no engine gives a score
	{"lists", (*look).lists},         // whom the customer allows
}

// Sender may refuse the message for who sends it.
func (v *Visit) Sender(ctx context.Context) error {
	for _, step := range atMail {
		if err := v.step(step.name, func() error { return step.ask(v, ctx) }); err != nil {
			return err
		}
	}
	return nil
}

// Recipient may refuse the message for whom it is; d is a customer. Who is let pass is one of
// those for whom Message answers.
func (v *Visit) Recipient(ctx context.Context, to mail.Address, d directory.Destination) error {
	who := addressee{to: to, domain: to.Domain(), account: d.Account, passed: d.Forwarded || d.InMailbox(), exempt: d.Configured, changed: d.Account.Changed}
	if d.Domain != nil {
		who.changed = max(who.changed, d.Domain.Changed)
	}
	if d.Account.Filtered {
		rules, err := v.f.rulesOf(d)
		if err != nil {
			return fmt.Errorf("read filter settings of %s: %w", d.Account.Login, err)
		}
		if !rules.Off {
			who.rules = rules
		}
	}
	for _, step := range atRcpt {
		if step.filtered && (who.rules == nil || d.Kind != directory.Customer || to.IsOffice()) { // nobody who complains has to wait
			continue
		}
		if err := v.step(step.name, func() error { return step.ask(v, ctx, &who) }); err != nil {
			return err
		}
	}
	if who.rules == nil && d.Kind == directory.Customer && !who.passed && !to.IsOffice() {
		if err := v.onRecipientList(ctx, &who); err != nil {
			return err
		}
	}
	v.to = append(v.to, who)
	return nil
}

// Message says what becomes of the message for each of its recipients, in their order. All of
// them were let pass by Recipient; not all whom that let pass must be among them.
func (v *Visit) Message(ctx context.Context, to []mail.Address, text policy.Text) ([]policy.Outcome, error) {
	if err := v.only(to); err != nil {
		return nil, err
	}
	l := &look{Visit: v, text: text, own: make([][]policy.Finding, len(v.to))}
	for _, stage := range atData {
		l.stage(stage.name, func() { stage.look(l, ctx) })
	}
	if l.err != nil {
		return nil, l.err
	}
	return l.outcomes()
}

package queues

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestReleaseToMailboxDomain(t *testing.T) {
	for owner, want := range map[mail.Login]spool.QueueName{"jansen": "mailbox/jansen", "piet": "account/jansen"} {
		d := directory.Destination{Kind: directory.Customer, Domain: &directory.Domain{Login: owner, Kind: directory.KindMailbox}}
		if got := ownQueue("jansen", nil, d); got != want {
			t.Errorf("the domain is %s's, and it goes to %s", owner, got)
		}
	}
}

func TestMergedPlansKeepTheirOwnCopies(t *testing.T) {
	plan := func(from, to mail.Address) *forwardPlan {
		target := spool.Target{Queue: "out/home.example", To: []mail.Recipient{{Address: "both@home.example"}, {Address: to}}}
		return &forwardPlan{targets: []spool.Target{target}, copies: []spool.Copy{{From: from}}}
	}
	p := plan("a@school.example", "a@home.example")
	p.merge(plan("b@school.example", "b@home.example"))
	if len(p.targets) != 2 || !p.hasTarget("out/home.example", "b@home.example") {
		t.Errorf("the targets are %+v", p.targets)
	}
}

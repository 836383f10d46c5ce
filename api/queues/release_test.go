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

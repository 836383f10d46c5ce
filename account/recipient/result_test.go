package recipient

import (
	"fmt"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

func TestUserWhoOnlyForwardsGetsMailThatStaysWithinTheAccount(t *testing.T) {
	school := &directory.Account{Login: "school"}
	user := func(name mail.Login) relay.Target {
		return relay.Target{To: mail.Address(name + "@school.example"),
			Destination: directory.Destination{Kind: directory.Customer, Account: school, User: &directory.Account{Login: name}}}
	}
	team := Result{Address: "team@school.example", Kind: directory.Customer, Account: school,
		Expansion: &relay.Expansion{Targets: []relay.Target{{To: "anna@world.example"}, user("bob")}, Users: []relay.Target{user("anna")}}}
	within := team.WithinAccount()
	if got := fmt.Sprint(within.Record().Skipped); got != "[anna@world.example]" {
		t.Errorf("skipped: %s", got)
	}
	var queues []string
	for _, target := range within.Targets() {
		queues = append(queues, string(target.Queue))
	}
	if got := fmt.Sprint(queues); got != "[mailbox/bob mailbox/anna]" {
		t.Errorf("the mail goes to %s", got)
	}
}

func TestForwardRecordsItsAddressWithTheRightType(t *testing.T) {
	for address, want := range map[mail.Address]string{"mueller@firm.example": "rfc822;", "müller@firm.example": "utf-8;"} {
		res := Result{Address: address, Expansion: &relay.Expansion{Targets: []relay.Target{{To: "anna@world.example"}}}}
		if got := res.Deliveries(mail.Recipient{})[0].To.Original; got != want+string(address) {
			t.Errorf("ORCPT is %s", got)
		}
	}
}

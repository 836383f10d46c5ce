package machine

import (
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

func domainOfKind(name mail.Domain, kind directory.DomainKind, addresses ...string) directory.PutDomains {
	return directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: name, Login: "anna", Kind: kind, Addresses: addresses}}}}
}

func TestOnlyDomainsThatAreNotPushedWaitForOlderBuilds(t *testing.T) {
	pushed, mailbox := domainOfKind("a.example", directory.KindPush), domainOfKind("a.example", directory.KindMailbox)
	if err := CheckProposal(pushed, 1, "old"); err != nil || payloadVersion(KindOf(pushed), pushed) != 1 {
		t.Errorf("a pushed domain is not what it was: %v", err)
	}
	if CheckProposal(mailbox, 10, "old") == nil || CheckProposal(mailbox, 11, "new") != nil || payloadVersion(KindOf(mailbox), mailbox) != 2 {
		t.Error("a mailbox domain must require protocol version 11 and payload version 2")
	}
}

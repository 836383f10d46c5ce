package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

func domainOfKind(name mail.Domain, kind directory.DomainKind, addresses ...string) directory.PutDomains {
	return directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: name, Login: "anna", Kind: kind, Addresses: addresses}}}}
}

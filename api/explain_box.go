package api

import (
	"fmt"
	"slices"

	"bsmtpd/api/wire"
	"bsmtpd/directory"
	"bsmtpd/mail"
)

// pushedOf are those of some domains whose mail goes to a server.
func pushedOf(domains []directory.Domain) []directory.Domain {
	return slices.DeleteFunc(slices.Clone(domains), func(d directory.Domain) bool { return !d.Pushed() })
}

// onlyBoxes reports the domains of an account that needs no server.
func onlyBoxes(domains []directory.Domain) bool {
	return len(domains) > 0 && len(pushedOf(domains)) == 0
}

// checkBox stands in the place of checkRoute where nothing is pushed.
func checkBox(d *directory.Domain) wire.Check {
	whose := "every address"
	if d.Kind == directory.KindBox {
		whose = fmt.Sprintf("the addresses on its list (%d), the login and its aliases, postmaster and abuse", len(d.Addresses))
	}
	return verdict("mailbox", wire.OK, "", "mail for %s is kept in the mailbox of account %s", whose, d.Login)
}

// collects stands in the place of all checks of the way to a server.
func (e *explaining) collects() wire.Check {
	return verdict("mailbox", wire.OK, "", "all mail is kept in the mailbox until it is collected; no server is needed")
}

// notInBox is nobodyAt for a domain that is not pushed.
func (s *Server) notInBox(to mail.Address, dest directory.Destination) (*nobody, error) {
	if way, err := s.deps.Node.Relay().Way(s.deps.Node.Directory(), to, dest); err != nil || way != nil || dest.Takes(to) {
		return nil, err
	}
	return &nobody{to, true, fmt.Sprintf("mail for %s is refused: %s is a box, and this address is not on its list", to, dest.Domain.Name),
		fmt.Sprintf("if there is such an address: bsmtpd domain set %s --add-address %s", dest.Domain.Name, to.Local())}, nil
}

package sender

import (
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"bsmtpd/mail"
)

// Domain is a sender's domain with the result of looking it up.
type Domain struct {
	Name   mail.Domain
	Status DomainStatus
}

// DomainStatus says whether a domain can receive mail.
type DomainStatus uint8

// The statuses, in order of increasing suspicion.
const (
	DomainUnknown  DomainStatus = iota // not looked up, or the lookup failed
	DomainOK                           // it has an MX or address record
	DomainNoServer                     // it exists, but has neither
	DomainNullMX                       // it declares that it accepts no mail (RFC 7505)
	DomainMissing                      // it does not exist
)

// Reverse is the result of looking up a client's name.
type Reverse struct {
	Name   string // set if the status is ReverseConfirmed
	Status ReverseStatus
}

// ReverseStatus is the result of a forward-confirmed reverse DNS check (RFC 8601 section 3).
type ReverseStatus uint8

// The statuses.
const (
	ReverseUnknown     ReverseStatus = iota // not looked up, or a lookup failed
	ReverseConfirmed                        // a PTR name resolves to the client's address
	ReverseUnconfirmed                      // no PTR name does
	ReverseMissing                          // there is no PTR record
)

// Organization returns the domain that the owner of d has registered, such as example.co.uk for news.example.co.uk.
func Organization(d mail.Domain) mail.Domain {
	org, err := publicsuffix.EffectiveTLDPlusOne(string(d))
	if err != nil {
		return d
	}
	return mail.Domain(org)
}

// Mailbox providers at which anybody can get an address. Those in sharedNames have a domain in many countries.
var (
	sharedNames   = strings.Fields("aol gmx hotmail live outlook yahoo yandex")
	sharedDomains = strings.Fields(`gmail.com googlemail.com msn.com onmicrosoft.com icloud.com me.com mac.com ymail.com
		proton.me protonmail.com pm.me tuta.com tutanota.com zoho.com zohomail.com fastmail.com mail.com email.com
		mail.ru qq.com 163.com 126.com naver.com comcast.net att.net btinternet.com
		web.de t-online.de freenet.de posteo.de mailbox.org orange.fr free.fr laposte.net libero.it seznam.cz wp.pl
		ziggo.nl kpnmail.nl planet.nl hetnet.nl home.nl xs4all.nl telenet.be skynet.be`)
)

// IsShared reports whether an organizational domain belongs to a well-known public mailbox provider. One user's mail
// says nothing about the others, so such a domain has no reputation.
func IsShared(org mail.Domain) bool {
	name, _, _ := strings.Cut(string(org), ".")
	return slices.Contains(sharedNames, name) || slices.Contains(sharedDomains, string(org))
}

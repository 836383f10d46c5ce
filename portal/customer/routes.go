// Package customer serves the portal pages about one account: its domains, mail, quarantine, filter and settings.
// Customers see them under /my, and partners and staff under /as/LOGIN. Their text comes from the message catalogs.
package customer

import (
	"bsmtpd/api/client"
	"bsmtpd/portal/web"
)

// Register adds the customer and partner pages.
func Register(s *web.Site) {
	s.Mux.HandleFunc("GET /partner", s.RequireLogin(partner))
	s.HandleOwner("GET /{$}", customerHome)
	s.HandleOwner("POST /try", customerTry)
	s.HandleOwner("GET /domains", customerDomains)
	s.HandleOwner("GET /domains/{domain}", customerDomain)
	mailPages(s)
	mirrorPages(s)
	s.HandleOwner("GET /history", customerHistory)
	s.HandleOwner("GET /history/{id}", customerWay)
	s.HandleCustomer("GET /quarantine", customerQuarantine)
	s.HandleCustomer("POST /quarantine", customerJudge)
	s.HandleCustomer("GET /quarantine/{id}", customerKept)
	s.HandleOwner("GET /quarantine/back", customerBackPage)
	s.HandleOwner("POST /quarantine/back", customerBack)
	s.HandleOwner("GET /filter", customerFilter)
	s.HandleOwner("POST /filter", customerSetFilter)
	s.HandleOwner("GET /senders", customerSenders)
	s.HandleOwner("POST /senders", customerPutSender)
	s.HandleOwner("GET /sending", customerSending)
	s.HandleOwner("POST /sending/secret", customerSecret)
	customerPort25Pages(s)
	s.HandleOwner("GET /setup", customerSetup)
	s.HandleOwner("GET /usage", customerUsage)
	s.HandleOwner("GET /settings", customerSettings)
	s.HandleOwner("POST /settings", customerSetContact)
	s.HandleOwner("POST /route", customerSetRoute)
	s.HandleOwner("GET /order", customerOrderPage)
	s.HandleOwner("POST /order", customerOrder)
	s.HandleOwner("GET /trail", customerTrail)
	s.HandleOwner("GET /domains/{domain}/addresses", customerAddresses)
	s.HandleOwner("POST /domains/{domain}/addresses", customerSetAddresses)
}

// listOf chooses the account's own entries in the lists of senders.
func listOf(v *web.Request) client.ListFilter { return client.ListFilter{Account: string(v.Login())} }

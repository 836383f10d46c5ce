// Package customer serves the portal pages about one account: its domains, mail, quarantine, filter and settings.
// Customers see them under /my, and partners and staff under /as/LOGIN. Their text comes from the message catalogs.
package customer

import (
	"bsmtpd/api/client"
	"bsmtpd/portal/web"
)

// Register adds the customer and partner pages.
func Register(s *web.Site) {
	s.Mux.HandleFunc("GET /partner", s.RequireLogin(showPartner))
	s.HandleOwner("GET /{$}", showHome)
	s.HandleOwner("POST /try", retryDelivery)
	s.HandleOwner("GET /domains", showDomains)
	s.HandleOwner("GET /domains/{domain}", showDomain)
	registerWebmail(s)
	registerMirror(s)
	s.HandleUser("GET /history", showHistory)
	s.HandleUser("GET /history/{id}", showTimeline)
	s.HandleUser("POST /history/{id}/report", reportMessage)
	s.HandleOwner("POST /history/{id}/delete", deleteVirus)
	s.HandleCustomer("GET /quarantine", showQuarantine)
	s.HandleCustomer("POST /quarantine", actOnQuarantine)
	s.HandleCustomer("GET /quarantine/{id}", showQuarantinedMessage)
	s.HandleOwner("GET /quarantine/back", showRestore)
	s.HandleOwner("POST /quarantine/back", restoreQuarantined)
	s.HandleUser("GET /forward", showForward)
	s.HandleUser("POST /forward", updateForward)
	s.HandleOwner("GET /filter", showFilter)
	s.HandleOwner("POST /filter", updateFilter)
	s.HandleOwner("GET /senders", showSenders)
	s.HandleOwner("POST /senders", updateSenders)
	registerSending(s)
	registerPort25(s)
	s.HandleOwner("GET /setup", showSetup)
	s.HandleOwner("GET /usage", showUsage)
	s.HandleOwner("GET /settings", showSettings)
	s.HandleOwner("POST /settings", updateSettings)
	s.HandleOwner("GET /route", web.RequireOperation("set-account-route", showRoute))
	s.HandleOwner("POST /route", updateRoute)
	s.HandleOwner("GET /order", showOrder)
	s.HandleOwner("POST /order", placeOrder)
	s.HandleOwner("GET /trail", showAudit)
	s.HandleOwner("GET /domains/{domain}/addresses", showRecipients)
	s.HandleOwner("POST /domains/{domain}/addresses", updateRecipients)
	s.HandleOwner("GET /domains/{domain}/ldap", showLDAP)
	s.HandleOwner("POST /domains/{domain}/ldap", updateLDAP)
}

// accountListFilter returns a filter for the account's own allowlist and blocklist entries.
func accountListFilter(req *web.Request) client.ListFilter {
	return client.ListFilter{Account: string(req.Login())}
}

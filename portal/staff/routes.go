// Package staff serves the portal pages for operators and the help desk: the dashboard, queues, customers, rules,
// users and the cluster. These pages are in English only. Each subject has a file with its handlers and view types.
package staff

import "bsmtpd/portal/web"

// Register adds all staff pages except [Dashboard], whose path is shared with other roles.
func Register(s *web.Site) {
	registerMail(s)
	registerUsers(s)
	registerCustomers(s)
	registerAccount(s)
	registerAccess(s)
	registerDomains(s)
	registerDNS(s)
	registerRelay(s)
	registerPort25(s)
	registerHistory(s)
	registerQuarantine(s)
	registerListsAndSuspensions(s)
	registerOperatorRules(s)
	registerCluster(s)
	registerSourceIPs(s)
	registerSMTPSessions(s)
	registerAudit(s)
}

// Package staff serves the portal pages for operators and the help desk: the dashboard, queues, customers, rules,
// users and the cluster. These pages are in English only. Each subject has a file with its handlers and view types.
package staff

import "bsmtpd/portal/web"

// Register adds all staff pages except [Dashboard], whose path is shared with other roles.
func Register(s *web.Site) {
	todayPages(s)
	peoplePages(s)
	customersPages(s)
	accountPages(s)
	accessPages(s)
	domainPages(s)
	dnsPages(s)
	relayPages(s)
	port25Pages(s)
	historyPages(s)
	keptPages(s)
	rulesPages(s)
	rulebookPages(s)
	nodesPages(s)
	sourcesPages(s)
	livePages(s)
	auditPages(s)
}

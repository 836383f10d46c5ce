// Package api serves the HTTP API, which the command line, login hooks and the portal use. The
// admin socket grants full rights; TCP clients authenticate with bearer tokens. Server runs the listeners,
// authenticates callers and connects the handlers, which are in one sub-package for each group of resources.
//
// Sub-packages:
//
//	accounts    accounts, domains, their settings, import and export, and the audit log
//	backups     jobs on backup repositories
//	objects     object storage
//	client      Go client
//	diagnose    status, overview, explanations, setup advice, search and route tests
//	domaindns   DNS checks and monitoring of customer domains
//	endpoint    registration, caller identity, authorization rules, errors and streaming, for all handlers
//	filtering   allow and block lists, operator rules, filter tests and training
//	finding     the results of diagnostic checks, and the catalog that words them
//	historyview history entries as text and CSV, for the command line and the portal
//	identity    portal sessions, users and passwords
//	inboxlinks  the links of emergency inboxes
//	lineaccess  port 25 access and login events
//	mailcopy    mailbox import and export
//	mailview    renders and composes messages for webmail
//	mirrors     encrypted copies of mail
//	moves       moving accounts between clusters
//	nodes       cluster administration and SMTP session tracing
//	queues      queues, messages, the quarantine and delivery suspensions
//	sending     relay servers, forwards, DKIM keys and usage
//	topology    the provider's MX hosts and source IPs
//	tracking    message history, event feeds and webhooks
//	webmail     folders, and reading and sending mail
//	wire        request and response types, which any package may import
package api

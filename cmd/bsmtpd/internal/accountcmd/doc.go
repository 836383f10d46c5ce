// Package accountcmd implements the commands for accounts and domains: account, dns, domain, forward, recipients,
// usage and user.
package accountcmd

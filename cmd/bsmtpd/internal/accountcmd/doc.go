// Package accountcmd implements the commands for accounts and domains: account, dns, domain, forward, migrate,
// recipients, usage and user.
package accountcmd

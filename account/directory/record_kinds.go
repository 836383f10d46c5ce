package directory

import "bsmtpd/internal/record"

const (
	accountPrefix       = "A/" // Account
	domainPrefix        = "D/" // Domain
	domainIndexPrefix   = "d/"
	restorePrefix       = "Ao/" // RestoreState
	retiredPrefix       = "Ar/" // empty; see RetireLogin
	deferralPrefix      = "Ad/" // mail.Time; see Reader.DeferUntil
	addressPrefix       = "a/"
	relayNetworkPrefix  = "an/"
	radiusNamePrefix    = "ar/"
	mailboxIndexPrefix  = "Au/" // the login of a user mailbox
	mailboxTotalsPrefix = "At/" // MailboxTotals
	mailAddressPrefix   = "au/" // the login of a user mailbox
	removalIndexPrefix  = "Aw/" // the login of a removed user mailbox
	formerAddressPrefix = "Af/" // []FormerHolder
	localPartPrefix     = "l/"
	auditPrefix         = "z/"   // AuditRecord
	copiedRangeKey      = "zr"   // copiedRange
	movedAuditPrefix    = "zm/"  // AuditRecord from another cluster
	accountAuditPrefix  = "za/"  // AuditRecord
	auditCountPrefix    = "zc/"  // the number of copies, 8 bytes
	removedPrefix       = "Dr/"  // RemovedDomain
	retainedPrefix      = "Ds/"  // see recordTag
	expiryPrefix        = "Dx/"  // empty
	moveStatePrefix     = "Am/"  // one byte: the MoveState; absent for NotMoving
	reservedPrefix      = "Av/"  // login for which the name is reserved
	presencePrefix      = "P/"   // Presence
	addressUsePrefix    = "Pa/"  // addressUse
	indexProgressKey    = "Pai/" // indexProgress
	sessionIndexPrefix  = "Pas/" // empty
	serverPrefix        = "p/"   // accessServer
	announcementPrefix  = "An/"  // Announcement
)

const userMailboxes = "user mailboxes (list them with bsmtpd mailbox users LOGIN, export their mail, and run bsmtpd mailbox remove ADDRESS --purge)"

const extendedRoutes = "routes with a scheme, a login, a pin, a client certificate, /messages, /connections, /session or a changed fixed address"

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	AccountRecords,
	record.WithField(record.WithField(record.WithField(
		record.OfAccount(domainPrefix, "<domain>", "domains", 1, record.CleanedUp, record.Reindexed, record.Restored, record.Reported, record.Converted),
		extendedRoutes+" (bsmtpd domain set --route or --fallback-route)", NextHopVersion, (*Domain).hasExtendedRoute),
		"backup MX domains (bsmtpd domain set --backup-mx=false)", NextHopVersion, func(d *Domain) bool { return d.BackupMX }),
		"routes for single addresses (bsmtpd domain route remove)", UserMailboxVersion, func(d *Domain) bool { return len(d.AddressRoutes) > 0 }),
	DomainIndexRecords,
	// number of the account's domains; absent if 0
	record.OfAccount(domainIndexPrefix, "<login>", "domains", 1, record.CleanedUp, record.Reindexed, record.Restored, record.Harmless, record.Kept),
	RestoreStateRecords,
	DeferralRecords,
	record.OfAccount(retiredPrefix, "<login>", "accounts", 15, record.Survives, record.NotMoved, record.NotRestored, record.Reported, record.Kept),

	// These hold the login that owns a name. The local parts are those at the provider's domains. They cover logins
	// and aliases, so that these cannot collide (local_parts.go).
	record.OfAccount(addressPrefix, "<address>", "fixed IP addresses", 1, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless, record.Kept),
	record.OfAccount(relayNetworkPrefix, "<network>", "relay networks", routingVersion, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless, record.Converted),
	record.OfAccount(radiusNamePrefix, "<name>", `RADIUS names (bsmtpd account set --radius-name "")`, NextHopVersion, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless, record.Refused),
	record.OfAccount(localPartPrefix, "<local>", "aliases", 1, record.CleanedUp, record.Reindexed, record.Restored, record.Harmless, record.Kept),

	// The user mailboxes of an account, by login, by the time of their removal and by address.
	MailboxIndexRecords,
	record.OfAccount(mailboxTotalsPrefix, "<login>\x00", userMailboxes, mailboxTotalsVersion,
		record.Deleted, record.Reindexed, record.NotRestored, record.Harmless, record.Refused),
	record.OfAccount(removalIndexPrefix, "<time><mailbox>", userMailboxes, UserMailboxVersion, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless, record.Refused),
	record.OfAccount(mailAddressPrefix, "<login>\x00<address>", userMailboxes, UserMailboxVersion, record.CleanedUp, record.Reindexed, record.Restored, record.Harmless, record.Refused),
	record.OfAccount(formerAddressPrefix, "<address>", "former mailbox addresses", UserMailboxVersion, record.Survives, record.NotMoved, record.Restored, record.Expendable("former mailbox addresses"), record.Dropped),

	// The provider's audit log, and each account's copy of its part (account_audit.go).
	record.OfCluster(auditPrefix, "<seq:8>", "audit log", 1, record.Expendable("audit log"), record.Kept),
	record.OfCluster(copiedRangeKey, "", "audit log", 15, record.Expendable("audit log"), record.Kept),
	MovedAuditRecords,
	AccountAuditRecords,
	record.OfAccount(auditCountPrefix, "<login>", "audit log", 15, record.CleanedUp, record.Purged, record.NotRestored, record.Expendable("audit log"), record.Kept),

	RemovedDomainRecords,
	record.OfAccount(retainedPrefix, "<login>\x00<domain>\x00<tag><name>", "removed domains", 14, record.CleanedUp, record.NotMoved, record.NotRestored, record.Reported, record.Converted),
	record.OfAccount(expiryPrefix, "<time><login>\x00<domain>", "removed domains", 14, record.CleanedUp, record.NotMoved, record.NotRestored, record.Reported, record.Converted),

	// Package account/move maintains these. A reservation is for the key of a domain, local part, fixed address, relay network,
	// RADIUS name or user mailbox, or for a sending server.
	record.OfAccount(moveStatePrefix, "<login>", "account moves", 21, record.Survives, record.NotMoved, record.NotRestored, record.Reported, record.Kept),
	record.OfAccount(reservedPrefix, "<key>", "account moves", 21, record.Survives, record.NotMoved, record.NotRestored, record.Reported, record.Kept),

	record.OfAccount(presencePrefix, "<login>", "online status", 1, record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable("online status"), record.Converted),
	record.OfAccount(addressUsePrefix, "<address>\x00<login>", "online status", detailsVersion, record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable("online status"), record.Dropped),
	record.OfCluster(indexProgressKey, "", "online status", accessLineVersion, record.Expendable("online status"), record.Dropped),
	record.OfAccount(sessionIndexPrefix, "<nas>\x00<session>\x00<login>", "online status", accessLineVersion,
		record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable("online status"), record.Dropped),
	record.OfCluster(serverPrefix, "<nas>", "access servers", 1, record.Harmless, record.Kept),
	record.OfCluster(announcementPrefix, "<time>", "announcements", 8, record.Reported, record.Dropped),
}

// The kinds that other code refers to.
var (
	RestoreStateRecords = record.OfAccount(restorePrefix, "<login>", "accounts", 18,
		record.Deleted, record.Frozen, record.Restored, record.Reported, record.Kept)

	DeferralRecords = record.OfAccount(deferralPrefix, "<login>", "deferrals for disabled accounts", DeferralVersion,
		record.Deleted, record.Copied, record.NotRestored, record.Expendable("deferrals for disabled accounts"), record.Dropped)

	MovedAuditRecords   = record.OfAccount(movedAuditPrefix, "<login>\x00<^n:8>", "audit log", 21, record.CleanedUp, record.Copied, record.NotRestored, record.Expendable("audit log"), record.Kept)
	DomainIndexRecords  = record.OfAccount(domainIndexPrefix, "<login>/<domain>", "domains", 1, record.CleanedUp, record.Frozen, record.Restored, record.Harmless, record.Kept)
	MailboxIndexRecords = record.OfAccount(mailboxIndexPrefix, "<login>\x00<mailbox>", userMailboxes, UserMailboxVersion, record.CleanedUp, record.Frozen, record.Restored, record.Harmless, record.Refused)
	AccountAuditRecords = record.OfAccount(accountAuditPrefix, "<login>\x00<^seq:8>", "audit log", 15, record.CleanedUp, record.FrozenExceptAudit, record.NotRestored, record.Expendable("audit log"), record.Kept)

	AccountRecords = record.WithField(record.WithField(
		record.WithField(record.WithField(
			record.OfAccount(accountPrefix, "<login>", "accounts", 1, record.CleanedUp, record.Frozen, record.Restored, record.Reported, record.Converted),
			"replies for full accounts (bsmtpd account set --when-full default)", WhenFullVersion, func(a *Account) bool { return a.WhenFull != "" }),
			"outage notices (bsmtpd account set --outage-notice default)", OutageVersion, func(a *Account) bool { return a.OutageNotice != OutageDefault }),
		extendedRoutes+" (bsmtpd account set --route or --fallback-route)", NextHopVersion, (*Account).hasExtendedRoute),
		`settings for senders and mailboxes (bsmtpd account set --send-as "" --mailboxes default --login-address)`, UserMailboxVersion,
		func(a *Account) bool {
			return !a.IsMailbox() && (a.Allowance != nil || a.NoLoginAddress || len(a.SendAs) > 0)
		})

	// The data of a domain that has left an account (removed_domains.go).
	RemovedDomainRecords = record.WithField(record.OfAccount(removedPrefix, "<login>\x00<domain>", "removed domains", 14, record.CleanedUp, record.Purged, record.NotRestored, record.Reported, record.Converted),
		"removed domains with routes for single addresses (bsmtpd domain purge)", UserMailboxVersion, func(d *RemovedDomain) bool { return len(d.AddressRoutes) > 0 })
)

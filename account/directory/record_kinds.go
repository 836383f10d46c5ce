package directory

import "bsmtpd/internal/record"

const (
	accountPrefix       = "A/" // Account
	domainPrefix        = "D/" // Domain
	domainIndexPrefix   = "d/"
	restorePrefix       = "Ao/" // RestoreState
	retiredPrefix       = "Ar/" // empty; see RetireLogin
	deferralPrefix      = "Ad/" // mail.Time; see Reader.DeferUntil
	formerFixedPrefix   = "Ag/" // []netip.Addr; see Reader.formerFixedAddresses
	syncPrefix          = "As/" // one byte: the SyncState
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

const userMailboxes = "user mailboxes"

// RecordKinds declares the records of this package.
var RecordKinds = record.Kinds{
	AccountRecords,
	record.OfAccount(domainPrefix, "<domain>", "domains", 1, record.CleanedUp, record.Reindexed, record.Restored, record.Reported),
	DomainIndexRecords,
	// number of the account's domains; absent if 0
	record.OfAccount(domainIndexPrefix, "<login>", "domains", 1, record.CleanedUp, record.Reindexed, record.Restored, record.Harmless),
	RestoreStateRecords,
	DeferralRecords,
	FormerFixedRecords,
	// Each cluster follows its own file, so an account arrives from a move as NotSynced.
	record.OfAccount(syncPrefix, "<login>", "synced accounts", SyncVersion, record.Deleted, record.Purged, record.NotRestored, record.Reported),
	record.OfAccount(retiredPrefix, "<login>", "accounts", 15, record.Survives, record.NotMoved, record.NotRestored, record.Reported),

	// These hold the login that owns a name. The local parts are those at the provider's domains. They cover logins
	// and aliases, so that these cannot collide (local_parts.go).
	record.OfAccount(addressPrefix, "<address>", "fixed IP addresses", 1, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(relayNetworkPrefix, "<network>", "relay networks", routingVersion, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(radiusNamePrefix, "<name>", "RADIUS names", NextHopVersion, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(localPartPrefix, "<local>", "aliases", 1, record.CleanedUp, record.Reindexed, record.Restored, record.Harmless),

	// The user mailboxes of an account, by login, by the time of their removal and by address.
	MailboxIndexRecords,
	record.OfAccount(mailboxTotalsPrefix, "<login>\x00", userMailboxes, mailboxTotalsVersion,
		record.Deleted, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(removalIndexPrefix, "<time><mailbox>", userMailboxes, UserMailboxVersion, record.CleanedUp, record.Reindexed, record.NotRestored, record.Harmless),
	record.OfAccount(mailAddressPrefix, "<login>\x00<address>", userMailboxes, UserMailboxVersion, record.CleanedUp, record.Reindexed, record.Restored, record.Harmless),
	record.OfAccount(formerAddressPrefix, "<address>", "former mailbox addresses", UserMailboxVersion, record.Survives, record.NotMoved, record.Restored, record.Expendable("former mailbox addresses")),

	// The provider's audit log, and each account's copy of its part (account_audit.go).
	record.OfCluster(auditPrefix, "<seq:8>", "audit log", 1, record.Expendable("audit log")),
	record.OfCluster(copiedRangeKey, "", "audit log", 15, record.Expendable("audit log")),
	MovedAuditRecords,
	AccountAuditRecords,
	record.OfAccount(auditCountPrefix, "<login>", "audit log", 15, record.CleanedUp, record.Purged, record.NotRestored, record.Expendable("audit log")),

	RemovedDomainRecords,
	record.OfAccount(retainedPrefix, "<login>\x00<domain>\x00<tag><name>", "removed domains", 14, record.CleanedUp, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(expiryPrefix, "<time><login>\x00<domain>", "removed domains", 14, record.CleanedUp, record.NotMoved, record.NotRestored, record.Reported),

	// Package account/move maintains these. A reservation is for the key of a domain, local part, fixed address, relay network,
	// RADIUS name or user mailbox, or for a sending server.
	record.OfAccount(moveStatePrefix, "<login>", "account moves", 21, record.Survives, record.NotMoved, record.NotRestored, record.Reported),
	record.OfAccount(reservedPrefix, "<key>", "account moves", 21, record.Survives, record.NotMoved, record.NotRestored, record.Reported),

	record.OfAccount(presencePrefix, "<login>", "online status", 1, record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable("online status")),
	record.OfAccount(addressUsePrefix, "<address>\x00<login>", "online status", detailsVersion, record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable("online status")),
	record.OfCluster(indexProgressKey, "", "online status", accessLineVersion, record.Expendable("online status")),
	record.OfAccount(sessionIndexPrefix, "<nas>\x00<session>\x00<login>", "online status", accessLineVersion,
		record.CleanedUp, record.NotMoved, record.NotRestored, record.Expendable("online status")),
	record.OfCluster(serverPrefix, "<nas>", "access servers", 1, record.Harmless),
	record.OfCluster(announcementPrefix, "<time>", "announcements", 8, record.Reported),
}

// The kinds that other code refers to.
var (
	RestoreStateRecords = record.OfAccount(restorePrefix, "<login>", "accounts", 18,
		record.Deleted, record.Frozen, record.Restored, record.Reported)

	DeferralRecords = record.OfAccount(deferralPrefix, "<login>", "deferrals for disabled accounts", DeferralVersion,
		record.Deleted, record.Copied, record.NotRestored, record.Expendable("deferrals for disabled accounts"))

	FormerFixedRecords = record.OfAccount(formerFixedPrefix, "<login>", "former fixed addresses", RenumberVersion,
		record.Deleted, record.Copied, record.NotRestored, record.Reported)

	MovedAuditRecords   = record.OfAccount(movedAuditPrefix, "<login>\x00<^n:8>", "audit log", 21, record.CleanedUp, record.Copied, record.NotRestored, record.Expendable("audit log"))
	DomainIndexRecords  = record.OfAccount(domainIndexPrefix, "<login>/<domain>", "domains", 1, record.CleanedUp, record.Frozen, record.Restored, record.Harmless)
	MailboxIndexRecords = record.OfAccount(mailboxIndexPrefix, "<login>\x00<mailbox>", userMailboxes, UserMailboxVersion, record.CleanedUp, record.Frozen, record.Restored, record.Harmless)
	AccountAuditRecords = record.OfAccount(accountAuditPrefix, "<login>\x00<^seq:8>", "audit log", 15, record.CleanedUp, record.FrozenExceptAudit, record.NotRestored, record.Expendable("audit log"))

	AccountRecords = record.OfAccount(accountPrefix, "<login>", "accounts", 1, record.CleanedUp, record.Frozen, record.Restored, record.Reported)

	// The data of a domain that has left an account (removed_domains.go).
	RemovedDomainRecords = record.OfAccount(removedPrefix, "<login>\x00<domain>", "removed domains", 14, record.CleanedUp, record.Purged, record.NotRestored, record.Reported)
)

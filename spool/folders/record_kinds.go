package folders

import "bsmtpd/internal/record"

const (
	mailboxPrefix        = "Cb/" // Mailbox
	folderPrefix         = "Cf/" // Folder
	entryPrefix          = "Ce/" // Entry
	refPrefix            = "Cp/" // []entryRef: the entries of a message; see refKey
	progressPrefix       = "Cs/" // indexProgress: present if the folders track the spool
	sourcePrefix         = "Cm/" // []ImportSource
	importedFolderPrefix = "Cr/" // importedFolder
	importedPrefix       = "Ci/" // Imported
	leasePrefix          = "Cl/" // Lease
	epochKey             = "C/"  // uidEpoch

	kindName = "folders and flags"
)

// RecordKinds declares the records of this package.
//
// Commands that predate the folders write these records only for accounts that have an indexProgress, and otherwise
// depend only on the Lease. Data that protocol version 1 has written can have folders without an indexProgress. They are
// reindexed when they are next opened, and outlive their account; see DeleteAccount.
var RecordKinds = record.Kinds{
	record.OfAccount(mailboxPrefix, "<login>\x00", kindName, 11, record.Expires, record.FrozenExceptMail, record.Restored, record.Reported),
	FolderRecords, EntryRecords, RefRecords,
	ProgressRecords, sourceRecords, importedFolderRecords,
	ImportedRecords, leaseRecords,
	record.OfCluster(epochKey, "", kindName, 11, record.Reported),
}

// The kinds that other code refers to.
var (
	FolderRecords         = record.OfAccount(folderPrefix, "<login>\x00<folder:4>", kindName, 11, record.Expires, record.FrozenExceptMail, record.Restored, record.Reported)
	EntryRecords          = record.OfAccount(entryPrefix, "<login>\x00<folder:4><uid:4>", kindName, 11, record.Expires, record.FrozenExceptMail, record.Restored, record.Reported)
	RefRecords            = record.OfAccount(refPrefix, "<login>\x00<queue:1><id:8>", kindName, 11, record.Expires, record.Copied, record.Restored, record.Reported)
	ProgressRecords       = record.OfAccount(progressPrefix, "<login>\x00", kindName, 11, record.CleanedUp, record.FrozenExceptMail, record.NotRestored, record.Reported)
	sourceRecords         = record.OfAccount(sourcePrefix, "<login>\x00", kindName, 17, record.CleanedUp, record.Frozen, record.NotRestored, record.Reported)
	importedFolderRecords = record.OfAccount(importedFolderPrefix, "<login>\x00<folder:4>", kindName, 17, record.CleanedUp, record.Frozen, record.NotRestored, record.Reported)
	ImportedRecords       = record.OfAccount(importedPrefix, "<login>\x00<sha256:32><copy:4>", kindName, 17, record.CleanedUp, record.Copied, record.NotRestored, record.Reported)
	leaseRecords          = record.OfAccount(leasePrefix, "<login>\x00", kindName, 11, record.CleanedUp, record.Purged, record.NotRestored, record.Reported)
)

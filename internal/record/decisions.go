package record

// The zero value of each type in this file is invalid; see Kind.Check.

// Owner says what the records of a kind belong to.
type Owner uint8

// The owners.
const (
	Account Owner = iota + 1
	Cluster
	Node
)

// Removal says what happens to an account's records when the account is removed.
type Removal uint8

// The decisions for a removal.
const (
	Deleted   Removal = iota + 1 // deleted by key; this needs no code
	CleanedUp                    // deleted by code that removeAccount in cluster/machine calls, or the removal is refused
	Expires                      // deleted later, or when the login is used again
	Survives                     // kept
)

// Move says what happens to an account's records when the account moves to another cluster.
//
// The frozen kinds are copied, and a command that changes them while the account is closed is rolled back. Every
// change that a user requests writes to the account's audit log, which is frozen, so Copied is enough for settings.
type Move uint8

// The decisions for a move.
const (
	Copied            Move = iota + 1 // copied; cluster/move/records needs code only to convert, index or find them
	Frozen                            // copied, and read-only while the account is closed
	FrozenExceptMail                  // may change for mail that is to be forwarded; the message ID must follow a <queue>
	FrozenExceptAudit                 // may change in commands that only write to the audit log
	Purged                            // not copied; the destination deletes those of a former account with the login
	Reindexed                         // the destination rebuilds them from the records that are copied
	NotMoved                          // not copied
)

// IsFrozen reports whether the records are protected against changes while their account is closed.
func (m Move) IsFrozen() bool { return m == Frozen || m == FrozenExceptMail || m == FrozenExceptAudit }

// IsCopied reports whether the records are sent to the destination.
func (m Move) IsCopied() bool { return m == Copied || m.IsFrozen() }

// Restore says whether the restore of one account reads its records from the backup. A full restore has all
// replicated records, except those of the members and the links of emergency inboxes.
type Restore uint8

// The decisions for a restore.
const (
	Restored Restore = iota + 1 // read by cluster/backup/partial, which needs code to store them
	NotRestored
)

// Damage says what happens to records in a damaged block of the state store (doc/design/storage.md).
type Damage struct {
	Action    DamageAction
	DroppedAs string // the name for operators of what a running node drops
}

// DamageAction is the part of Damage that selects the behavior.
type DamageAction uint8

// The values of Damage.Action. They are described with the decisions below.
const (
	Ignore DamageAction = iota + 1
	Report
	Discard
	DropIfStandalone
	DropOnAnyNode
)

// The decisions for damage that needs a resync or a salvage.
var (
	Harmless  = Damage{Action: Ignore}  // a salvage rebuilds them, or their loss needs no action
	Reported  = Damage{Action: Report}  // a salvage reports that they may be missing or outdated
	Discarded = Damage{Action: Discard} // a salvage deletes them, because an older version is unsafe
)

// Expendable is the decision for records that mail does not depend on. A node without peers drops them and keeps
// running. Otherwise they are Reported. Adjacent kinds with the same name are dropped together.
func Expendable(name string) Damage { return Damage{DropIfStandalone, name} }

// Isolated is like Expendable, for records that never influence another replicated record. Any node drops them.
func Isolated(name string) Damage { return Damage{DropOnAnyNode, name} }

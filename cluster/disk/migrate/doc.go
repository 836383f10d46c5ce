// Package migrate converts a node's data directory between formats. This comment is also the index of all migration
// and downgrade code.
//
// # Upgrade
//
// [Upgrade] runs at every start and migrates a directory of an older format. Changes to the replicated state are
// tied to a protocol version instead; see cluster/machine/protocol.go.
//
// # Downgrade
//
// A downgrade first rewrites the replicated state through the log, while all nodes run. [Downgrade] then converts
// the directory of each stopped node. The declaration of each record kind says whether it is kept, dropped or
// converted, or makes both steps refuse (internal/record). Each layer keeps its code in a file named downgrade.go:
//
//	cluster               checks the preconditions and runs both steps
//	cluster/machine       the Downgrade command, which lists every change to the replicated state in order
//	state packages        the conversions of each package's own records, for example in spool and account/directory
//	cluster/disk/migrate  the node-local records and the directory's format number
//
// The tests in test/upgrade run both directions against older builds.
package migrate

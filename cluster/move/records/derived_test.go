package records

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/spool"
)

func TestDerivedTableEqualsTheWrittenOne(t *testing.T) {
	text := func(table []kind) (s string) {
		for _, k := range table {
			s += fmt.Sprintf("%q %d %v %v %p %p %p %p %p %p\n", k.pattern, k.nameBytes, k.stays, k.byAddress, k.list, k.export, k.mapIDs, k.body, k.put, k.drop)
		}
		return s
	}
	if got, want := text(kinds()), text(oldKinds()); got != want {
		t.Errorf("derived:\n%s\nwritten:\n%s", got, want)
	}
}

// kinds returns the table of all kinds. Records are imported in this order, and deleted in reverse. A change needs a
// new protocol version. See notMoved in kinds_test.go for the keys that do not belong to an account.
func oldKinds() []kind {
	table := []kind{
		{pattern: "A/*", put: putAccount, drop: dropAccount},
		{pattern: "d/*/", export: exportDomain, put: putDomain, drop: dropDomain},
		{pattern: "Ao/*"},
		{pattern: "zm/*\x00", nameBytes: 8},
		{pattern: "za/*\x00", nameBytes: 8, export: exportAudit, put: putAudit},
		{pattern: "zc/*", stays: true},
		{pattern: "Dr/*\x00", stays: true, drop: dropRemovedDomain},
		{pattern: "mirm/*\x00", stays: true, drop: dropMirror},
		{pattern: "dns/*\x00"},

		// Credentials.
		{pattern: "Ps/*\x00"},
		{pattern: "Pt/*\x00"},
		{pattern: "Pf/", byAddress: true, list: listTOTP, put: putTOTP, drop: dropTOTP},
		{pattern: "Pk/", byAddress: true, list: listPasskeys, put: putPasskey, drop: dropPasskey},
		{pattern: "Px/", byAddress: true, stays: true, list: listSessions, drop: dropSession},
		{pattern: "Pb/*", export: exportReferral, put: putReferral, drop: dropReferral},

		// Filter.
		{pattern: "f/*"},
		{pattern: "f/*/"},
		{pattern: "fl/*"},
		{pattern: "fl/*/"},
		{pattern: "F/*\x00", put: putLearned, drop: dropLearned},
		{pattern: "L/*\x00", put: putListEntry, drop: dropListEntry},
		{pattern: "rule/r", nameBytes: 8, list: listRules, put: putRule, drop: dropRule},
		{pattern: "ldap/c/*\x00"},
		{pattern: "ldap/d/*\x00"},
		{pattern: "ldap/m/*\x00"},

		// Port 25.
		{pattern: "accD/*", export: exportPort25, put: putPort25, drop: dropPort25},
		{pattern: "accN/*\x00", nameBytes: 8},
		{pattern: "accT/*\x00"},
		{pattern: "accB/*"},
		{pattern: "accC/*"},

		// Events. Outbound mail can add events during the export, so a position is read before what it points to.
		{pattern: "evtH/*\x00", nameBytes: 8},
		{pattern: "evtC/*\x00", nameBytes: 16},
		{pattern: "evtF/*", export: exportFeed},
		{pattern: "evtE/*\x00", nameBytes: 8},

		// Sending.
		{pattern: "Rs/*\x00", put: putServer, drop: dropServer},
		{pattern: "Rq/*", put: putRequests, drop: dropRequests},
	}
	for _, prefix := range strings.Fields("Rf Rk Rlb Rlc Rld Rlf Rlh Rlk Rln Rlr Rls Rlw Rp Rr Ru") {
		table = append(table, kind{pattern: prefix + "/*\x00"})
	}
	table = append(table, oldQueueKinds("account/", spool.AccountQueue)...)
	table = append(table, oldQueueKinds("mailbox/", spool.MailboxQueue)...)
	table = append(table, oldQueueKinds("quarantine/", spool.QuarantineQueue)...)
	return append(table, []kind{
		oldTrashKind("deleted/", spool.DeletedQueue),
		{pattern: "uw/*"},

		// Folders.
		{pattern: "Cb/*\x00"},
		{pattern: "Cf/*\x00", nameBytes: 4, export: exportFolder, put: putFolder},
		{pattern: "Ce/*\x00", nameBytes: 8, mapIDs: mapEntry},
		{pattern: "Cp/*\x00", nameBytes: 9, mapIDs: mapEntryRefs},
		{pattern: "Cs/*\x00", mapIDs: mapIndexProgress},
		{pattern: "Cm/*\x00"},
		{pattern: "Cr/*\x00", nameBytes: 4},
		{pattern: "Ci/*\x00", nameBytes: 36, mapIDs: mapImported},
		{pattern: "Cl/*\x00", stays: true},

		// History.
		{pattern: "H/*\x00", export: exportAttempt, mapIDs: mapAttempt, put: putAttempt, drop: dropAttempt},
		{pattern: "Hd/", nameBytes: 4, list: listCounts, put: putCounts, drop: dropCounts},
	}...)
}

// oldQueueKinds returns the kinds of the queue whose name starts with prefix.
func oldQueueKinds(prefix string, q queue) []kind {
	return []kind{
		{pattern: "q/" + prefix + "*", put: putQueue, drop: q.dropQueue},
		{pattern: "qt/" + prefix + "*"},
		{pattern: "qd/" + prefix + "*", mapIDs: mapDigestPosition},
		{pattern: "qa/" + prefix + "*\x00"},
		{pattern: "ag/" + prefix + "*\x00"},
		{pattern: "x/" + prefix + "*"},
		{pattern: "m/" + prefix + "*\x00", nameBytes: 8, export: q.exportMessage, mapIDs: mapName, body: messageBody, put: q.putMessage, drop: q.dropMessage},
		oldTrashKind(prefix, q),
	}
}

func oldTrashKind(prefix string, q queue) kind {
	return kind{pattern: "tq/" + prefix + "*\x00", nameBytes: 8, export: exportTrash, mapIDs: mapName, body: trashBody, put: q.putTrash, drop: q.dropTrash}
}

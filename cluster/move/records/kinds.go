package records

import (
	"bytes"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// kind describes one kind of record that belongs to an account. Without any of the functions, its records are
// copied and deleted as they are.
type kind struct {
	// pattern is the start of the keys, with * for the login. If it ends in NUL or a slash, the rest of a key is the
	// record's name. Otherwise it is the whole key, and the name is empty.
	pattern   string
	nameBytes int  // the length of each name; 0 if that varies
	stays     bool // the records are deleted with the account, but do not move

	// byAddress means that some of the records are attributed by address. A purge cannot find those of a former
	// account whose domains are gone, so the import deletes them when it reaches the kind.
	byAddress bool

	// list returns the records, sorted by name, of a kind whose keys do not start with the login. pattern is then
	// only a label, and put must check that a record belongs to the account.
	list func(a *account) ([]Record, error)

	// export prepares a stored record for another cluster. It may return errSkip.
	export func(x *Exporter, rec *Record) error

	// mapIDs replaces each message ID in a record, whether it is stored or exported. It may return errSkip.
	mapIDs func(rec *Record, newID idMap) error

	// body returns the body that a stored record refers to.
	body func(rec *Record) (Body, error)

	put  func(im *importer, k *kind, rec *Record) error
	drop func(w *writer, k *kind, rec *Record) error
}

const historyPattern = "H/*\x00"

// idMap returns the replacement of a message ID. It maps 0 to 0.
type idMap func(mail.ID) mail.ID

// kinds returns the table of all kinds. Records are imported in this order, and deleted in reverse. A change needs a
// new protocol version. See notMoved in kinds_test.go for the keys that do not belong to an account.
func kinds() []kind {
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
	table = append(table, queueKinds("account/", spool.AccountQueue)...)
	table = append(table, queueKinds("mailbox/", spool.MailboxQueue)...)
	table = append(table, queueKinds("quarantine/", spool.QuarantineQueue)...)
	return append(table, []kind{
		trashKind("deleted/", spool.DeletedQueue),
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
		{pattern: historyPattern, export: exportAttempt, mapIDs: mapAttempt, put: putAttempt, drop: dropAttempt},
		{pattern: "Hd/", nameBytes: 4, list: listCounts, put: putCounts, drop: dropCounts},
	}...)
}

// key returns the key of a record of a kind without a list function.
func (k *kind) key(login mail.Login, name []byte) []byte {
	return append([]byte(strings.Replace(k.pattern, "*", string(login), 1)), name...)
}

func (k *kind) hasNames() bool {
	return k.list != nil || strings.HasSuffix(k.pattern, "\x00") || strings.HasSuffix(k.pattern, "/")
}

func (k *kind) allows(name []byte) bool {
	return (k.hasNames() || len(name) == 0) && (k.nameBytes == 0 || len(name) == k.nameBytes)
}

// account is an account in one state.
type account struct {
	r       kv.Reader
	login   mail.Login
	created mail.Time
	now     mail.Time
}

// maxPageBytes ends a page early, to bound the memory for large records.
const maxPageBytes = 1 << 20

// page returns the first records of a kind whose names are not less than from. It returns about limit records, or
// all of them if the kind has a list function. Reading in pages keeps no iterator open while the caller blocks.
func (a *account) page(k *kind, from []byte, limit int) (page []Record, more bool, err error) {
	if k.list != nil {
		page, err = k.list(a)
		for i := range page {
			page[i].Kind = k.pattern
		}
		return page, false, err
	}
	prefix := k.key(a.login, nil)
	keys, size := kv.Range{From: k.key(a.login, from), To: kv.PrefixEnd(prefix)}, 0
	if !k.hasNames() {
		keys.To = k.key(a.login, []byte{0})
	}
	for key, value := range a.r.Scan(keys.From, keys.To, &err) {
		if len(page) >= limit || size >= maxPageBytes {
			return page, true, nil
		}
		page, size = append(page, Record{Kind: k.pattern, Name: bytes.Clone(key[len(prefix):]), Value: bytes.Clone(value)}), size+len(value)
	}
	return page, false, err
}

// pageRecords is the size of the pages in which each reads.
const pageRecords = 512

// each calls visit for each stored record of a kind, in order of name.
func (a *account) each(k *kind, visit func(*Record) error) error {
	for from, more := []byte(nil), true; more; {
		var page []Record
		var err error
		if page, more, err = a.page(k, from, pageRecords); err != nil {
			return err
		}
		if more {
			from = nameAfter(page[len(page)-1].Name)
		}
		for i := range page {
			if err := visit(&page[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

// nameAfter returns the smallest name that is greater than name.
func nameAfter(name []byte) []byte { return append(bytes.Clone(name), 0) }

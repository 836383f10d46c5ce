package records

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/account/relay/registration"
	"bsmtpd/cluster/schema"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// kind describes how a move handles one kind of record that belongs to an account. Without any of the functions, its
// records are copied and deleted as they are.
type kind struct {
	declared *record.Kind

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

// idMap returns the replacement of a message ID. It maps 0 to 0.
type idMap func(mail.ID) mail.ID

// hooks returns the functions of the declared kinds that need any. For those of queues, see queue.hooks.
func hooks() map[*record.Kind]kind {
	return map[*record.Kind]kind{
		directory.AccountRecords:       {put: putAccount, drop: dropAccount},
		directory.DomainIndexRecords:   {export: exportDomain, put: putDomain, drop: dropDomain},
		directory.AccountAuditRecords:  {export: exportAudit, put: putAudit},
		directory.RemovedDomainRecords: {drop: dropRemovedDomain},
		catalog.MirrorRecords:          {drop: dropMirror},

		users.TOTPRecords:     {byAddress: true, list: listTOTP, put: putTOTP, drop: dropTOTP},
		users.PasskeyRecords:  {byAddress: true, list: listPasskeys, put: putPasskey, drop: dropPasskey},
		users.SessionRecords:  {byAddress: true, list: listSessions, drop: dropSession},
		users.ReferralRecords: {export: exportReferral, put: putReferral, drop: dropReferral},

		learned.RecipientListRecords: {put: putLearned, drop: dropLearned}, // for all kinds of that package
		lists.EntryRecords:           {put: putListEntry, drop: dropListEntry},
		rulebook.RuleRecords:         {list: listRules, put: putRule, drop: dropRule},

		port25.AccountRecords:       {export: exportPort25, put: putPort25, drop: dropPort25},
		events.FeedRecords:          {export: exportFeed},
		events.AttemptRecords:       {export: exportWebhookAttempt},
		relay.ForwardRecords:        {export: exportForward},
		relay.RejectionRecords:      {export: exportRejections},
		relay.ServerRecords:         {put: putServer, drop: dropServer},
		registration.RequestRecords: {put: putRequests, drop: dropRequests},

		folders.FolderRecords:   {export: exportFolder, put: putFolder},
		folders.EntryRecords:    {mapIDs: mapEntry},
		folders.RefRecords:      {mapIDs: mapEntryRefs},
		folders.ProgressRecords: {mapIDs: mapIndexProgress},
		folders.ImportedRecords: {mapIDs: mapImported},

		history.AccountIndexRecords: {export: exportAttempt, mapIDs: mapAttempt, put: putAttempt, drop: dropAttempt},
		history.CountsRecords:       {nameBytes: 4, list: listCounts, put: putCounts, drop: dropCounts},
	}
}

// kinds returns the table of all kinds that are copied or purged. Records are imported in this order, and deleted in
// reverse. The patterns and the positions are stored and sent, so those of a released version must not change.
func kinds() []kind { return newTable(schema.Kinds) }

// lastMixedVersion is the last protocol version whose kinds are in the table in their declared order, regardless of
// version. The kinds of each later version follow them.
const lastMixedVersion = 22

func newTable(all record.Kinds) (table []kind) {
	declared := slices.DeleteFunc(slices.Clone(all), func(d *record.Kind) bool {
		return !d.Move.IsCopied() && d.Move != record.Purged || d == directory.MailboxIndexRecords // see mailboxKind
	})
	version := func(d *record.Kind) int { return max(d.Since, lastMixedVersion) }
	slices.SortStableFunc(declared, func(a, b *record.Kind) int { return version(a) - version(b) })
	add := func(d *record.Kind, k kind, owner string) {
		k.describe(d, owner)
		if !slices.ContainsFunc(table, func(o kind) bool { return o.pattern == k.pattern }) { // kinds that differ only in a tag move as one
			table = append(table, k)
		}
	}
	hooks := hooks()
	for len(declared) > 0 {
		n := 0
		for n < len(declared) && strings.HasPrefix(declared[n].Layout, string(record.Queue)) && version(declared[n]) == version(declared[0]) {
			n++
		}
		if n == 0 {
			add(declared[0], hooks[declared[0]], "*")
		}
		// Consecutive kinds of queues are listed for one queue after another. Deleted mail is only in the trash.
		for _, q := range []queue{spool.AccountQueue, spool.MailboxQueue, spool.QuarantineQueue, spool.DeletedQueue} {
			for _, d := range declared[:n] {
				if name := q("*"); !name.IsDeleted() || d == spool.TrashRecords {
					add(d, q.hooks(d), string(name))
				}
			}
		}
		declared = declared[max(n, 1):]
	}
	return table
}

// describe sets the fields that follow from a declaration. owner replaces its owner field in the pattern.
func (k *kind) describe(d *record.Kind, owner string) {
	k.declared, k.pattern, k.stays = d, d.Prefix, d.Move == record.Purged
	_, name := d.OwnerField()
	if k.list == nil {
		separator := name[:min(len(name), 1)]
		k.pattern, name = d.Prefix+owner+separator, name[len(separator):]
	}
	k.nameBytes = cmp.Or(k.nameBytes, record.FixedBytes(name))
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

// account is an account or user mailbox in one state.
type account struct {
	r       kv.Reader
	login   mail.Login
	owner   mail.Login // empty for an account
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

package records

import (
	"bytes"
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// maxExportBytes limits the ID of an export.
const maxExportBytes = 128

// Begin is the command that prepares the import of an export. It deletes the records of an earlier attempt and
// reserves message IDs. It must be repeated until it reports that it is done.
type Begin struct {
	Move    move.Ref `cbor:"1,keyasint"`
	Export  string   `cbor:"2,keyasint"`
	IDs     int64    `cbor:"3,keyasint,omitempty"` // see Exporter.IDs
	Cluster string   `cbor:"4,keyasint"`           // this cluster's ID; see folders.SetCluster
}

// Result implements command.WithResult.
func (Begin) Result() (done bool) { return }

// Apply changes nothing once an import of the move is sealed. All its exports are of the same closed account.
func (c Begin) Apply(tx *Txn) (done bool, err error) {
	if c.Export == "" || len(c.Export) > maxExportBytes || c.IDs < 0 || c.IDs > MaxIDs {
		return false, mail.Failf(mail.Invalid, "export %.80q with %d message IDs is invalid", c.Export, c.IDs)
	}
	in, err := move.CheckImport(tx.Tx, c.Move)
	if err != nil || in.Imported {
		return err == nil, err
	}
	key := moveKey(progressPrefix, c.Move)
	p, err := progressTable.GetOrZero(tx.Tx, key)
	if err != nil {
		return false, err
	}
	if p.Manifest.Export != c.Export {
		p = progress{Manifest: Manifest{Export: c.Export}, Restarted: p.Manifest.Export != ""}
	}
	if !p.Cleared {
		if err := p.clear(tx, &in.Names); err != nil {
			return false, err
		}
	}
	for n := 0; p.Cleared && p.IDs < c.IDs && n < tx.MaxIDs; n++ {
		id := tx.NewID()
		if last, _, _ := p.localID(mail.ID(p.IDs)); n == 0 || id != last+1 {
			p.Runs = append(p.Runs, idRun{Number: mail.ID(p.IDs + 1), First: id, At: tx.Now})
		}
		p.IDs++
	}
	return p.Cleared && p.IDs >= c.IDs, cmp.Or(folders.SetCluster{Cluster: c.Cluster}.Apply(tx.Txn), progressTable.Put(tx.Tx, key, p))
}

// clear deletes one batch of the records under the reserved logins, and sets p.Cleared once none are left.
func (p *progress) clear(tx *Txn, names *directory.Names) error {
	if p.MailboxCleared == "" {
		if done, err := tx.purge(names.Login, p.Restarted); !done || err != nil {
			return err
		}
	}
	n := 0
	for _, m := range names.Mailboxes { // former accounts with these logins have left records that expire
		if m.Login <= p.MailboxCleared {
			continue
		}
		if n++; n > purgeLogins {
			return nil
		}
		if done, err := tx.purgeLogin(m.Login, false); !done || err != nil {
			return err
		}
		p.MailboxCleared = m.Login
	}
	p.Cleared = true
	return nil
}

// Store is the command that imports one batch of an export. A repeated batch is ignored.
type Store struct {
	Move    move.Ref `cbor:"1,keyasint"`
	Export  string   `cbor:"2,keyasint"`
	Batch   int      `cbor:"3,keyasint,omitempty"` // starts at 0
	Records []Record `cbor:"4,keyasint"`
}

// Result implements command.WithResult.
func (Store) Result() (stored bool) { return }

// MinProtocol returns the protocol version that the settings in the batch need. Apply cannot check them all, because an
// older build stores some without decoding them.
func (c Store) MinProtocol() (protocol int) {
	declared := map[string]*record.Kind{}
	for _, k := range kinds() {
		declared[k.pattern] = k.declared
	}
	for _, rec := range c.Records {
		switch k := declared[rec.Kind]; k {
		case policy.AccountSettingsRecords, policy.DomainSettingsRecords:
			settings, _ := decode[policy.Settings](&rec) // a damaged record moves as it is
			protocol = max(protocol, settings.MinProtocol())
		case directory.AccountRecords:
			a, _ := decode[directory.Account](&rec) // Apply refuses a damaged record
			protocol = max(protocol, a.RequiredProtocol())
		case directory.DeferralRecords, directory.FormerFixedRecords:
			protocol = max(protocol, k.Since)
		case directory.DomainIndexRecords: // see exportDomain
			d, _ := decode[directory.Domain](&rec)
			protocol = max(protocol, d.RequiredProtocol())
		}
	}
	return protocol
}

// Apply returns mail.Conflict if the batch is not the next one of the export that Begin has prepared, mail.NotFound
// if a body has not been staged, and mail.Exists if a name is taken.
func (c Store) Apply(tx *Txn) (stored bool, err error) {
	p, sealed, err := loadProgress(tx.Tx, c.Move, c.Export)
	switch {
	case err != nil || sealed || c.Batch < p.Manifest.Batches:
		return false, err
	case c.Batch > p.Manifest.Batches:
		return false, mail.Failf(mail.Conflict, "batch %d of account %s came before batch %d", c.Batch, c.Move.Login, p.Manifest.Batches)
	case len(c.Records) > MaxRecords:
		return false, mail.Failf(mail.Invalid, "%d records in one batch; at most %d", len(c.Records), MaxRecords)
	}
	p.Manifest.AddBatch(c.Records)
	im := importer{progress: p, ref: c.Move, table: kinds()}
	if im.writer, err = tx.writer(cmp.Or(p.Mailbox, c.Move.Login)); err != nil {
		return false, err
	}
	for _, rec := range c.Records {
		if err := im.store(&rec); err != nil {
			return false, err
		}
	}
	tx.Effects = slices.DeleteFunc(tx.Effects, func(e spool.Effect) bool { return e.Kind == spool.EffectDue }) // the account is not open yet
	return true, progressTable.Put(tx.Tx, moveKey(progressPrefix, c.Move), *p)
}

// loadProgress returns the state of an import that Begin has prepared, unless the move's import is sealed.
func loadProgress(r kv.Reader, ref move.Ref, export string) (p *progress, sealed bool, err error) {
	in, err := move.CheckImport(r, ref)
	if err != nil || in.Imported {
		return nil, err == nil, err
	}
	p, err = progressTable.Get(r, moveKey(progressPrefix, ref))
	if err == nil && (p == nil || p.Manifest.Export != export || !p.Cleared) {
		err = mail.Failf(mail.Conflict, "export %.80q of account %s is not being imported; export the account again", export, ref.Login)
	}
	return p, false, err
}

// writer changes the records of one account or user mailbox.
type writer struct {
	*Txn
	account
}

func (tx *Txn) writer(login mail.Login) (writer, error) {
	w := writer{tx, account{r: tx.Tx, login: login, now: tx.Now}}
	a, err := directory.Reader{R: tx.Tx}.Account(login)
	if a != nil {
		w.created, w.owner = a.Created, a.Owner
	}
	return w, mail.IgnoreUndecodable(err)
}

// importer stores the records of one batch.
type importer struct {
	writer
	*progress
	ref      move.Ref
	table    []kind
	assigned mail.Time // when the last ID that was mapped was reserved
}

func (im *importer) store(rec *Record) error {
	if rec.Kind == mailboxKind {
		return im.beginMailbox(mail.Login(rec.Name))
	}
	k, err := im.advance(rec)
	if err != nil {
		return err
	}
	if k.mapIDs != nil {
		valid := true
		err := k.mapIDs(rec, func(number mail.ID) (id mail.ID) {
			var ok bool
			id, im.assigned, ok = im.localID(number)
			valid = valid && (ok || number == 0)
			return id
		})
		if err == errSkip || !valid {
			err = mail.Failf(mail.Invalid, "a record of kind %q has an invalid message ID", rec.Kind)
		}
		if err != nil {
			return err
		}
	}
	if k.put != nil {
		return k.put(im, k, rec)
	}
	return im.set(k, rec)
}

// beginMailbox directs the following records to a user mailbox, which the move must have reserved and cleared.
func (im *importer) beginMailbox(login mail.Login) error {
	owner, err := im.directory().ReservedMailboxOwner(login)
	if err != nil {
		return err
	}
	if owner != im.ref.Login || login <= im.Mailbox || login > im.MailboxCleared || im.LastKind == 0 {
		return mail.Failf(mail.Invalid, "mailbox %.80q is not reserved for account %s, or is out of order", login, im.ref.Login)
	}
	if err := im.dropByAddress(im.table[im.LastKind:]); err != nil {
		return err
	}
	im.Mailbox, im.LastKind, im.LastName = login, 0, nil
	im.account = account{r: im.Tx, login: login, owner: owner, now: im.Now}
	return nil
}

// advance returns the kind of the next record. Records must ascend by kind and name, so that none is stored twice
// and each finds those that it depends on.
func (im *importer) advance(rec *Record) (*kind, error) {
	from := max(im.LastKind-1, 0) // LastKind counts from 1
	i := from + slices.IndexFunc(im.table[from:], func(k kind) bool { return k.pattern == rec.Kind && !k.stays })
	if i < from || !im.table[i].allows(rec.Name) || im.LastKind == 0 && i > 0 || i+1 == im.LastKind && bytes.Compare(rec.Name, im.LastName) <= 0 {
		return nil, mail.Failf(mail.Invalid, "record %.80q of kind %.40q is unknown or out of order", rec.Name, rec.Kind)
	}
	reached := im.table[im.LastKind : i+1]
	im.LastKind, im.LastName = i+1, rec.Name
	return &im.table[i], im.dropByAddress(reached)
}

// dropByAddress deletes the stored records of those kinds that are attributed by address.
func (w *writer) dropByAddress(table []kind) (err error) {
	for i := 0; err == nil && i < len(table); i++ {
		if k := &table[i]; k.byAddress {
			err = w.each(k, func(rec *Record) error { return k.drop(w, k, rec) })
		}
	}
	return err
}

func (im *importer) set(k *kind, rec *Record) error {
	return im.Tx.Set(k.key(im.login, rec.Name), rec.Value)
}

// Seal is the command that compares an import with the manifest of its export, and lets the move open the account.
type Seal struct {
	Move     move.Ref `cbor:"1,keyasint"`
	Manifest Manifest `cbor:"2,keyasint"`
}

// NoResult implements command.WithoutResult.
func (Seal) NoResult() {}

// Apply returns mail.Conflict if anything differs.
func (c Seal) Apply(tx *Txn) error {
	p, sealed, err := loadProgress(tx.Tx, c.Move, c.Manifest.Export)
	if err != nil || sealed {
		return err
	}
	got, want := p.Manifest, c.Manifest
	logins, err := tx.directory().LoginsOf(c.Move.Login)
	if err != nil {
		return err
	}
	for _, name := range move.Queues(logins...) {
		q, _, err := spool.Reader{R: tx.Tx}.Queue(name)
		if err != nil {
			return err
		}
		total := got.Contents.ofQueue(name)
		total.Messages, total.Bytes = total.Messages+q.Messages, total.Bytes+q.Bytes
	}
	switch {
	case got.Records == 0 || got.Batches != want.Batches || got.Records != want.Records:
		return mail.Failf(mail.Conflict, "%d of the %d records of account %s have arrived; export it again", got.Records, want.Records, c.Move.Login)
	case !bytes.Equal(got.Checksum, want.Checksum):
		return mail.Failf(mail.Conflict, "the records of account %s have the wrong checksum; export it again", c.Move.Login)
	case got.Contents != want.Contents:
		return mail.Failf(mail.Conflict, "account %s has %+v instead of %+v; export it again", c.Move.Login, got.Contents, want.Contents)
	}
	if got.Contents.History > 0 {
		last, _, _ := p.localID(mail.ID(p.IDs))
		if err := tx.History.FinishImport(p.Runs[0].First, last); err != nil {
			return err
		}
	}
	w, err := tx.writer(cmp.Or(p.Mailbox, c.Move.Login))
	if err != nil {
		return err
	}
	return cmp.Or(w.dropByAddress(kinds()[p.LastKind:]), move.MarkImported(tx.Tx, c.Move, true))
}

// Finish is the command that cleans up after a move has its outcome. It deletes the staged bodies that no record
// refers to and, if the move was canceled, all imported records. It must be repeated until it reports that it is
// done.
type Finish struct {
	Move move.Ref `cbor:"1,keyasint"`
}

// Result implements command.WithResult.
func (Finish) Result() (done bool) { return }

// Apply returns mail.Conflict while the move is staging.
func (c Finish) Apply(tx *Txn) (done bool, err error) {
	moves, key := move.Reader{R: tx.Tx}, moveKey(progressPrefix, c.Move)
	in, err := moves.Incoming(c.Move)
	if err != nil {
		return false, err
	}
	if in == nil || in.Phase == move.Staging {
		return false, mail.Failf(mail.Conflict, "move %s of account %s has neither been opened nor canceled", c.Move.ID, c.Move.Login)
	}
	canceled := in.Phase == move.Canceled && !in.Purged
	if canceled {
		if done, err := c.purge(tx, key); !done || err != nil {
			return false, err
		}
	}
	if done, err := releasePins(tx, c.Move); !done || err != nil {
		return false, err
	}
	if canceled {
		err = move.MarkPurged(tx.Tx, c.Move)
	}
	return true, cmp.Or(err, tx.Tx.Delete(key))
}

// purge deletes one batch of the records that a canceled move has imported. Before Begin, the records under the
// login are those of a former account, which may still be forwarding its mail.
func (c Finish) purge(tx *Txn, key []byte) (done bool, err error) {
	former, err := move.Reader{R: tx.Tx}.Outgoing(c.Move.Login)
	if err != nil || former.IsActive() {
		return true, err
	}
	v, err := tx.Tx.Get(key)
	var p progress
	if err != nil || v == nil || kv.Decode(v, &p) == nil && p.Manifest.Export == "" {
		return true, err
	}
	return tx.purge(c.Move.Login, true)
}

// purge is purgeLogin for an account and its user mailboxes, which go first.
func (tx *Txn) purge(login mail.Login, withHistory bool) (done bool, err error) {
	mailboxes, err := tx.directory().MailboxLogins(login)
	if err != nil {
		return false, err
	}
	for _, m := range mailboxes[:min(len(mailboxes), purgeLogins)] {
		if done, err := tx.purgeLogin(m, withHistory); !done || err != nil {
			return false, err
		}
		if err := directory.DropMailboxIndex(tx.Tx, login, m); err != nil {
			return false, err
		}
	}
	if len(mailboxes) > 0 {
		return false, nil
	}
	return tx.purgeLogin(login, withHistory)
}

// purgeLogin deletes one batch of the records of a login, including its mail, and reports whether none are left. The
// account record goes last. Pending DSNs and outbound mail stay, and so do the records of moves.
//
// The history of a former account may be long, and is hidden until it expires. It is not worth deleting while the
// moving account is closed, so withHistory should be set only if an import may have added to it.
func (tx *Txn) purgeLogin(login mail.Login, withHistory bool) (done bool, err error) {
	w, err := tx.writer(login)
	if err != nil {
		return false, err
	}
	table, budget := kinds(), purgeBatch
	for i := len(table) - 1; i >= 0; i-- {
		k := &table[i]
		if k.declared == history.AccountIndexRecords && !withHistory {
			continue
		}
		page, more, err := w.page(k, nil, budget)
		for j := 0; err == nil && j < len(page); j++ {
			if k.drop != nil {
				err = k.drop(&w, k, &page[j])
			} else {
				err = w.delete(k, &page[j])
			}
		}
		if budget -= len(page); err != nil || more || budget <= 0 {
			return false, err
		}
	}
	return true, cmp.Or(quota.Set(tx.Tx, login, quota.Usage{}), learned.PurgeDeletedAccount(tx.Tx, tx.Now, login))
}

func (w *writer) delete(k *kind, rec *Record) error { return w.Tx.Delete(k.key(w.login, rec.Name)) }

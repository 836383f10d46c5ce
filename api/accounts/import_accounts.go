package accounts

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math/big"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// accountImporter writes accounts with their domains, and then user mailboxes. It reads the file several times, because
// the records may not fit in memory.
type accountImporter struct {
	importer
	handler *ImportHandler
	replace bool    // clear the fields that have no column
	sync    *syncer // nil for a plain import

	batch    []accountWrite
	inBatch  map[mail.Login]int // indexes into batch
	imported big.Int            // a bit for the Index of each record that importFirst has taken
}

// accountWrite is an account or user mailbox to import.
type accountWrite struct {
	directory.Record
	isRepeated bool // an earlier batch had a record of the account

	// prepare sets these.
	old  *directory.Account // may be nil
	item directory.PutAccount

	result directory.PutResult
}

func (h *ImportHandler) newAccountImporter(ctx context.Context, p *endpoint.Reporter, file *endpoint.ImportedFile, reportChanges, force bool) *accountImporter {
	imp := &accountImporter{importer: h.newImporter(ctx, p, file, reportChanges, force), handler: h, inBatch: map[mail.Login]int{}}
	imp.failed = map[mail.Login]bool{}
	return imp
}

// records iterates over the file. warn receives the notices about ignored input, and may be nil.
func (imp *accountImporter) records(format directory.Format, warn textfile.WarnFunc) iter.Seq2[directory.Record, error] {
	return func(yield func(directory.Record, error) bool) {
		clearMissing := imp.replace
		columns := filterColumns()
		columns.Warn = func(line int, text string) {
			clearMissing = false // an ignored column may be a misspelling of a missing one
			if warn != nil {
				warn(line, text)
			}
		}
		index := 0
		for rec, err := range directory.ReadRecords(imp.file.Open(), imp.file.Name, format, columns) {
			if clearMissing {
				rec.ClearMissing()
			}
			rec.Index = index
			index++
			if !yield(rec, err) {
				return
			}
		}
	}
}

// run imports the file.
func (imp *accountImporter) run(format directory.Format) error {
	plan, err := imp.plan(imp.records(format, nil))
	if err != nil {
		return err
	}
	if err := imp.sync.begin(plan); err != nil {
		return err
	}
	if err := imp.importFirst(plan.releases); err != nil {
		return err
	}
	for rec, err := range imp.records(format, imp.file.WarnTo(imp.Reporter)) {
		if plan.mailboxes.Bit(rec.Index) == 1 || imp.imported.Bit(rec.Index) == 1 {
			continue
		}
		if err := imp.add(rec, err); err != nil {
			return err
		}
	}
	if err := imp.commit(); err != nil {
		return err
	}
	if err := imp.importMailboxes(imp.records(format, nil), plan); err != nil {
		return err
	}
	return imp.sync.finish()
}

// at makes rec the current record, to which reports refer.
func (imp *importer) at(rec *directory.Record) { imp.line, imp.login = rec.Line, rec.Account.Login }

// add takes the next record of the file, or the error of reading it, and commits the batch if it is full.
func (imp *accountImporter) add(rec directory.Record, err error) error {
	if err != nil {
		imp.Seen++
		imp.Fail(err.Error())
		return imp.SendIfDue()
	}
	imp.addToBatch(rec)
	if imp.file.BatchIsFull(len(imp.batch), directory.MaxBatch) {
		return imp.commit()
	}
	return imp.SendIfDue()
}

func (imp *accountImporter) addToBatch(rec directory.Record) {
	imp.at(&rec)
	login := rec.Account.Login
	isRepeated := imp.file.Conflicts.MarkImported(accountKey(login))
	if imp.sync.skips(&rec) {
		if !isRepeated {
			imp.Moved++
		}
		return
	}
	if !isRepeated {
		imp.Seen++
	}
	if err := imp.checkConflicts(&rec); err != nil {
		imp.fail(err.Error())
		return
	}
	if err := imp.checkNames(rec.IsComplete(), rec.Domains...); err != nil {
		imp.reject(err.Error())
		return
	}
	rec.Domains = slices.DeleteFunc(rec.Domains, func(d directory.DomainRecord) bool { return imp.file.Conflicts.MarkImported(domainKey(d.Domain.Name)) })
	for i := range rec.Domains {
		rec.Domains[i].Line = rec.Line
	}
	if i, ok := imp.inBatch[login]; ok { // the records differ only in their domains, or they would conflict
		imp.batch[i].Domains = append(imp.batch[i].Domains, rec.Domains...)
		return
	}
	imp.inBatch[login] = len(imp.batch)
	imp.batch = append(imp.batch, accountWrite{Record: rec, isRepeated: isRepeated})
}

// checkConflicts returns an error if another line of the file contradicts rec.
func (imp *accountImporter) checkConflicts(rec *directory.Record) error {
	if !imp.file.Conflicts.Found {
		return nil
	}
	return imp.file.CheckRecord(rec.Line, accountAssignments(rec)...)
}

// commit writes the accounts in the batch, and then the settings, domains and passwords of the accepted ones.
func (imp *accountImporter) commit() error { return imp.commitAs(directory.PutAccounts{}) }

// commitAs is like commit. The accounts become the items of cmd.
func (imp *accountImporter) commitAs(cmd directory.PutAccounts) error {
	batch := imp.batch
	imp.batch = imp.batch[:0]
	clear(imp.inBatch)
	accepted, err := imp.putAccounts(cmd, batch)
	var recs []directory.Record
	if err == nil {
		recs, err = imp.finishAccounts(accepted)
	}
	if err == nil {
		err = imp.putDomains(recs)
	}
	if err == nil {
		imp.checkOutageContacts(recs)
		err = imp.putPasswords(recs)
	}
	if err != nil {
		return imp.abortError("accounts", err)
	}
	return imp.SendIfDue()
}

// putAccounts writes the accounts that differ from the stored ones. It returns those that were accepted or are unchanged.
func (imp *accountImporter) putAccounts(cmd directory.PutAccounts, batch []accountWrite) (accepted []*accountWrite, err error) {
	var pending []*accountWrite
	for i := range batch {
		pending = append(pending, &batch[i])
	}
	for attemptsLeft := maxPatchAttempts; len(pending) > 0; attemptsLeft-- {
		var prepared []*accountWrite
		for _, w := range pending {
			imp.at(&w.Record)
			if err := imp.prepare(w); err != nil {
				imp.reject(err.Error())
				continue
			}
			prepared = append(prepared, w)
		}
		if err := imp.propose(cmd, prepared); err != nil {
			return nil, err
		}
		pending = nil
		for _, w := range prepared {
			imp.at(&w.Record)
			switch err := w.result.Err(); {
			case err == nil:
				accepted = append(accepted, w)
			case attemptsLeft > 1 && !cmd.Exchange && imp.wasChangedSinceRead(w):
				pending = append(pending, w)
			default:
				imp.reject(err.Error())
			}
		}
	}
	return accepted, nil
}

func (imp *accountImporter) wasChangedSinceRead(w *accountWrite) bool {
	current, _ := imp.node.Directory().StoredAccount(w.Account.Login)
	return w.item.IfVersion != directory.AnyVersion && versionOf(current) != w.item.IfVersion
}

func versionOf(a *directory.Account) uint64 {
	if a == nil {
		return 0
	}
	return a.Version
}

// prepare merges a record with the stored account, and checks the result.
func (imp *accountImporter) prepare(w *accountWrite) (err error) {
	rec := &w.Record
	if rec.IsMailbox() {
		if err := imp.resolveMailbox(rec); err != nil {
			return err
		}
	}
	w.old, err = imp.node.Directory().StoredAccount(rec.Account.Login)
	w.item = directory.PutAccount{Account: rec.Merge(w.old), IfVersion: versionOf(w.old)}
	switch {
	case rec.IsComplete() && w.old == nil: // also overwrites a corrupt record
		w.item.IfVersion = directory.AnyVersion
	case err != nil:
		return err
	}
	if err := imp.checkMailbox(rec, w.old, &w.item.Account); err != nil {
		return err
	}
	if err := imp.checkPassword(rec, w.old); err != nil {
		return err
	}
	return imp.sync.prepare(w)
}

// propose writes the items that would change something, and sets the result of each.
func (imp *accountImporter) propose(cmd directory.PutAccounts, writes []*accountWrite) error {
	var proposed []*accountWrite
	for _, w := range writes {
		if w.item.Sync == directory.NotSynced && w.old.IsUnchangedBy(w.item.Account) {
			w.result = directory.PutResult{Version: w.old.Version}
			continue
		}
		cmd.Items = append(cmd.Items, w.item)
		proposed = append(proposed, w)
	}
	if len(proposed) == 0 {
		return nil
	}
	cmd.By = endpoint.CallerOf(imp.ctx).Name
	results, err := command.Propose(imp.ctx, imp.node, cmd)
	if cmd.Exchange && isRefusal(err) {
		reason := fmt.Sprintf("%d accounts cannot exchange their addresses or names, so none of them is changed: %v", len(writes), err)
		results, err = slices.Repeat([]directory.PutResult{{Kind: uint8(mail.KindOf(err)), Reason: reason}}, len(proposed)), nil
	}
	if err == nil && len(results) != len(proposed) {
		err = fmt.Errorf("the node returned %d results for %d items", len(results), len(proposed))
	}
	if err != nil {
		return err
	}
	for i, w := range proposed {
		w.result = results[i]
	}
	return nil
}

// isRefusal reports whether a command has failed without effect, for a reason that need not stop the import.
func isRefusal(err error) bool {
	kinds := []mail.Kind{mail.Invalid, mail.NotFound, mail.Exists, mail.Conflict, mail.Limit, mail.Denied, mail.Broken}
	return slices.Contains(kinds, mail.KindOf(err)) && !errors.Is(err, command.ErrDryRunTooLarge)
}

// finishAccounts writes the settings that accepted accounts have outside their records, and reports each outcome. It
// returns the records.
func (imp *accountImporter) finishAccounts(writes []*accountWrite) (recs []directory.Record, err error) {
	var switches []switchChange
	for _, w := range writes {
		imp.at(&w.Record)
		settings, err := imp.setFilter(policy.Scope{Login: w.Account.Login}, w.Filter)
		if err != nil {
			return nil, err
		}
		changes, err := imp.planSwitches(w)
		if err != nil {
			return nil, err
		}
		for _, c := range changes {
			settings = append(settings, c.field)
		}
		switches = append(switches, changes...)
		imp.recordAccount(w, append(settings, passwordChange(&w.Record)...))
		recs = append(recs, w.Record)
	}
	return recs, imp.applySwitches(switches)
}

// recordAccount counts an accepted account, and reports its changes and warnings. settings lists the changes outside
// the account's record.
func (imp *accountImporter) recordAccount(w *accountWrite, settings []wire.Field) {
	old, current, dir := w.old, &w.item.Account, imp.node.Directory()
	isSameRecord := old != nil && w.result.Version == old.Version
	isUnchanged := isSameRecord && len(settings) == 0
	if isUnchanged && w.isRepeated {
		return
	}
	imp.count(w.result.Created, isUnchanged && !imp.sync.willDisable(current.Login))
	stored := old
	if !isSameRecord {
		imp.checkContact(old, current)
		imp.warn(reusedAddressWarning(endpoint.CallerOf(imp.ctx), dir, old, current))
		imp.warn(mailboxAliasWarning(old, current))
		imp.warn(formerAddressWarning(dir, old, current))
		imp.warn(overQuota(imp.node, old, current).Text())
		stored, _ = dir.StoredAccount(current.Login)
	}
	if stored != nil { // the command has completed the routes
		current.Route = stored.Route
		current.FallbackRoute = stored.FallbackRoute
	}
	imp.warn(joinNotes(passwordWarning("account", string(current.Login), current.Route, current.FallbackRoute), fallbackWarning(current, nil)))
	if imp.reportChanges && !isUnchanged {
		imp.addChange("account/"+string(current.Login), w.result.Created, directory.Differences(old, current), append(settings, imp.renumbered(old, current)...))
	}
}

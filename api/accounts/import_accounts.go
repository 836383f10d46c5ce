package accounts

import (
	"context"
	"errors"
	"fmt"
	"iter"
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
	format  directory.Format
	replace bool    // clear the fields that have no column
	sync    *syncer // nil for a plain import

	plan    importPlan
	batch   []accountWrite
	inBatch map[mail.Login]int // indexes into batch
}

// accountWrite is an account or user mailbox to import.
type accountWrite struct {
	directory.Record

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

// records iterates over the records of the file for whose Index isWanted returns true, and parses no others. warn
// receives the notices about ignored input, and may be nil.
func (imp *accountImporter) records(isWanted func(index int) bool, warn textfile.WarnFunc) iter.Seq2[directory.Record, error] {
	return func(yield func(directory.Record, error) bool) {
		clearMissing, index := imp.replace, 0
		last := imp.plan.records - 1 // -1 in the first pass
		for last > 0 && !isWanted(last) {
			last--
		}
		columns := filterColumns()
		columns.SkipsNext = func() bool { return !isWanted(index) }
		columns.Warn = func(line int, text string) {
			clearMissing = false // an ignored column may be a misspelling of a missing one
			if warn != nil {
				warn(line, text)
			}
		}
		for rec, err := range directory.ReadRecords(imp.file.Open(), imp.file.Name, imp.format, columns) {
			if clearMissing {
				rec.ClearMissing()
			}
			rec.Index = index
			index++
			isSkipped := err == nil && !isWanted(rec.Index)
			if !isSkipped && !yield(rec, err) {
				return
			}
			if rec.Index == last {
				return
			}
		}
	}
}

// run imports the file.
func (imp *accountImporter) run() error {
	if err := imp.makePlan(); err != nil {
		return err
	}
	if err := imp.sync.begin(); err != nil {
		return err
	}
	plan := &imp.plan
	imp.Seen, imp.Done, imp.Unchanged = plan.unchanged, plan.unchanged, plan.unchanged
	if err := imp.importFirst(plan.releases); err != nil {
		return err
	}
	isWanted := func(index int) bool { return !plan.mailboxes.has(index) && !plan.finished.has(index) }
	for rec, err := range imp.records(isWanted, imp.file.WarnTo(imp.Reporter)) {
		if err := imp.add(rec, err); err != nil {
			return err
		}
	}
	if err := imp.commit(); err != nil {
		return err
	}
	if err := imp.importMailboxes(); err != nil {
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
	if len(imp.Errors) == 0 { // there is no progress to report before the commit
		return nil
	}
	return imp.SendIfDue()
}

func (imp *accountImporter) addToBatch(rec directory.Record) {
	imp.at(&rec)
	login := rec.Account.Login
	isRepeated := imp.plan.repeated.has(rec.Index)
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
	imp.batch = append(imp.batch, accountWrite{Record: rec})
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
			err := imp.prepare(w)
			isRemoved := w.old != nil && w.old.Removed != 0
			switch {
			case err == nil:
				prepared = append(prepared, w)
			case isRemoved && imp.sync != nil: // a customer can cause this, and must not stop the sync
				imp.warn(err.Error())
				imp.count(false, true)
			default:
				imp.reject(err.Error())
			}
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
	w.item = directory.PutAccount{Account: imp.merge(rec, w.old), IfVersion: versionOf(w.old)}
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

// merge returns the account that results from a record. old may be nil. A mailbox does not store the reason for which
// its owner is disabled.
func (imp *accountImporter) merge(rec *directory.Record, old *directory.Account) directory.Account {
	a := rec.Merge(old)
	if old != nil && old.IsMailbox() && a.Inactive != old.Inactive {
		if shown, _ := imp.node.Directory().Account(old.Login); shown != nil && shown.Inactive == a.Inactive {
			a.Inactive = old.Inactive
		}
	}
	return a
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
		changes, err := imp.planSwitches(&w.Record, &w.item.Account)
		if err != nil {
			return nil, err
		}
		for _, c := range changes {
			if imp.warn(c.obstacle); c.obstacle == "" {
				settings = append(settings, c.field)
				switches = append(switches, c)
			}
		}
		imp.recordAccount(w, append(settings, passwordChange(&w.Record)...))
		recs = append(recs, w.Record)
	}
	return recs, imp.applySwitches(switches)
}

// recordAccount counts an accepted account, and reports its changes and warnings. settings lists the changes outside
// the account's record.
func (imp *accountImporter) recordAccount(w *accountWrite, settings []wire.Field) {
	old, current, dir := w.old, &w.item.Account, imp.node.Directory()
	if old != nil && w.result.Version == old.Version && len(settings) == 0 {
		if !imp.plan.repeated.has(w.Index) {
			imp.count(false, !imp.sync.willDisable(current.Login))
		}
		return
	}
	imp.count(w.result.Created, false)
	imp.checkContact(old, current)
	imp.warn(reusedAddressWarning(endpoint.CallerOf(imp.ctx), dir, old, current))
	imp.warn(mailboxAliasWarning(old, current))
	imp.warn(formerAddressWarning(dir, old, current))
	imp.warn(overQuota(imp.node, old, current).Text())
	if stored, _ := dir.StoredAccount(current.Login); stored != nil { // the command has completed the routes
		current.Route = stored.Route
		current.FallbackRoute = stored.FallbackRoute
	}
	imp.warn(joinNotes(passwordWarning("account", string(current.Login), current.Route, current.FallbackRoute), fallbackWarning(current, nil)))
	if imp.reportChanges {
		imp.addChange("account/"+string(current.Login), w.result.Created, directory.Differences(old, current), append(settings, imp.renumbered(old, current)...))
	}
}

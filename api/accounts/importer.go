package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"strings"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// targetNode is a Node that proposes to an import's target and reads from it.
type targetNode struct {
	Node
	target endpoint.Target
}

// ProposeCommand implements command.Proposer.
func (n targetNode) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	return n.target.ProposeCommand(ctx, req)
}

func (n targetNode) Directory() directory.Reader { return n.target.Directory }
func (n targetNode) Policy() policy.Reader       { return policy.Reader{R: n.target.Directory.R} }
func (n targetNode) Credentials() credentials.Reader {
	return credentials.Reader{R: n.target.Directory.R}
}

func (n targetNode) Spool() spool.Reader {
	r := n.Node.Spool()
	r.R = n.target.Directory.R
	return r
}

func (n targetNode) Learned() learned.Reader {
	r := n.Node.Learned()
	r.R = n.target.Directory.R
	return r
}

// importer writes records in batches.
type importer struct {
	*endpoint.Reporter
	node          Node // a targetNode
	ctx           context.Context
	reportChanges bool // report each change to the client
	force         bool // see ForceQuery

	checkReachable func(context.Context, mail.Address) error // see Handler.checkReachable
	contactLookups int                                       // number of contact addresses checked in DNS

	checkOutageContact func(*directory.Account) (problem, warning string) // see Handler.checkOutageContact

	settingsNoEffect func(directory.Reader, policy.Scope, policy.Settings) string // explains settings that have no effect
	noEffectLine     int                                                          // the last line that noteNoEffect counted

	file        string
	batchIsFull func(records, maxRecords int) bool // see endpoint.ImportedFile
	line        int                                // line number of the current record
}

// reject counts the current record as failed and reports text with its file name and line number.
func (imp *importer) reject(text string) {
	imp.Fail(fmt.Sprintf("%s:%d: %s", imp.file, imp.line, text))
}

// warn reports text, unless it is empty, with the file name and line number of the current record.
func (imp *importer) warn(text string) {
	if text != "" {
		imp.Warn(fmt.Sprintf("%s:%d: %s", imp.file, imp.line, text))
	}
}

// newImporter returns an importer for one file. If reportChanges is true, a dry run reports each change.
func (h *ImportHandler) newImporter(ctx context.Context, p *endpoint.Reporter, file *endpoint.ImportedFile, reportChanges, force bool) importer {
	settings := *h.Settings
	settings.Node = targetNode{h.Node, file.Target}
	return importer{Reporter: p, node: settings.Node, ctx: ctx, reportChanges: reportChanges && p.DryRun, force: force,
		file: file.Name, batchIsFull: file.BatchIsFull,
		checkReachable: h.Accounts.checkReachable, checkOutageContact: h.Accounts.checkOutageContact, settingsNoEffect: settings.settingsNoEffect}
}

// checkNames refuses a new domain without a dot, which is usually free text such as "none". It only warns if the
// record may come from an export, because an export must import into a new server. It also applies checkSubdomains.
func (imp *importer) checkNames(mayBeExport bool, domains ...directory.DomainRecord) error {
	for _, rec := range domains {
		d := rec.Domain
		if err := checkSubdomains(&d); err != nil {
			return err
		}
		if strings.Contains(string(d.Name), ".") {
			continue
		}
		if old, err := imp.node.Directory().Domain(d.Name); old != nil || err != nil {
			continue
		}
		if !mayBeExport {
			return fmt.Errorf("domain %s %s; use the full name, such as jansen.example, or add it with \"bsmtpd domain add\"", d.Name, wire.NoDot)
		}
		imp.warn(fmt.Sprintf("domain %s %s, so it cannot receive mail from the Internet; it is imported anyway", d.Name, wire.NoDot))
	}
	return nil
}

// abortError returns the error for an import that cannot continue. The records imported so far are kept, and the
// same file can be imported again.
func (imp *importer) abortError(noun string, err error) error {
	if errors.Is(err, command.ErrDryRunTooLarge) { // it would stop there again
		return err
	}
	return &mail.Error{Kind: mail.KindOf(err),
		Err: fmt.Errorf("the import stopped after %d %s: %w; it is safe to import the file again", imp.Done, noun, err)}
}

// accountImporter writes accounts with their domains, and then user mailboxes.
type accountImporter struct {
	importer
	handler *MailboxHandler
	batch   []directory.Record
	seen    map[mail.Login]bool // logins in the current batch

	// Records are set aside by their Index and read again, because they may not fit in memory.
	deferred   big.Int // a bit for each record that is left to importMailboxes
	retryTaken bool    // defer a mailbox again if its address is taken
}

func (imp *accountImporter) add(rec directory.Record, err error) error {
	imp.Seen++
	if err != nil {
		imp.Fail(err.Error())
		return imp.SendIfDue()
	}
	if rec.IsMailbox() {
		imp.deferred.SetBit(&imp.deferred, rec.Index, 1)
		return imp.SendIfDue()
	}
	return imp.addToBatch(rec)
}

func (imp *accountImporter) addToBatch(rec directory.Record) error {
	// Commit first if the account is already in the batch, so that this record is merged with the result of the
	// earlier one.
	if imp.seen[rec.Account.Login] {
		if err := imp.commit(); err != nil {
			return err
		}
	}
	imp.seen[rec.Account.Login] = true
	if imp.batch = append(imp.batch, rec); !imp.batchIsFull(len(imp.batch), directory.MaxBatch) {
		return nil
	}
	return imp.commit()
}

// commit writes the accounts in the batch, and then the domains and passwords of the accepted accounts.
func (imp *accountImporter) commit() error {
	batch := imp.batch
	imp.batch = imp.batch[:0]
	clear(imp.seen)
	if len(batch) == 0 {
		return nil
	}
	accepted, err := imp.putAccounts(batch)
	if err == nil {
		err = imp.putDomains(accepted)
	}
	if err == nil {
		imp.checkOutageContacts(accepted)
		err = imp.putPasswords(accepted)
	}
	if err != nil {
		return imp.abortError("accounts", err)
	}
	return imp.SendIfDue()
}

// putAccounts writes the accounts of a batch and returns the records that were accepted.
func (imp *accountImporter) putAccounts(batch []directory.Record) (accepted []directory.Record, err error) {
	for attemptsLeft := maxPatchAttempts; len(batch) > 0; attemptsLeft-- {
		cmd := directory.PutAccounts{By: endpoint.CallerOf(imp.ctx).Name}
		var recs []directory.Record
		var previous []*directory.Account
		for _, rec := range batch {
			imp.line = rec.Line
			if err := imp.checkRecord(&rec); err != nil {
				imp.reject(err.Error())
				continue
			}
			old, err := imp.node.Directory().StoredAccount(rec.Account.Login)
			item := directory.PutAccount{Account: rec.Merge(old), IfVersion: versionOf(old)}
			switch {
			case rec.IsComplete(): // also overwrites a corrupt record
				item.IfVersion, err = directory.AnyVersion, nil
			case err != nil && mail.KindOf(err) != mail.Broken:
				return accepted, err
			}
			if err = cmp.Or(err, imp.checkMailbox(&rec, old, &item.Account), imp.checkPassword(&rec, old)); err != nil {
				imp.reject(err.Error())
				continue
			}
			cmd.Items, recs, previous = append(cmd.Items, item), append(recs, rec), append(previous, old)
		}
		if len(recs) == 0 {
			break
		}
		results, err := command.Propose(imp.ctx, imp.node, cmd)
		if err == nil && len(results) != len(recs) {
			err = fmt.Errorf("the node returned %d results for %d items", len(results), len(recs))
		}
		if err != nil {
			return accepted, err
		}
		batch = nil
		for i, p := range results {
			imp.line = recs[i].Line
			if err := p.Err(); err != nil {
				// Retry if a concurrent write changed the record after it was read.
				if current, _ := imp.node.Directory().Account(recs[i].Account.Login); attemptsLeft > 1 && !recs[i].IsComplete() && versionOf(current) != versionOf(previous[i]) {
					batch = append(batch, recs[i])
				} else if imp.retryTaken && mail.KindOf(err) == mail.Exists {
					imp.deferred.SetBit(&imp.deferred, recs[i].Index, 1)
				} else {
					imp.reject(err.Error())
				}
				continue
			}
			change, err := imp.setFilter(policy.Scope{Login: recs[i].Account.Login}, recs[i].Filter)
			if err != nil {
				return accepted, err
			}
			imp.recordAccount(p, previous[i], &cmd.Items[i].Account, append(change, passwordChange(&recs[i])...))
			accepted = append(accepted, recs[i])
		}
	}
	return accepted, nil
}

// checkRecord checks the names in a record, and completes those of a user mailbox.
func (imp *accountImporter) checkRecord(rec *directory.Record) error {
	if rec.IsMailbox() {
		return imp.resolveMailbox(rec)
	}
	return imp.checkNames(rec.IsComplete(), rec.Domains...)
}

func versionOf(a *directory.Account) uint64 {
	if a == nil {
		return 0
	}
	return a.Version
}

func (imp *importer) recordAccount(p directory.PutResult, old, current *directory.Account, filter []wire.Field) {
	imp.Done++
	imp.checkContact(old, current)
	imp.warn(reusedAddressWarning(endpoint.CallerOf(imp.ctx), imp.node.Directory(), old, current))
	imp.warn(mailboxAliasWarning(old, current))
	imp.warn(formerAddressWarning(imp.node.Directory(), old, current))
	imp.warn(overQuota(imp.node, old, current).Text())
	if stored, _ := imp.node.Directory().StoredAccount(current.Login); stored != nil { // the command has completed the routes
		current.Route = stored.Route
		current.FallbackRoute = stored.FallbackRoute
	}
	imp.warn(joinNotes(passwordWarning("account", string(current.Login), current.Route, current.FallbackRoute), fallbackWarning(current, nil)))
	switch {
	case p.Created:
		imp.Created++
	case old != nil && p.Version == old.Version && len(filter) == 0:
		imp.Unchanged++
		return
	}
	if imp.reportChanges {
		imp.addChange("account/"+string(current.Login), p.Created, directory.Differences(old, current), append(filter, imp.renumbered(old, current)...))
	}
}

// putDomains writes the domains of the records.
func (imp *accountImporter) putDomains(recs []directory.Record) error {
	provider := imp.node.Directory().ProviderDomains
	var items []directory.PutDomain
	var sources []directory.DomainRecord
	for _, rec := range recs {
		imp.line = rec.Line
		for i, source := range rec.Domains {
			d := &source.Domain
			if slices.Contains(provider, d.Name) {
				imp.reject(fmt.Sprintf("domain %s is a provider domain and cannot belong to account %s", d.Name, d.Login))
				continue
			}
			old, err := imp.node.Directory().Domain(d.Name)
			if err != nil && mail.KindOf(err) != mail.Broken {
				return err
			}
			item := directory.PutDomain{Domain: rec.MergeDomain(i, old), IfVersion: directory.AnyVersion}
			if _, err := checkLostMailboxes(imp.node.Directory(), &item.Domain, old, imp.force); err != nil {
				imp.reject(err.Error())
				continue
			}
			items = append(items, item)
			source.Line = rec.Line
			sources = append(sources, source)
		}
	}
	for chunk := range slices.Chunk(items, directory.MaxBatch) {
		if _, err := imp.writeDomains(chunk, sources); err != nil {
			return err
		}
		sources = sources[len(chunk):]
	}
	return nil
}

// writeDomains writes each domain with the filter settings and lifetimes of the record at the same index. It returns
// the results for the accepted ones.
func (imp *importer) writeDomains(items []directory.PutDomain, recs []directory.DomainRecord) (accepted []directory.PutResult, err error) {
	previous, warnings := make([]*directory.Domain, len(items)), make([]string, len(items))
	for i, item := range items {
		previous[i], _ = imp.node.Directory().Domain(item.Domain.Name)                           // PutDomains reports any error
		lost, _ := checkLostMailboxes(imp.node.Directory(), &items[i].Domain, previous[i], true) // the callers have rejected unforced moves
		warnings[i] = joinNotes(dropFormerRoute(&items[i].Domain, previous[i]), dropFormerFallback(&items[i].Domain, previous[i]),
			dropFormerAddressRoutes(&items[i].Domain, previous[i]), lost)
	}
	var results []directory.PutResult
	for batch := range directory.DomainBatches(items) {
		more, err := command.Propose(imp.ctx, imp.node, directory.PutDomains{Items: batch, By: endpoint.CallerOf(imp.ctx).Name})
		if err == nil && len(more) != len(batch) {
			err = fmt.Errorf("the node returned %d results for %d items", len(more), len(batch))
		}
		if err != nil {
			return nil, err
		}
		results = append(results, more...)
	}
	for i, p := range results {
		old, d := previous[i], items[i].Domain
		imp.line = recs[i].Line
		if err := p.Err(); err != nil {
			imp.reject(err.Error())
			continue
		}
		accepted = append(accepted, p)
		if old != nil { // a search for each new domain would slow down large imports
			for _, warning := range domainForwardWarnings(endpoint.CallerOf(imp.ctx), imp.node.Directory(), &d, old) {
				imp.warn(warning)
			}
		}
		_ = d.CompleteRoutes(old, directory.RouteUnstated) // repeats what the command has done
		imp.warn(joinNotes(warnings[i], passwordWarning("domain", string(d.Name), d.Route, d.FallbackRoute), domainFallbackWarning(imp.node.Directory(), &d), addressPasswordWarning(&d)))
		filter, err := imp.setFilter(policy.Scope{Login: d.Login, Domain: d.Name}, recs[i].Filter)
		if err != nil {
			return accepted, err
		}
		lifetimes, err := imp.importLifetimes(d.Name, recs[i].Lifetimes)
		if err != nil {
			return accepted, err
		}
		filter = append(filter, lifetimes...)
		if old != nil && old.Version == p.Version && len(filter) == 0 {
			continue
		}
		imp.Domains++
		if old == nil || old.Route != d.Route || old.BackupMX != d.BackupMX {
			imp.noteNoEffect(routeNoEffect(&d))
		}
		if imp.reportChanges {
			imp.addChange("domain/"+string(d.Name), old == nil, directory.DomainDifferences(old, &d), filter)
		}
	}
	return accepted, nil
}

// addChange reports how an object's columns and its other settings change.
func (imp *importer) addChange(object string, isNew bool, columns []directory.Difference, settings []wire.Field) {
	var fields []wire.Field
	for _, d := range columns {
		fields = append(fields, wire.Field(d))
	}
	imp.Changes = append(imp.Changes, wire.Change{Object: object, New: isNew, Fields: append(fields, settings...)})
}

// domainImporter writes domains.
type domainImporter struct {
	importer
	batch []directory.DomainRecord
	seen  map[mail.Domain]bool // domains in the current batch
}

func (imp *domainImporter) add(rec directory.DomainRecord, err error) error {
	imp.Seen++
	if err != nil {
		imp.Fail(err.Error())
		return imp.SendIfDue()
	}
	if imp.seen[rec.Domain.Name] {
		if err := imp.commit(); err != nil {
			return err
		}
	}
	imp.seen[rec.Domain.Name] = true
	if imp.batch = append(imp.batch, rec); !imp.batchIsFull(len(imp.batch), directory.MaxBatch) {
		return nil
	}
	return imp.commit()
}

func (imp *domainImporter) commit() error {
	dir := imp.node.Directory()
	var items []directory.PutDomain
	var sources []directory.DomainRecord
	for _, rec := range imp.batch {
		imp.line = rec.Line
		old, err := dir.Domain(rec.Domain.Name)
		var d directory.Domain
		if err == nil {
			d, err = rec.Merge(old)
		}
		if err == nil {
			err = imp.checkNames(true, directory.DomainRecord{Domain: d})
		}
		if err == nil && slices.Contains(dir.ProviderDomains, d.Name) {
			err = fmt.Errorf("domain %s is a provider domain and cannot belong to account %s", d.Name, d.Login)
		}
		if err == nil {
			_, err = checkLostMailboxes(dir, &d, old, imp.force)
		}
		if err != nil {
			imp.reject(err.Error())
			continue
		}
		item := directory.PutDomain{Domain: d}
		if old != nil {
			item.IfVersion = old.Version
			hasSameSettings := d.CompleteRoutes(old, directory.RouteUnstated) == nil && old.HasSameSettings(&d)
			scope := policy.Scope{Login: d.Login, Domain: d.Name}
			if hasSameSettings && imp.hasSameLifetimes(old, rec.Lifetimes) && len(imp.diffFilter(scope, rec.Filter)) == 0 {
				imp.Unchanged++
			}
		}
		items = append(items, item)
		sources = append(sources, rec)
	}
	imp.batch = imp.batch[:0]
	clear(imp.seen)
	if len(items) == 0 {
		return imp.SendIfDue()
	}
	accepted, err := imp.writeDomains(items, sources)
	if err != nil {
		return imp.abortError("domains", err)
	}
	for _, p := range accepted {
		imp.Done++
		if p.Created {
			imp.Created++
		}
	}
	return imp.SendIfDue()
}

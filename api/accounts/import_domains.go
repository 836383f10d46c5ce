package accounts

import (
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// This file writes the domains of an account import or a domain import.

// domainWrite is a domain to import.
type domainWrite struct {
	directory.PutDomain
	old    *directory.Domain // may be nil
	source directory.DomainRecord

	// writeDomains sets these.
	result    directory.PutResult
	unchanged bool
}

// checkDomain refuses a domain that cannot belong to its account. old may be nil.
func (imp *importer) checkDomain(d, old *directory.Domain) error {
	if slices.Contains(imp.node.Directory().ProviderDomains, d.Name) {
		return fmt.Errorf("domain %s is a provider domain and cannot belong to account %s", d.Name, d.Login)
	}
	_, err := checkLostMailboxes(imp.node.Directory(), d, old, imp.force)
	return err
}

// putDomains writes the domains of the accounts that have been accepted.
func (imp *accountImporter) putDomains(recs []directory.Record) error {
	var writes []domainWrite
	for _, rec := range recs {
		for i, source := range rec.Domains {
			imp.line, imp.login = source.Line, rec.Account.Login
			old, err := imp.node.Directory().Domain(source.Domain.Name)
			if endpoint.IsFatal(err) {
				return err
			}
			d := rec.MergeDomain(i, old)
			if err = imp.sync.checkMove(source.Domain, old); err == nil {
				err = imp.checkDomain(&d, old)
			}
			if err != nil {
				imp.reject(err.Error())
				continue
			}
			writes = append(writes, domainWrite{PutDomain: directory.PutDomain{Domain: d, IfVersion: directory.AnyVersion}, old: old, source: source})
		}
	}
	return imp.writeDomains(writes)
}

// writeDomains writes the domains that differ, and then their filter settings and lifetimes.
func (imp *importer) writeDomains(writes []domainWrite) error {
	var items []directory.PutDomain
	var proposed []*domainWrite
	warnings := make([]string, len(writes))
	for i := range writes {
		w := &writes[i]
		if w.unchanged = w.old.IsUnchangedBy(w.Domain); w.unchanged {
			continue
		}
		lost, _ := checkLostMailboxes(imp.node.Directory(), &w.Domain, w.old, true) // the callers have rejected unforced moves
		warnings[i] = joinNotes(dropFormerRoute(&w.Domain, w.old), dropFormerFallback(&w.Domain, w.old), dropFormerAddressRoutes(&w.Domain, w.old), lost)
		items = append(items, w.PutDomain)
		proposed = append(proposed, w)
	}
	for batch := range directory.DomainBatches(items) {
		results, err := command.Propose(imp.ctx, imp.node, directory.PutDomains{Items: batch, By: endpoint.CallerOf(imp.ctx).Name})
		if err == nil && len(results) != len(batch) {
			err = fmt.Errorf("the node returned %d results for %d items", len(results), len(batch))
		}
		if err != nil {
			return err
		}
		for i, result := range results {
			w := proposed[i]
			w.result = result
			w.unchanged = w.old != nil && w.old.Version == result.Version
		}
		proposed = proposed[len(batch):]
	}
	for i := range writes {
		if err := imp.finishDomain(&writes[i], warnings[i]); err != nil {
			return err
		}
	}
	return nil
}

// finishDomain writes the filter settings and lifetimes of a domain, and reports its outcome.
func (imp *importer) finishDomain(w *domainWrite, warning string) error {
	old, d, dir := w.old, w.Domain, imp.node.Directory()
	imp.line, imp.login = w.source.Line, d.Login
	if err := w.result.Err(); err != nil {
		imp.reject(err.Error())
		return nil
	}
	if old != nil && !w.unchanged { // a search for each new domain would slow down large imports
		for _, warning := range domainForwardWarnings(endpoint.CallerOf(imp.ctx), dir, &d, old) {
			imp.warn(warning)
		}
	}
	_ = d.CompleteRoutes(old, directory.RouteUnstated) // repeats what the command has done
	imp.warn(joinNotes(warning, passwordWarning("domain", string(d.Name), d.Route, d.FallbackRoute), domainFallbackWarning(dir, &d), addressPasswordWarning(&d)))
	settings, err := imp.setFilter(policy.Scope{Login: d.Login, Domain: d.Name}, w.source.Filter)
	if err != nil {
		return err
	}
	lifetimes, err := imp.importLifetimes(d.Name, w.source.Lifetimes)
	if err != nil {
		return err
	}
	settings = append(settings, lifetimes...)
	if w.unchanged = w.unchanged && len(settings) == 0; w.unchanged {
		return nil
	}
	imp.Domains++
	if old == nil || old.Route != d.Route || old.BackupMX != d.BackupMX {
		imp.noteNoEffect(routeNoEffect(&d))
	}
	if imp.reportChanges {
		imp.addChange("domain/"+string(d.Name), old == nil, directory.DomainDifferences(old, &d), settings)
	}
	return nil
}

// domainImporter writes the records of a domain import.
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
	if imp.batch = append(imp.batch, rec); !imp.file.BatchIsFull(len(imp.batch), directory.MaxBatch) {
		return nil
	}
	return imp.commit()
}

func (imp *domainImporter) commit() error {
	var writes []domainWrite
	for _, rec := range imp.batch {
		imp.line = rec.Line
		old, err := imp.node.Directory().Domain(rec.Domain.Name)
		w := domainWrite{old: old, source: rec}
		if err == nil {
			w.Domain, err = rec.Merge(old)
		}
		if err == nil {
			err = imp.checkNames(true, directory.DomainRecord{Domain: w.Domain})
		}
		if err == nil {
			err = imp.checkDomain(&w.Domain, old)
		}
		if err != nil {
			imp.reject(err.Error())
			continue
		}
		if old != nil {
			w.IfVersion = old.Version
		}
		writes = append(writes, w)
	}
	imp.batch = imp.batch[:0]
	clear(imp.seen)
	if err := imp.writeDomains(writes); err != nil {
		return imp.abortError("domains", err)
	}
	for _, w := range writes {
		if w.result.Err() == nil {
			imp.count(w.result.Created, w.unchanged)
		}
	}
	return imp.SendIfDue()
}

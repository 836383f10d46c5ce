package accounts

import (
	"errors"
	"math/big"
	"slices"
	"sync"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
)

// This file judges an account file as a whole before anything is written. A row can take an address, alias or RADIUS
// name that another row gives up, so the rows that give up names are written first.

// importPlan is the result of the first pass over a file.
type importPlan struct {
	records    int
	unreadable int                  // records that have an error
	fatal      *directory.LineError // why the rest of the file cannot be read

	mailboxes recordSet
	repeated  recordSet // an earlier record has the same login

	// While makePlan runs, only planRecord uses the remaining fields.
	finished  recordSet // it would change nothing, or importFirst has taken it
	unchanged int64     // the accounts that makePlan has added to finished

	releases []release
	// These mailboxes change their mail addresses, which may be in a domain that the file adds.
	mailboxReleases []release
}

// recordSet is a set of records, by their Index.
type recordSet struct{ bits big.Int }

func (s *recordSet) add(index int)      { s.bits.SetBit(&s.bits, index, 1) }
func (s *recordSet) has(index int) bool { return s.bits.Bit(index) == 1 }

// release is a record that gives up some of its account's directory.Account.UniqueNames.
type release struct {
	directory.Record
	givesUp, takes []string
}

// makePlan makes the first pass over the file. It changes nothing. One batch of records is compared with the stored
// accounts while the next one is read, because both take about as long.
func (imp *accountImporter) makePlan() error {
	plan := &imp.plan
	var comparison sync.WaitGroup
	defer comparison.Wait()
	var batch []plannedRecord
	compareBatch := func() {
		comparison.Wait()
		records := batch
		batch = nil
		comparison.Go(func() {
			for i := range records {
				imp.planRecord(&records[i])
			}
		})
	}
	for rec, err := range imp.records(func(int) bool { return true }, nil) {
		plan.records++
		if err != nil {
			if tooLong := imp.file.CheckLength(err); tooLong != nil {
				return tooLong
			}
			if lineErr, ok := errors.AsType[*directory.LineError](err); ok && lineErr.Fatal {
				plan.fatal = lineErr
			}
			plan.unreadable++
			continue
		}
		isFirst := !imp.file.Conflicts.Has(accountKey(rec.Account.Login))
		if !isFirst {
			plan.repeated.add(rec.Index)
		}
		if err := imp.file.Conflicts.Add(rec.Line, accountAssignments(&rec)...); err != nil {
			return err
		}
		if rec.IsMailbox() {
			plan.mailboxes.add(rec.Index)
		}
		batch = append(batch, plannedRecord{rec, isFirst})
		if imp.file.BatchIsFull(len(batch), directory.MaxBatch) {
			compareBatch()
		}
	}
	compareBatch()
	comparison.Wait()
	if imp.file.Conflicts.Found { // a record that changes nothing may contradict another one
		plan.finished, plan.unchanged = recordSet{}, 0
	}
	return nil
}

type plannedRecord struct {
	directory.Record
	isFirst bool // no earlier record has the same login
}

// planRecord compares a record with the stored account. The second pass reports any error.
func (imp *accountImporter) planRecord(rec *plannedRecord) {
	plan, resolved := &imp.plan, rec.Record
	// The file may add the mailbox's domain. A record with a login still names its mailbox then.
	if rec.IsMailbox() && imp.resolveMailbox(&resolved) != nil && rec.ByAddress {
		return
	}
	old, _ := imp.node.Directory().StoredAccount(resolved.Account.Login)
	merged := imp.merge(&resolved, old)
	isOpen := imp.sync.list(&resolved, old, &merged)
	if old == nil || !isOpen {
		return
	}
	if !rec.IsMailbox() && imp.changesNothing(&rec.Record, old, &merged) {
		plan.finished.add(rec.Index)
		if rec.isFirst {
			plan.unchanged++
		}
		return
	}
	before, after := old.UniqueNames(), merged.UniqueNames()
	r := release{Record: rec.Record, givesUp: addAndRemove(before, nil, after), takes: addAndRemove(after, nil, before)}
	switch {
	case len(r.givesUp) == 0 || !rec.isFirst:
	case slices.Equal(old.MailAddresses, merged.MailAddresses):
		plan.releases = append(plan.releases, r)
	default:
		plan.mailboxReleases = append(plan.mailboxReleases, r)
	}
}

// changesNothing reports whether the second pass can skip the record of an existing account, as it can for most of a nightly
// file.
func (imp *accountImporter) changesNothing(rec *directory.Record, old, merged *directory.Account) bool {
	if rec.PasswordHash != "" || !imp.sync.isListed(old.Login) || imp.sync.enables(rec, merged) || !old.IsUnchangedBy(*merged) {
		return false
	}
	switches, err := imp.planSwitches(rec, merged)
	if err != nil || len(switches) > 0 || len(imp.diffFilter(policy.Scope{Login: old.Login}, rec.Filter)) > 0 {
		return false
	}
	for i, source := range rec.Domains {
		d, _ := imp.node.Directory().Domain(source.Domain.Name)
		if !d.IsUnchangedBy(rec.MergeDomain(i, d)) || !imp.hasSameLifetimes(d, source.Lifetimes) {
			return false
		}
		if len(imp.diffFilter(policy.Scope{Login: d.Login, Domain: d.Name}, source.Filter)) > 0 {
			return false
		}
	}
	return true
}

// importFirst writes records that give up names, each after those from which it takes one.
func (imp *accountImporter) importFirst(releases []release) error {
	for _, group := range orderReleases(releases) {
		for _, i := range group {
			imp.plan.finished.add(releases[i].Index)
		}
		var err error
		if len(group) == 1 {
			err = imp.add(releases[group[0]].Record, nil)
		} else {
			err = imp.exchange(releases, group)
		}
		if err != nil {
			return err
		}
	}
	return imp.commit()
}

// exchange writes a group of records that take names from each other in one command.
func (imp *accountImporter) exchange(releases []release, group []int) error {
	if err := imp.commit(); err != nil {
		return err
	}
	for _, i := range group {
		imp.addToBatch(releases[i].Record)
	}
	return imp.commitAs(directory.PutAccounts{Exchange: true})
}

// orderReleases returns groups of indexes. A record is in a later group than the records from which it takes a name,
// unless they form a cycle and thus share a group. The groups are the strongly connected components, as Tarjan's
// algorithm finds them.
func orderReleases(releases []release) (groups [][]int) {
	holders := map[string]int{}
	for i := range releases {
		for _, name := range releases[i].givesUp {
			holders[name] = i
		}
	}
	var stack []int
	depth := make([]int, len(releases)) // 1 + the position on the stack; 0 before the visit, and past any position after it
	var visit func(i int) (lowest int)
	visit = func(i int) (lowest int) {
		if depth[i] != 0 {
			return depth[i]
		}
		stack = append(stack, i)
		own := len(stack)
		depth[i], lowest = own, own
		for _, name := range releases[i].takes {
			if holder, ok := holders[name]; ok {
				lowest = min(lowest, visit(holder))
			}
		}
		if lowest == own {
			group := slices.Sorted(slices.Values(stack[own-1:]))
			stack = stack[:own-1]
			for _, member := range group {
				depth[member] = len(releases) + 1
			}
			groups = append(groups, group)
		}
		return lowest
	}
	for i := range releases {
		visit(i)
	}
	return groups
}

package accounts

import (
	"errors"
	"iter"
	"math/big"
	"slices"

	"bsmtpd/account/directory"
)

// This file judges an account file as a whole before anything is written. A row can take an address, alias or RADIUS
// name that another row gives up, so the rows that give up names are written first.

// importPlan is the result of the first pass over a file.
type importPlan struct {
	records    int
	unreadable int   // records that have an error
	fatal      error // why the rest of the file cannot be read

	mailboxes big.Int // a bit for the Index of each user mailbox

	releases []release
	// These mailboxes change their mail addresses, which may be in a domain that the file adds.
	mailboxReleases []release
}

// release is a record that gives up some of its account's directory.Account.UniqueNames.
type release struct {
	directory.Record
	givesUp, takes []string
}

// plan makes the first pass over the file. It changes nothing.
func (imp *accountImporter) plan(records iter.Seq2[directory.Record, error]) (*importPlan, error) {
	plan := &importPlan{}
	for rec, err := range records {
		plan.records++
		if err != nil {
			if tooLong := imp.file.CheckLength(err); tooLong != nil {
				return nil, tooLong
			}
			if lineErr, ok := errors.AsType[*directory.LineError](err); ok && lineErr.Fatal {
				plan.fatal = err
			}
			plan.unreadable++
			continue
		}
		isRepeated := imp.file.Conflicts.Has(accountKey(rec.Account.Login))
		if err := imp.file.Conflicts.Add(rec.Line, accountAssignments(&rec)...); err != nil {
			return nil, err
		}
		if rec.IsMailbox() {
			plan.mailboxes.SetBit(&plan.mailboxes, rec.Index, 1)
		}
		if !isRepeated {
			imp.planRecord(plan, rec)
		}
	}
	return plan, nil
}

// planRecord compares the first record of an account with the stored one. The second pass reports any error.
func (imp *accountImporter) planRecord(plan *importPlan, rec directory.Record) {
	resolved := rec
	if rec.IsMailbox() && imp.resolveMailbox(&resolved) != nil {
		return
	}
	old, _ := imp.node.Directory().StoredAccount(resolved.Account.Login)
	if old == nil {
		imp.sync.list(&resolved, nil, nil)
		return
	}
	merged := resolved.Merge(old)
	imp.sync.list(&resolved, old, &merged)
	before, after := old.UniqueNames(), merged.UniqueNames()
	r := release{Record: rec, givesUp: addAndRemove(before, nil, after), takes: addAndRemove(after, nil, before)}
	switch {
	case len(r.givesUp) == 0:
	case slices.Equal(old.MailAddresses, merged.MailAddresses):
		plan.releases = append(plan.releases, r)
	default:
		plan.mailboxReleases = append(plan.mailboxReleases, r)
	}
}

// importFirst writes records that give up names, each after those from which it takes one.
func (imp *accountImporter) importFirst(releases []release) error {
	for _, group := range orderReleases(releases) {
		for _, i := range group {
			imp.imported.SetBit(&imp.imported, releases[i].Index, 1)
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

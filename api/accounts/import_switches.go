package accounts

import (
	"fmt"

	"golang.org/x/sync/errgroup"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file applies the import columns relay and suspended, which stand for sending servers and a suspension.

// maxConcurrentSwitches is how many of their commands are proposed at once, so that they share entries of the Raft log.
const maxConcurrentSwitches = 100

// switchChange is one command for one of these columns.
type switchChange struct {
	line  int
	login mail.Login
	field wire.Field
	apply func() error

	obstacle string // why the change cannot be made; apply is nil then
}

// planSwitches returns the changes that a record makes to the account a, which has the record's addresses.
func (imp *accountImporter) planSwitches(rec *directory.Record, a *directory.Account) ([]switchChange, error) {
	changes, err := imp.planServers(rec, a)
	if err != nil {
		return nil, err
	}
	suspension, err := imp.planSuspension(rec, a)
	return append(changes, suspension...), err
}

func (imp *accountImporter) planServers(rec *directory.Record, a *directory.Account) (changes []switchChange, err error) {
	if rec.Relay == nil {
		return nil, nil
	}
	login, by := rec.Account.Login, endpoint.CallerOf(imp.ctx).Name
	for _, address := range a.Addresses {
		holder, _, err := relay.Reader{R: imp.node.Directory().R}.ByAddress(address)
		if err != nil {
			return nil, err
		}
		change := switchChange{line: rec.Line, login: login, field: wire.Field{Name: "sending server"}}
		switch name := address.String(); {
		case *rec.Relay == (holder.Login == login):
			continue
		case *rec.Relay:
			put := relay.PutServer{Login: login, Name: name, MaxServers: imp.handler.Relay.MaxServers(), By: by}
			change.field.New = name
			change.apply = func() error { return command.Do(imp.ctx, imp.node, put) }
		default:
			change.field.Old = name
			change.apply = func() error {
				return command.Do(imp.ctx, imp.node, relay.RemoveServer{Login: login, Name: name, By: by})
			}
		}
		changes = append(changes, change)
	}
	return changes, nil
}

// planSuspension sets or ends the suspension that the column stands for. It also ends that of an account that returns to a
// synced file. Any other suspension is the operator's, and stays.
func (imp *accountImporter) planSuspension(rec *directory.Record, a *directory.Account) ([]switchChange, error) {
	login := rec.Account.Login
	isReturning := imp.sync.hasSuspended(login) && a.Inactive != directory.LeftReason // an export repeats that reason
	if rec.Suspended == nil && !isReturning {
		return nil, nil
	}
	current, err := imp.suspensionOf(login)
	if err != nil {
		return nil, err
	}
	isWanted := rec.Suspended != nil && *rec.Suspended
	hasLeft := current != nil && current.IsFromSync()
	change := switchChange{line: rec.Line, login: login}
	switch {
	case hasLeft && !isReturning: // a plain import does not bring the account back
		return nil, nil
	case isWanted && current != nil && !current.IsFromImport():
		change.obstacle = fmt.Sprintf("account %s keeps the suspension by %s, which does not defer its submissions; "+
			"to replace it, run this and import again: bsmtpd delivery resume %s", login, current.Hold.By, current.Scope)
	case isWanted && current == nil, isWanted && hasLeft:
		change.field = wire.Field{Name: "suspended", Old: "false", New: "true"}
		change.apply = func() error { return imp.suspend(login, spool.Suspend{Reason: spool.ImportSuspensionReason}) }
	case !isWanted && current != nil && current.IsFromImport():
		change.field = wire.Field{Name: "suspended", Old: "true", New: "false"}
		change.apply = func() error { return imp.suspend(login, spool.Suspend{Resume: true}) }
	default:
		return nil, nil
	}
	return []switchChange{change}, nil
}

// suspensionOf returns the suspension of an account's own queue, or nil if none is in effect.
func (imp *importer) suspensionOf(login mail.Login) (*spool.Suspension, error) {
	return imp.node.Spool().SuspensionOf(spool.SuspensionScope(spool.AccountQueue(login)), imp.node.Now())
}

// suspend proposes c for an account's queue, except in a dry run.
func (imp *importer) suspend(login mail.Login, c spool.Suspend) error {
	if imp.DryRun {
		return nil
	}
	c.Scope = spool.SuspensionScope(spool.AccountQueue(login))
	c.By = endpoint.CallerOf(imp.ctx).Name
	return imp.node.Suspend(imp.ctx, c)
}

// applySwitches proposes the commands, and rejects the record of each that is refused.
func (imp *accountImporter) applySwitches(changes []switchChange) error {
	var group errgroup.Group
	group.SetLimit(maxConcurrentSwitches)
	if imp.DryRun { // which is not safe for concurrent use
		group.SetLimit(1)
	}
	refusals := make([]error, len(changes))
	for i, c := range changes {
		group.Go(func() error {
			err := c.apply()
			if isRefusal(err) {
				refusals[i], err = err, nil
			}
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return err
	}
	for i, c := range changes {
		if refusals[i] != nil {
			imp.line, imp.login = c.line, c.login
			imp.reject(fmt.Sprintf("account %s: %s: %v", c.login, c.field.Name, refusals[i]))
		}
	}
	return nil
}

package sending

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// ForwardImportQuery holds the query parameters of a forward import.
type ForwardImportQuery struct {
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

// forwardImport is one run of a forward import.
type forwardImport struct {
	*ForwardHandler
	p    *endpoint.Reporter
	file *endpoint.ImportedFile
	rows *forwardFile

	// unprotected holds, by @domain, a plain mailbox in the file whose mail a forward of that domain would take.
	unprotected map[mail.Address]forwardRow
}

func (h *ForwardHandler) importForwards(ctx context.Context, in *ForwardImportQuery) (*huma.StreamResponse, error) {
	query := &endpoint.ImportQuery{DryRun: in.DryRun, Name: in.Name}
	return h.Streams.ImportBuffered(ctx, query, func(p *endpoint.Reporter, file *endpoint.ImportedFile) error {
		rows, err := scanForwardFile(file.Open, file.Target.Directory)
		if err != nil {
			return endpoint.Invalid(err)
		}
		imp := &forwardImport{ForwardHandler: h, p: p, file: file, rows: rows, unprotected: map[mail.Address]forwardRow{}}
		if err := imp.findConflicts(ctx); err != nil {
			return err
		}
		if err := imp.importRows(ctx); err != nil {
			return err
		}
		return imp.warnOfResults(ctx)
	})
}

func (imp *forwardImport) importRows(ctx context.Context) error {
	p := imp.p
	for row, err := range imp.rows.forwards(imp.file.WarnTo(p)) {
		switch {
		case err != nil:
			return err
		case row.isInactive:
			p.InactiveRows++
		case row.isPlainMailbox():
			p.PlainMailboxes++
		case row.err != nil:
			p.Seen++
			p.Fail(fmt.Sprintf("%s:%d: %v", imp.file.Name, row.line, row.err))
		default:
			p.Seen++
			err := imp.importRow(ctx, row)
			if isServerFailure(err) {
				return err
			}
			if err != nil {
				p.Fail(fmt.Sprintf("%s:%d: %v", imp.file.Name, row.line, err))
			}
		}
		if err := p.SendIfDue(); err != nil {
			return err
		}
	}
	return nil
}

// warnOfResults makes the last pass over the file, because a later row may add a group's member or a catch-all.
func (imp *forwardImport) warnOfResults(ctx context.Context) error {
	for row, err := range imp.rows.forwards(nil) {
		if err != nil {
			return err
		}
		for _, warning := range imp.warnings(ctx, row) {
			imp.file.WarnTo(imp.p)(row.line, warning)
		}
		if err := imp.p.SendIfDue(); err != nil {
			return err
		}
	}
	return nil
}

// warnings describes where the mail of a row's address does not go as the row says.
func (imp *forwardImport) warnings(ctx context.Context, row forwardRow) (warnings []string) {
	dir := imp.file.Target.Directory
	if row.isInactive {
		if imp.rows.lastLines[digestOf(row)] == 0 && hasStoredForward(dir, row.address()) {
			warnings = append(warnings, fmt.Sprintf("the row is inactive, but the existing forward stays; to end it: bsmtpd forward remove %s", row.from))
		}
		return warnings
	}
	if row.err != nil {
		return nil
	}
	if row.hasVacation {
		warnings = append(warnings, fmt.Sprintf("the vacation reply of %s is not imported", row.from))
	}
	if row.isPlainMailbox() {
		if login := forwardingAccount(dir, row.address()); login != "" {
			warnings = append(warnings, fmt.Sprintf("the row has no forward, but mail for %s is forwarded; see: bsmtpd forward list %s", row.from, login))
		}
		return warnings
	}
	c, err := imp.putCommand(ctx, row.from, row.PutForward)
	if err != nil {
		return warnings // importRows has reported it
	}
	warnings = append(warnings, removedWarnings(endpoint.CallerOf(ctx), dir, c)...)
	if warning := skippedMembersWarning(dir, c); warning != "" {
		warnings = append(warnings, warning)
	}
	return warnings
}

// hasStoredForward reports whether exactly this address or @domain has a forward.
func hasStoredForward(dir directory.Reader, a mail.Address) bool {
	login, _ := relay.Owner(dir, a)
	f, _ := relay.StoredForward(dir, login, a)
	return f != nil
}

// forwardingAccount returns the account of an address to which any forward applies, and otherwise "".
func forwardingAccount(dir directory.Reader, a mail.Address) mail.Login {
	dest, err := dir.Lookup(a)
	if err != nil || dest.Account == nil {
		return ""
	}
	if expansion, _ := (relay.Reader{R: dir.R}).Expand(dir, a, dest); expansion == nil {
		return ""
	}
	return dest.Account.Login
}

// isServerFailure reports whether an error would also affect the remaining rows.
func isServerFailure(err error) bool {
	switch mail.KindOf(err) {
	case mail.Invalid, mail.NotFound, mail.Conflict, mail.Exists, mail.Limit:
		return errors.Is(err, command.ErrDryRunTooLarge)
	}
	return err != nil
}

// findConflicts makes a pass over the file before the import. It finds the addresses of one mailbox that are forwarded
// differently, and the plain mailboxes that conflict with a catch-all.
func (imp *forwardImport) findConflicts(ctx context.Context) error {
	for row, err := range imp.rows.forwards(nil) {
		switch {
		case err != nil:
			return endpoint.Invalid(err)
		case row.isInactive, row.err != nil:
		case row.isPlainMailbox():
			err = imp.notePlainMailbox(row)
		default:
			err = imp.noteForward(ctx, row)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (imp *forwardImport) noteForward(ctx context.Context, row forwardRow) error {
	_, _, updated, err := imp.planRow(ctx, imp.file.Target, row)
	switch {
	case isServerFailure(err):
		return err
	case err != nil:
		return nil // importRows reports it
	}
	return imp.file.Conflicts.Add(row.line, forwardAssignment(updated))
}

// notePlainMailbox records that no forward in the file may take the mail of a row's address. In Postfix, such a row
// exempts the address from its domain's catch-all. Here, only a mailbox or a route does.
func (imp *forwardImport) notePlainMailbox(row forwardRow) error {
	dest, err := imp.file.Target.Directory.Lookup(row.address())
	switch {
	case isServerFailure(err):
		return err
	case dest.Kind == directory.Mailbox:
		return imp.file.Conflicts.Add(row.line, forwardAssignment(&relay.Forward{Login: dest.Holder().Login}))
	case dest.Kind == directory.Customer && !dest.IsKnown():
		imp.unprotected["@"+mail.Address(row.address().Domain())] = row
	}
	return nil
}

func forwardAssignment(f *relay.Forward) endpoint.Assignment {
	key := string(f.From)
	if key == "" {
		key = "the mailbox of " + string(f.Login)
	}
	return endpoint.Assignment{Key: key, Value: fmt.Sprint(f.To, f.KeepCopy, f.Group)}
}

// planRow returns a row's command, the forward that it replaces (nil if there is none) and the new forward.
func (h *ForwardHandler) planRow(ctx context.Context, target endpoint.Target, row forwardRow) (c relay.PutForward, old, updated *relay.Forward, err error) {
	if row.Kind == "" {
		row.Kind = existingKind(target.Directory, row)
	}
	if c, err = h.putCommand(ctx, row.from, row.PutForward); err != nil {
		return c, nil, nil, err
	}
	old, updated, err = c.Plan(target.Directory.R, h.Node.Now())
	if err == nil && old != nil && !row.hasKeep && old.KeepCopy && !updated.Group {
		c.KeepCopy, updated.KeepCopy = true, true
	}
	return c, old, updated, err
}

// existingKind returns the kind for a row that has none. A group stays a group, and a row that repeats a user's forward
// does not create a second one. Plan reports unreadable records.
func existingKind(dir directory.Reader, row forwardRow) string {
	from := relay.NormalizeAddress(mail.Address(row.from))
	dest, _ := dir.Lookup(from)
	if dest.User != nil {
		forwards, _ := endpoint.ForwardsOf(dir, dest.User)
		for _, f := range forwards {
			name, kind := endpoint.ForwardName(dir, &f)
			if name == from && f.KeepCopy == row.Keep && slices.Equal(f.To, row.To) {
				return kind
			}
		}
	} else if isGroup(dir, row.from) {
		return wire.ForwardGroup
	}
	return wire.ForwardProvider
}

func (imp *forwardImport) importRow(ctx context.Context, row forwardRow) error {
	p, file := imp.p, imp.file
	c, old, updated, err := imp.planRow(ctx, file.Target, row)
	if err != nil {
		return err
	}
	if mailbox, ok := imp.unprotected[updated.From]; ok {
		return mail.Failf(mail.Conflict, "the catch-all %s would take the mail of %s (line %d), which has no mailbox or route of its own; "+
			"first add one for each of the domain's users with bsmtpd mailbox add or bsmtpd domain route", row.from, mailbox.from, mailbox.line)
	}
	if err := file.Conflicts.Check(row.line, forwardAssignment(updated)); err != nil {
		return endpoint.Invalid(err)
	}
	if old != nil {
		if exported, _ := old.ForExport(file.Target.Directory, false); updated.SameSettings(exported) {
			old = exported
		}
	}
	change := wire.Change{Object: "forward/" + string(c.From), New: old == nil, Fields: changedFields(old, updated)}
	if len(change.Fields) == 0 {
		p.Unchanged++
	} else if err := imp.store(ctx, file.Target, file.Target.Directory, c); err != nil {
		return err
	} else if p.DryRun {
		p.Changes = append(p.Changes, change)
	}
	if p.Done++; change.New {
		p.Created++
	}
	return nil
}

// changedFields returns the columns in which two forwards differ. old may be nil.
func changedFields(old, updated *relay.Forward) []wire.Field {
	cells := func(f *relay.Forward) (to, keep string) {
		if f == nil {
			return "", "no"
		}
		for _, a := range f.To {
			to += " " + string(a)
		}
		if keep = "no"; f.KeepCopy {
			keep = "yes"
		}
		return strings.TrimSpace(to), keep
	}
	to, keep := wire.Field{Name: "to"}, wire.Field{Name: "keep"}
	to.Old, keep.Old = cells(old)
	to.New, keep.New = cells(updated)
	kind := wire.Field{Name: "kind"}
	if old != nil && old.Group {
		kind.Old = wire.ForwardGroup
	}
	if updated.Group {
		kind.New = wire.ForwardGroup
	}
	return slices.DeleteFunc([]wire.Field{to, keep, kind}, func(f wire.Field) bool { return f.Old == f.New })
}

package sending

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// ForwardImportQuery holds the query parameters of a forward import.
type ForwardImportQuery struct {
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

func (h *ForwardHandler) importForwards(ctx context.Context, in *ForwardImportQuery) (*huma.StreamResponse, error) {
	return h.Streams.ImportBuffered(ctx, &endpoint.ImportQuery{DryRun: in.DryRun, Name: in.Name}, func(p *endpoint.Reporter, file *endpoint.ImportedFile) error {
		if err := h.findConflicts(ctx, file); err != nil {
			return err
		}
		for row, err := range readForwards(file.Open(), file.WarnTo(p)) {
			p.Seen++
			if lineErr := new(textfile.Error); errors.As(err, &lineErr) {
				row.line, err = lineErr.Line, lineErr.Err
			} else if err = h.importRow(ctx, p, file, row); isServerFailure(err) {
				return err
			}
			if err != nil {
				p.Fail(fmt.Sprintf("%s:%d: %v", file.Name, row.line, err))
			}
			if err := p.SendIfDue(); err != nil {
				return err
			}
		}
		return h.warnOfSkippedMembers(ctx, p, file)
	})
}

// warnOfSkippedMembers makes the last pass over the file, because a later row may add a group's member.
func (h *ForwardHandler) warnOfSkippedMembers(ctx context.Context, p *endpoint.Reporter, file *endpoint.ImportedFile) error {
	for row, err := range readForwards(file.Open(), nil) {
		if err != nil {
			continue
		}
		c, err := h.putCommand(ctx, row.from, row.PutForward)
		if err != nil {
			continue // the import has reported it
		}
		for _, warning := range removedWarnings(endpoint.CallerOf(ctx), file.Target.Directory, c) {
			file.WarnTo(p)(row.line, warning)
		}
		if warning := skippedMembersWarning(file.Target.Directory, c); warning != "" {
			file.WarnTo(p)(row.line, warning)
		}
		if err := p.SendIfDue(); err != nil {
			return err
		}
	}
	return nil
}

// isServerFailure reports whether an error would also affect the remaining rows.
func isServerFailure(err error) bool {
	switch mail.KindOf(err) {
	case mail.Invalid, mail.NotFound, mail.Conflict, mail.Exists, mail.Limit:
		return errors.Is(err, command.ErrDryRunTooLarge)
	}
	return err != nil
}

// findConflicts makes the first pass over the file, to find addresses that several rows forward differently.
func (h *ForwardHandler) findConflicts(ctx context.Context, file *endpoint.ImportedFile) error {
	for row, err := range readForwards(file.Open(), nil) {
		if lineErr := new(textfile.Error); errors.As(err, &lineErr) {
			if lineErr.Fatal {
				return endpoint.Invalid(err)
			}
			continue
		}
		_, _, updated, err := h.planRow(ctx, file.Target, row)
		if isServerFailure(err) {
			return err
		}
		if err == nil {
			if err := file.Conflicts.Add(row.line, forwardAssignment(updated)); err != nil {
				return err
			}
		}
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

func (h *ForwardHandler) importRow(ctx context.Context, p *endpoint.Reporter, file *endpoint.ImportedFile, row forwardRow) error {
	c, old, updated, err := h.planRow(ctx, file.Target, row)
	if err != nil {
		return err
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
	} else if err := h.store(ctx, file.Target, file.Target.Directory, c); err != nil {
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

// forwardRow is one row of a CSV file of forwards.
type forwardRow struct {
	wire.PutForward
	line    int
	from    string
	hasKeep bool // the file has a keep column
}

const maxForwardRowBytes = 256 << 10

var forwardSchema = textfile.Schema{Names: []string{"from", "to", "keep", "kind"},
	Similar: map[string]string{"address": "from", "alias": "from", "source": "from", "goto": "to", "destination": "to", "kept": "keep", "keep copy": "keep"}}

// destinationPattern matches one address in a list. A quoted local part may contain separators.
var destinationPattern = regexp.MustCompile(`(?:"(?:[^"\\]|\\.)*"|[^\s\p{Z},;])+`)

// readForwards iterates over a CSV file of forwards. Errors are of type *textfile.Error, and iteration continues unless
// Fatal is set.
func readForwards(in io.Reader, warn textfile.WarnFunc) iter.Seq2[forwardRow, error] {
	return func(yield func(forwardRow, error) bool) {
		t, err := textfile.NewReader(in, maxForwardRowBytes, textfile.MatchColumns([]string{"from"}, []string{"to"}))
		var columns []int
		if err == nil {
			columns, err = matchForwardColumns(t, warn)
		}
		for err == nil {
			line, cells, readErr := t.Read()
			if lineErr := new(textfile.Error); readErr != nil && (!errors.As(readErr, &lineErr) || lineErr.Fatal) {
				err = readErr
				break
			}
			var row forwardRow
			if readErr == nil {
				row, readErr = parseForwardRow(line, columns, cells)
			}
			if !yield(row, readErr) {
				return
			}
		}
		if !errors.Is(err, io.EOF) {
			yield(forwardRow{}, err)
		}
	}
}

// matchForwardColumns returns each column's index in forwardSchema.
func matchForwardColumns(t *textfile.Reader, warn textfile.WarnFunc) ([]int, error) {
	fail := func(format string, args ...any) ([]int, error) {
		return nil, &textfile.Error{Line: t.HeaderLine(), Fatal: true, Err: fmt.Errorf(format, args...)}
	}
	if !slices.Contains(t.Names(), "from") || !slices.Contains(t.Names(), "to") {
		return fail("expected a header row with the columns from and to")
	}
	for _, name := range []string{"active", "inactive", "enabled", "disabled", "status"} {
		if slices.Contains(t.Names(), name) {
			return fail("column %q may disable forwards, so nothing was imported; remove the disabled rows, and put # before the column's name", name)
		}
	}
	return t.Match(forwardSchema, warn)
}

func parseForwardRow(line int, columns []int, cells []string) (forwardRow, error) {
	row := forwardRow{line: line, from: idn.AddressToASCII(cells[slices.Index(columns, 0)])}
	for _, to := range destinationPattern.FindAllString(cells[slices.Index(columns, 1)], -1) {
		row.To = append(row.To, mail.Address(idn.AddressToASCII(to)))
	}
	if i := slices.Index(columns, 3); i >= 0 {
		row.Kind = strings.ToLower(cells[i])
	}
	if i := slices.Index(columns, 2); i >= 0 {
		if row.Keep, row.hasKeep = textfile.ParseBool(cells[i]); !row.hasKeep {
			return row, &textfile.Error{Line: line, Err: errors.New("column keep must be yes or no")}
		}
	}
	return row, nil
}

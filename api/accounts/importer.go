package accounts

import (
	"context"
	"errors"
	"fmt"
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

// importer holds what the imports of accounts and of domains have in common.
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

	file *endpoint.ImportedFile
	line int // line number of the current record

	// An account can have several records, and counts as failed only once. failed is nil in a domain import.
	login  mail.Login // of the current record; empty if it is unreadable
	failed map[mail.Login]bool
}

// reject counts the current record as failed and reports text with its file name and line number.
func (imp *importer) reject(text string) {
	imp.fail(fmt.Sprintf("%s:%d: %s", imp.file.Name, imp.line, text))
}

// fail is like reject, for a text that has the file name and line number.
func (imp *importer) fail(text string) {
	if imp.failed[imp.login] {
		imp.Warn(text)
		return
	}
	if imp.failed != nil && imp.login != "" {
		imp.failed[imp.login] = true
	}
	imp.Fail(text)
}

// warn reports text, unless it is empty, with the file name and line number of the current record.
func (imp *importer) warn(text string) {
	if text != "" {
		imp.Warn(fmt.Sprintf("%s:%d: %s", imp.file.Name, imp.line, text))
	}
}

// newImporter returns an importer for one file. If reportChanges is true, a dry run reports each change.
func (h *ImportHandler) newImporter(ctx context.Context, p *endpoint.Reporter, file *endpoint.ImportedFile, reportChanges, force bool) importer {
	settings := *h.Settings
	settings.Node = targetNode{h.Node, file.Target}
	return importer{Reporter: p, node: settings.Node, ctx: ctx, reportChanges: reportChanges && p.DryRun, force: force, file: file,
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
	return mail.Failf(mail.KindOf(err), "the import stopped after %d %s: %w; it is safe to import the file again", imp.Done, noun, err)
}

// count adds an accepted account or domain to the totals.
func (imp *importer) count(isNew, isUnchanged bool) {
	imp.Done++
	switch {
	case isNew:
		imp.Created++
	case isUnchanged:
		imp.Unchanged++
	}
}

// addChange reports how an object's columns and its other settings change.
func (imp *importer) addChange(object string, isNew bool, columns []directory.Difference, settings []wire.Field) {
	var fields []wire.Field
	for _, d := range columns {
		fields = append(fields, wire.Field(d))
	}
	imp.Changes = append(imp.Changes, wire.Change{Object: object, New: isNew, Fields: append(fields, settings...)})
}

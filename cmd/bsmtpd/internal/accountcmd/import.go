package accountcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"unicode"

	"github.com/spf13/cobra"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/spill"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail/idn"
)

// importFormat returns "csv" or "jsonl", according to --format or else the file name extension.
func importFormat(flag, file string) (string, error) {
	file = strings.ToLower(file)
	switch {
	case flag == "csv" || flag == "jsonl":
		return flag, nil
	case flag != "":
		return "", cli.Usagef("--format %s: use csv or jsonl", flag)
	case strings.HasSuffix(file, ".jsonl"), strings.HasSuffix(file, ".ndjson"), strings.HasSuffix(file, ".json"):
		return "jsonl", nil
	case strings.HasSuffix(file, ".csv"), strings.HasSuffix(file, ".tsv"), strings.HasSuffix(file, ".txt"):
		return "csv", nil
	}
	if strings.HasSuffix(file, ".xlsx") || strings.HasSuffix(file, ".xls") || strings.HasSuffix(file, ".ods") {
		return "", cli.Usagef("%s is a spreadsheet; save it as \"CSV UTF-8\" and import that file", file)
	}
	return "", cli.Usagef("cannot determine the format of %s; use --format csv or --format jsonl", file)
}

func accountImport(a *cli.App) *cobra.Command {
	var sync bool
	var maxRemovals int
	upload := func(cl *client.Client, ctx context.Context, file io.Reader, format, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
		if sync {
			return cl.SyncAccounts(ctx, file, format, name, dryRun, maxRemovals, onProgress)
		}
		return cl.UpdateAccounts(ctx, file, format, name, dryRun, onProgress)
	}
	c := importCommand(a, importSpec{noun: "account", long: accountImportHelp, upload: upload,
		example: `  bsmtpd account import customers.csv --dry-run
  bsmtpd account import customers.csv
  bsmtpd account import billing.csv --sync
  zcat customers.jsonl.gz | bsmtpd account import - --format jsonl`})
	c.Flags().BoolVar(&sync, "sync", false, "also disable the accounts and remove the domains that have left the file")
	c.Flags().IntVar(&maxRemovals, "max-removals", wire.DefaultMaxRemovals, "with --sync, refuse a file that would disable or remove more than `N` accounts and domains")
	c.PreRunE = func(c *cobra.Command, _ []string) error {
		switch {
		case sync && c.Flags().Changed("force"):
			return cli.Usagef("--sync never moves a domain that has user mailboxes; omit --force")
		case !sync && c.Flags().Changed("max-removals"):
			return cli.Usagef("--max-removals needs --sync")
		case maxRemovals < 0:
			return cli.Usagef("--max-removals %d: use 0 or more", maxRemovals)
		}
		return nil
	}
	return c
}

const accountImportHelp = `Add or update accounts and their domains from a file, or from standard input if FILE is
"-". A missing column leaves that field unchanged, and an empty cell clears it.
Addresses, aliases, RADIUS names and domains can pass from one row to another. Without
--sync, nothing is removed.

With --sync, the server follows the file. An account that an earlier sync listed and that
has left the file is disabled. It keeps its mail, and gives up its IP addresses and RADIUS
names. If it returns, it is enabled again. A domain that has left its row is removed,
unless it has user mailboxes. Other accounts are left alone. If any row has an error,
nothing is disabled or removed.

An invalid record is reported with its line number, the other records are imported, and
the exit code is 1. If lines conflict, such as two owners for one domain, all of those
lines are rejected.

An unknown column is reported and ignored. But if it resembles a column that the file
lacks, such as Domain for domains, nothing is imported, because its values would be lost.
Correct the name, or write #Domain to ignore the column.

"bsmtpd account export" writes both of the formats below. Importing an export restores
each account in it to its exported state, but keeps any domains added since.

  csv    A header row names the columns: login, addresses, plan, quota, contact, locale,
         access, inactive, route, aliases, filtered, domains, fallback_route,
         relay_networks, radius_names, send_as, login_address, allowance (such as
         "10 5GiB"), when_full (reject, defer, or empty for the default), outage_notice,
         name, reference, note, route_password, fallback_route_password, password_hash, and the
         account's filter settings (spam, greylist and so on). Separate RADIUS names with
         commas, and other list items with spaces. Route passwords are never exported,
         and an empty cell keeps any password.
         Semicolon and tab delimiters and UTF-16 are accepted, and
         title rows above the header are skipped. The quota column needs a unit, such as
         50MiB. The inactive column is yes, no or the reason for disabling the account.
  jsonl  One object per line, with the fields of "bsmtpd account show -o json". This
         format includes each domain's filter settings. To get those as CSV, use
         "bsmtpd domain export". An export omits unset subdomains, backup MX, fallback
         and address routes, relay networks, RADIUS names, send_as, allowances, when_full,
         outage_notice, name, reference and note, so importing it does not clear them.

Two more columns are yes or no, and are never exported. relay registers the fixed addresses
as sending servers, or removes those. suspended is for an unpaid bill: the account's mail is
accepted and kept, and its submissions are deferred.

A user's mailbox is a record of its own, anywhere in the file. Write its address in the
login column and any aliases in mail_addresses. An export has the mailbox's login there
instead, its account in owner, and its address first in mail_addresses. The aliases
column always means addresses at the provider's domains.

In the CSV domains column, a suffix sets a domain's kind. Without a suffix, an existing
domain keeps its kind.

  a.example(push)                deliver mail to the customer's server
  a.example(catch-all)           store all mail in the account's mailbox
  a.example(mailbox:info:sales)  store mail for info@ and sales@ in the mailbox

Other suffixes set its options and routes. Combine them in this order, before the kind:

  a.example+subdomains           also accept mail for subdomains
  a.example+backup-mx            this service is only the backup MX
  a.example=mx1.a.example        the domain's own route
  a.example=mx1.a.example|mx2.a.example
                                 a route and a fallback route

--dry-run shows the changes to each account and domain without applying them.`

func domainImport(a *cli.App) *cobra.Command {
	return importCommand(a, importSpec{
		noun: "domain", long: `Add or update domains from a file, or from standard input if FILE is "-". The file is CSV
or JSON Lines, as for "bsmtpd account import". The output of "bsmtpd domain list -o json"
is accepted too. The columns are:

  domain       the domain name
  account      the account that owns the domain
  route        the server that the domain's mail is delivered to
  kind         push, catch-all or mailbox (which an export writes as box)
  addresses    the addresses of a mailbox domain, separated by spaces
  delay_after  time until a delay warning
  max_age      queue lifetime
  subdomains   yes to accept mail for subdomains
  fallback_route
               the server to try when the route is unreachable
  backup_mx    yes if this service is the domain's backup MX
  address_routes
               ADDRESS=ROUTE for each address with a route of its own
  route_password, fallback_route_password
               never exported; an empty cell keeps the password

Each filter setting listed by "bsmtpd domain show" (spam, greylist and so on) can also be
a column. A missing column leaves that field unchanged, and an empty cell clears it. If you
clear the route or a filter setting, the account's value applies.

The import rejects a max_age so short that queued mail would bounce. To set such a value,
use "bsmtpd domain set".

--dry-run shows the changes to each domain without applying them.`,
		example: `  bsmtpd domain export > domains.csv        # edit the file, then:
  bsmtpd domain import domains.csv --dry-run
  bsmtpd domain list -o json | sed s/old.example/new.example/ | bsmtpd domain import - --format jsonl`,
		upload: (*client.Client).UpdateDomains})
}

// importSpec describes one kind of import: the name of its records, its help text and its API call.
type importSpec struct {
	noun, long, example string
	force               bool // the value of --force
	upload              func(c *client.Client, ctx context.Context, file io.Reader, format, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error)
}

func importCommand(a *cli.App, spec importSpec) *cobra.Command {
	var format string
	var dryRun bool
	c := &cobra.Command{
		Use:     "import FILE|-",
		Short:   "Add or update " + spec.noun + "s from a file",
		Long:    spec.long,
		Example: spec.example,
		Args:    cli.ExactArgs("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			fileFormat, err := importFormat(format, args[0])
			if err != nil {
				return err
			}
			return importFile(a, c, spec, fileFormat, args[0], dryRun)
		},
	}
	c.Flags().StringVar(&format, "format", "", "csv or jsonl (default: from the file extension)")
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "show the changes without applying them")
	c.Flags().BoolVar(&spec.force, "force", false, forceMoveHelp)
	return c
}

// countingReader counts the bytes that were read.
type countingReader struct {
	r io.Reader
	n atomic.Int64
}

func (c *countingReader) Read(b []byte) (int, error) {
	n, err := c.r.Read(b)
	c.n.Add(int64(n))
	return n, err
}

// importSource is the input of an import.
type importSource struct {
	text         io.Reader
	size         int64 // as returned by cli.App.FileSize
	name, format string
	skipped      int64 // records that were reported and removed before the upload
}

// importName returns the name of a file argument in messages.
func importName(arg string) string {
	if arg == "-" {
		return "stdin"
	}
	return arg
}

func importFile(a *cli.App, c *cobra.Command, spec importSpec, format, name string, dryRun bool) error {
	in, err := a.Open(name)
	if err != nil {
		return err
	}
	defer in.Close()
	file := importSource{text: in, size: a.FileSize(name), name: importName(name), format: format}
	return uploadImport(c.Context(), a, spec, file, dryRun)
}

// uploadImport sends a file to the server, and prints its progress, errors and totals.
func uploadImport(ctx context.Context, a *cli.App, spec importSpec, file importSource, dryRun bool) error {
	name, total := file.name, file.size
	cl, err := a.Client()
	if err != nil {
		return err
	}
	if spec.force {
		cl = cl.ForceDomainMoves()
	}
	body := &countingReader{r: file.text}
	meter := a.Meter(spec.noun + "s")
	defer meter.Stop()
	var last wire.Progress
	changes := changeList{app: a, buffer: a.NewBuffer()}
	defer changes.buffer.Close()
	_, err = spec.upload(cl, ctx, client.SizedReader{Reader: body, Size: total}, file.format, name, dryRun, func(p wire.Progress) {
		if len(p.Errors)+len(p.Changes) > 0 {
			meter.Stop()
		}
		for _, text := range p.Errors {
			a.Note("bsmtpd: %s", output.Sanitize(text))
		}
		for _, ch := range p.Changes {
			changes.add(ch)
		}
		last = p
		meter.ShowFraction(p.Done, body.n.Load(), total)
	})
	meter.Stop()
	switch {
	case err != nil && ctx.Err() != nil:
		return fmt.Errorf("%s: interrupted after at least %s; run the import again to complete it", name, output.Plural(last.Done, spec.noun))
	case err != nil && last.Done > 0 && dryRun:
		return fmt.Errorf("%s: after %s: %w", name, output.Plural(last.Done, spec.noun), err)
	case err != nil && last.Done > 0:
		return fmt.Errorf("%s: after %s: %w; run the import again to complete it", name, output.Plural(last.Done, spec.noun), err)
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	}
	last.Errors, last.Changes = nil, nil
	last.Seen += file.skipped
	last.Failed += file.skipped
	if err := changes.printResult(spec.noun, last); err != nil {
		return err
	}
	if last.NoEffectCount > 1 {
		last.NoEffect += "; " + output.Plural(last.NoEffectCount-1, "other record") + " with such settings"
	}
	a.Warn(last.NoEffect)
	if last.Failed > 0 {
		return fmt.Errorf("%s: %s not imported", name, output.Plural(last.Failed, "record"))
	}
	return nil
}

// changeList prints the changes that a dry run or a sync reports. With -o json, it saves them for the one result object.
type changeList struct {
	app    *cli.App
	buffer *spill.Buffer // JSON objects, separated by commas
	count  int
	err    error
}

func (l *changeList) add(c wire.Change) {
	if !l.app.JSON() {
		fmt.Fprintln(l.app.Out, idn.Display(output.Sanitize(formatChange(c))))
		return
	}
	text, _ := json.Marshal(c) // cannot fail
	if l.count++; l.count > 1 {
		text = append([]byte(","), text...)
	}
	if l.err == nil {
		_, l.err = l.buffer.Write(text)
	}
}

// printResult prints the totals of an import, with the saved changes.
func (l *changeList) printResult(noun string, totals wire.Progress) error {
	switch {
	case l.err != nil:
		return l.err
	case l.count == 0:
		return l.app.PrintResult(totals, "%s", cli.ImportSummary(noun, totals))
	}
	text, _ := json.Marshal(totals) // cannot fail
	fmt.Fprintf(l.app.Out, `%s,"changes":[`, text[:len(text)-len("}")])
	_, err := io.Copy(l.app.Out, io.MultiReader(l.buffer.Open(), strings.NewReader("]}\n")))
	return err
}

// formatChange describes an import's changes to one account, domain or forward.
func formatChange(c wire.Change) string {
	kind, name, _ := strings.Cut(c.Object, "/")
	var parts []string
	if c.New {
		parts = append(parts, "new")
	}
	if c.Removed {
		parts = append(parts, "removed")
	}
	for _, f := range c.Fields {
		if c.New || strings.HasSuffix(f.Name, "password") { // a password has only the kind of change
			parts = append(parts, f.Name+" "+formatColumnValue(f.Name, f.New))
			continue
		}
		parts = append(parts, fmt.Sprintf("%s %s → %s", f.Name, formatColumnValue(f.Name, f.Old), formatColumnValue(f.Name, f.New)))
	}
	return kind + " " + name + ": " + strings.Join(parts, ", ")
}

// formatColumnValue formats the value of an import column for display.
func formatColumnValue(column, value string) string {
	if n, err := strconv.ParseInt(value, 10, 64); column == "quota" && err == nil {
		return formatQuota(n)
	}
	switch {
	case column == "kind":
		return cli.DomainKindNames.Name(value)
	case value == "" && column == "inactive":
		return "no"
	case value == "" && isFilterSetting(column):
		return "not set" // inherited from the account or the provider
	case value == "":
		return "none"
	case strings.ContainsFunc(value, func(r rune) bool { return r == ',' || unicode.IsSpace(r) }):
		return strconv.Quote(value)
	}
	return value
}

func isFilterSetting(column string) bool {
	_, err := policy.LookupSetting(column)
	return err == nil
}

func accountExport(a *cli.App) *cobra.Command {
	var format string
	var options client.ExportOptions
	c := &cobra.Command{
		Use:   "export [csv|jsonl]",
		Short: "Export all accounts with their domains and mailboxes to standard output",
		Example: `  bsmtpd account export csv > customers.csv
  bsmtpd account export jsonl | gzip > customers.jsonl.gz`,
		Args: cli.OptionalArgs("csv|jsonl"),
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 1 {
				format = args[0]
			}
			if format != "csv" && format != "jsonl" {
				return cli.Usagef("format %q: use csv or jsonl", format)
			}
			if a.JSON() && format == "csv" {
				a.Note("warning: this export is CSV despite -o json; for JSON lines: bsmtpd account export jsonl")
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			return cl.ExportAccountsWith(c.Context(), a.Out, format, options)
		},
	}
	c.Flags().StringVar(&format, "format", "csv", "csv or jsonl")
	c.Flags().BoolVar(&options.Mailboxes, "mailboxes", true, "write a record for each user's mailbox; --mailboxes=false omits them")
	c.Flags().BoolVar(&options.Passwords, "passwords", false, "include the password hashes of accounts and mailboxes")
	return c
}

func domainExport(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "export",
		Short:   "Export all domains and their filter settings to standard output as CSV",
		Example: "  bsmtpd domain export > domains.csv",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			if a.JSON() {
				a.Note("warning: this export is CSV despite -o json; for JSON lines: bsmtpd domain list -o json")
			}
			settings := policy.Columns() // a domain has none of settings.Appended
			out := textfile.NewWriter(a.Out)
			names, unset := directory.DomainColumns()
			names = slices.Insert(names, slices.Index(names, "kind"), settings.First...) // released columns keep their positions
			names = slices.Insert(names, slices.Index(names, "delay_after"), settings.Later...)
			names = append(names, settings.Last...)
			if err := out.Write(names); err != nil {
				return err
			}
			for d, err := range cl.Domains(c.Context(), "", client.Page{}) {
				if err != nil {
					return err
				}
				if err := out.Write(domainRow(&d, names, unset)); err != nil {
					return err
				}
			}
			return out.Flush()
		}),
	}
}

// domainRow returns the cells of a domain export. Each name is a JSON key of d or a filter setting.
func domainRow(d *wire.Domain, names []string, unset map[string]string) (row []string) {
	var fields map[string]any
	text, _ := json.Marshal(d) // cannot fail
	_ = json.Unmarshal(text, &fields)
	fields["addresses"] = strings.Join(d.Addresses, " ")
	fields["address_routes"] = formatAddressRoutes(d)
	for _, name := range names {
		cell := cmp.Or(d.Filter[name], unset[name])
		if value, ok := fields[name]; ok {
			cell = fmt.Sprint(value)
		}
		row = append(row, cell)
	}
	return row
}

package accountcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/internal/textfile"
)

// UsageCommand returns "bsmtpd usage".
func UsageCommand(a *cli.App) *cobra.Command {
	return cli.Group("usage", "Report monthly usage and charges", "", usageExport(a), usageShow(a))
}

func usageExport(a *cli.App) *cobra.Command {
	var f wire.UsageFilter
	var month, format string
	var mirrors bool
	c := &cobra.Command{
		Use:   "export",
		Short: "Export monthly usage for billing",
		Long: `Export each customer's inbound and outbound usage and charges, by default for the last
complete month. Months are in UTC, and usage is retained for two years.

CSV has one line per domain. An account's price, in cents, appears only on its first line
for each month, so that the column can be summed. JSON has one line per account and month.

Plan prices are set in relay.plans. The exported price includes MailMirror charges
(mirror.price_per_day); --mirrors itemizes them in two extra columns.`,
		Example: `  bsmtpd usage export
  bsmtpd usage export --month 2026-12 > december.csv
  bsmtpd usage export --from 2026-01 --to 2026-12 --format json`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			if month != "" {
				if f.From != "" || f.To != "" {
					return cli.Usagef("--month cannot be combined with --from or --to")
				}
				f.From, f.To = month, month
			}
			if err := checkMonths(&f); err != nil {
				return err
			}
			w, err := newUsageWriter(a, format)
			if err != nil {
				return err
			}
			if csv, ok := w.(*usageCSV); ok {
				csv.mirrors = mirrors
			}
			return writeUsage(c.Context(), a, f, w)
		},
	}
	s := c.Flags()
	s.BoolVar(&mirrors, "mirrors", false, "add the columns mirror_hours and mirror_cents to CSV")
	s.StringVar(&month, "month", "", "month to export, such as 2026-12 (default: the last complete month)")
	s.StringVar(&f.From, "from", "", "first month to export")
	s.StringVar(&f.To, "to", "", "last month to export (default: the last complete month)")
	s.StringVar(&f.Account, "account", "", "export only this account")
	s.StringVar(&format, "format", "", "csv, json or table (default: table on a terminal, otherwise csv)")
	return c
}

func usageShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "show LOGIN",
		Short:   "Show an account's usage for this month and the previous twelve",
		Example: "  bsmtpd usage show jansen",
		Args:    cli.ExactArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := cli.ParseLogin(args[0])
			if err != nil {
				return err
			}
			current := currentMonth()
			f := wire.UsageFilter{From: current.AddDate(0, -12, 0).Format(monthLayout), To: current.Format(monthLayout), Account: string(login)}
			format := "table"
			if a.JSON() {
				format = "json"
			}
			w, err := newUsageWriter(a, format)
			if err != nil {
				return err
			}
			return writeUsage(c.Context(), a, f, w)
		},
	}
}

const monthLayout = "2006-01"

func currentMonth() time.Time {
	now := time.Now().UTC()
	return time.Date(now.Year(), now.Month(), 1, 0, 0, 0, 0, time.UTC)
}

func checkMonths(f *wire.UsageFilter) error {
	for _, m := range []string{f.From, f.To} {
		if _, err := time.Parse(monthLayout, m); m != "" && err != nil {
			return cli.Usagef("invalid month %q; use a form such as 2026-12", m)
		}
	}
	_, err := cli.ParseLogin(f.Account)
	return err
}

// formatMonthRange describes the months that f selects.
func formatMonthRange(f *wire.UsageFilter) string {
	to := cmp.Or(f.To, currentMonth().AddDate(0, -1, 0).Format(monthLayout))
	if from := cmp.Or(f.From, to); from < to {
		return from + " to " + to
	}
	return max(f.From, to)
}

// usageWriter writes usage records in one output format.
type usageWriter interface {
	write(*wire.Usage) error
	flush() error
}

func newUsageWriter(a *cli.App, format string) (usageWriter, error) {
	switch {
	case format == "" && a.JSON(), format == "json", format == "jsonl":
		return usageJSON{a}, nil
	case format == "table", format == "" && (a.Output == "table" || output.IsTerminal(a.RawOut)):
		return &usageTable{t: a.Table("ACCOUNT", "MONTH", "PLAN", ">PRICE", "DOMAIN", a.Label(">RECEIVED", ">GOT"), ">>", ">SENT", ">>")}, nil
	case format == "csv", format == "":
		return &usageCSV{csv: textfile.NewWriter(a.Out)}, nil
	}
	return nil, cli.Usagef("--format %s: use csv, json or table", format)
}

func writeUsage(ctx context.Context, a *cli.App, f wire.UsageFilter, w usageWriter) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	n, current, incomplete := 0, currentMonth().Format(monthLayout), false
	for u, err := range cl.Usage(ctx, f) {
		if err != nil {
			return err
		}
		n, incomplete = n+1, incomplete || u.Month == current
		if err := w.write(&u); err != nil {
			return err
		}
	}
	if err := w.flush(); err != nil {
		return err
	}
	if n == 0 {
		a.Note("no usage to bill for %s", formatMonthRange(&f))
	}
	if incomplete {
		a.Note("%s has not ended, so its figures are incomplete", current)
	}
	return nil
}

// usageJSON writes one JSON line per account and month.
type usageJSON struct{ a *cli.App }

func (w usageJSON) write(u *wire.Usage) error { return w.a.PrintJSON(u) }
func (w usageJSON) flush() error              { return nil }

// usageCSV writes one CSV line per domain and month.
type usageCSV struct {
	csv         *textfile.Writer
	wroteHeader bool

	mirrors bool // add the mirror columns; optional because scripts may rely on the column count
}

// writeHeader writes the header row once. It is not called until the server has responded, because a header alone
// would make a failed export appear to show no usage.
func (w *usageCSV) writeHeader() error {
	if w.wroteHeader {
		return nil
	}
	w.wroteHeader = true
	header := []string{"account", "month", "plan", "price_cents", "currency", "domain", "messages_in", "bytes_in", "messages_out", "bytes_out"}
	if w.mirrors {
		header = append(header, "mirror_hours", "mirror_cents")
	}
	return w.csv.Write(header)
}

func (w *usageCSV) write(u *wire.Usage) error {
	if err := w.writeHeader(); err != nil {
		return err
	}
	price := strconv.FormatInt(u.PriceCents, 10)
	for _, d := range usageDomains(u) {
		row := []string{string(u.Account), u.Month, u.Plan, price, u.Currency, string(d.Domain)}
		for _, n := range []int64{d.MessagesIn, d.BytesIn, d.MessagesOut, d.BytesOut} {
			row = append(row, strconv.FormatInt(n, 10))
		}
		if m := cmp.Or(d.Mirror, &wire.MirrorUsage{}); w.mirrors {
			row = append(row, strconv.FormatInt(m.KeepHours, 10), strconv.FormatInt(m.PriceCents, 10))
		}
		if err := w.csv.Write(row); err != nil {
			return err
		}
		price = ""
	}
	return nil
}

func (w *usageCSV) flush() error { return errors.Join(w.writeHeader(), w.csv.Flush()) }

// usageDomains returns u.Domains or one empty entry, so that a paying account without mail still gets a line.
func usageDomains(u *wire.Usage) []wire.DomainUsage {
	if len(u.Domains) == 0 {
		return []wire.DomainUsage{{}}
	}
	return u.Domains
}

// usageTable writes usage as a text table, followed by the total price.
type usageTable struct {
	t          *output.Table
	totalCents int64
	currency   string
}

func (w *usageTable) write(u *wire.Usage) error {
	w.totalCents, w.currency = w.totalCents+u.PriceCents, u.Currency
	account, month, plan, price := string(u.Account), u.Month, u.Plan, output.Money(u.PriceCents)
	for _, d := range usageDomains(u) {
		name := string(d.Domain)
		if name == "" && d.MessagesOut > 0 {
			name = "unknown senders"
		}
		if m := d.Mirror; m != nil && m.PriceCents > 0 {
			name += fmt.Sprintf(" (%s mirror: %s)", output.Hours(m.KeepHours), output.Money(m.PriceCents))
		}
		w.t.Row(account, month, plan, price, name, output.Nonzero(d.MessagesIn), formatVolume(d.BytesIn), output.Nonzero(d.MessagesOut), formatVolume(d.BytesOut))
		account, month, plan, price = "", "", "", ""
	}
	return w.t.Err
}

func (w *usageTable) flush() error {
	if w.totalCents > 0 {
		w.t.Title(fmt.Sprintf("total %s %s", output.Money(w.totalCents), w.currency))
	}
	return w.t.Flush()
}

// formatVolume formats a size in decimal units, which prices use. It returns "" for 0.
func formatVolume(bytes int64) string {
	switch {
	case bytes == 0:
		return ""
	case bytes >= 1e9:
		return fmt.Sprintf("%.2fGB", float64(bytes)/1e9)
	case bytes >= 1e6:
		return fmt.Sprintf("%.1fMB", float64(bytes)/1e6)
	}
	return fmt.Sprintf("%.1fkB", float64(bytes)/1e3)
}

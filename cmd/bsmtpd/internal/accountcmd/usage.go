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
(mirror.day_price); --mirrors itemizes them in two extra columns.`,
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
			to, err := newUsageWriter(a, format)
			if err != nil {
				return err
			}
			if sheet, ok := to.(*usageSheet); ok {
				sheet.mirrors = mirrors
			}
			return writeUsage(c.Context(), a, f, to)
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
			this := thisMonth()
			f := wire.UsageFilter{From: this.AddDate(0, -12, 0).Format(monthForm), To: this.Format(monthForm), Account: string(login)}
			format := "table"
			if a.JSON() {
				format = "json"
			}
			to, err := newUsageWriter(a, format)
			if err != nil {
				return err
			}
			return writeUsage(c.Context(), a, f, to)
		},
	}
}

const monthForm = "2006-01"

func thisMonth() time.Time {
	now := time.Now().UTC()
	return time.Date(now.Year(), now.Month(), 1, 0, 0, 0, 0, time.UTC)
}

func checkMonths(f *wire.UsageFilter) error {
	for _, m := range []string{f.From, f.To} {
		if _, err := time.Parse(monthForm, m); m != "" && err != nil {
			return cli.Usagef("invalid month %q; use a form such as 2026-12", m)
		}
	}
	_, err := cli.ParseLogin(f.Account)
	return err
}

// monthsOf names the months that a filter chooses.
func monthsOf(f *wire.UsageFilter) string {
	to := cmp.Or(f.To, thisMonth().AddDate(0, -1, 0).Format(monthForm))
	if from := cmp.Or(f.From, to); from < to {
		return from + " to " + to
	}
	return max(f.From, to)
}

// usageWriter writes usage in one of the forms.
type usageWriter interface {
	write(*wire.Usage) error
	end() error
}

func newUsageWriter(a *cli.App, format string) (usageWriter, error) {
	switch {
	case format == "" && a.JSON(), format == "json", format == "jsonl":
		return usageLines{a}, nil
	case format == "table", format == "" && (a.Output == "table" || output.IsTerminal(a.RawOut)):
		return &usageTable{a: a, t: a.Table("ACCOUNT", "MONTH", "PLAN", ">PRICE", "DOMAIN", a.Label(">RECEIVED", ">GOT"), ">>", ">SENT", ">>")}, nil
	case format == "csv", format == "":
		return &usageSheet{csv: textfile.NewWriter(a.Out)}, nil
	}
	return nil, cli.Usagef("--format %s: use csv, json or table", format)
}

func writeUsage(ctx context.Context, a *cli.App, f wire.UsageFilter, to usageWriter) error {
	cl, err := a.Client()
	if err != nil {
		return err
	}
	n, this, runs := 0, thisMonth().Format(monthForm), false
	for u, err := range cl.Usage(ctx, f) {
		if err != nil {
			return err
		}
		n, runs = n+1, runs || u.Month == this
		if err := to.write(&u); err != nil {
			return err
		}
	}
	if err := to.end(); err != nil {
		return err
	}
	if n == 0 {
		a.Note("no usage to bill for %s", monthsOf(&f))
	}
	if runs {
		a.Note("%s has not ended, so its figures are incomplete", this)
	}
	return nil
}

type usageLines struct{ a *cli.App }

func (w usageLines) write(u *wire.Usage) error { return w.a.PrintJSON(u) }
func (w usageLines) end() error                { return nil }

type usageSheet struct {
	csv    *textfile.Writer
	headed bool

	mirrors bool // programs that read the other columns may count them
}

// head waits for the first answer: a sheet with nothing but a head would say that nobody has sent.
func (w *usageSheet) head() error {
	if w.headed {
		return nil
	}
	w.headed = true
	head := []string{"account", "month", "plan", "price_cents", "currency", "domain", "messages_in", "bytes_in", "messages_out", "bytes_out"}
	if w.mirrors {
		head = append(head, "mirror_hours", "mirror_cents")
	}
	return w.csv.Write(head)
}

func (w *usageSheet) write(u *wire.Usage) error {
	if err := w.head(); err != nil {
		return err
	}
	price := strconv.FormatInt(u.PriceCents, 10)
	for _, d := range domainsOf(u) {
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

func (w *usageSheet) end() error { return errors.Join(w.head(), w.csv.Flush()) }

// domainsOf has one at least, so that who pays without any mail has a line.
func domainsOf(u *wire.Usage) []wire.DomainUsage {
	if len(u.Domains) == 0 {
		return []wire.DomainUsage{{}}
	}
	return u.Domains
}

// usageTable is for people, with the sum of all prices below.
type usageTable struct {
	a        *cli.App
	t        *output.Table
	sum      int64
	currency string
}

func (w *usageTable) write(u *wire.Usage) error {
	w.sum, w.currency = w.sum+u.PriceCents, u.Currency
	account, month, plan, price := string(u.Account), u.Month, u.Plan, output.Money(u.PriceCents)
	for _, d := range domainsOf(u) {
		name := string(d.Domain)
		if name == "" && d.MessagesOut > 0 {
			name = "unknown senders"
		}
		if m := d.Mirror; m != nil && m.PriceCents > 0 {
			name += fmt.Sprintf(" (%s mirror: %s)", output.Hours(m.KeepHours), output.Money(m.PriceCents))
		}
		w.t.Row(account, month, plan, price, name, output.Nonzero(d.MessagesIn), volume(d.BytesIn), output.Nonzero(d.MessagesOut), volume(d.BytesOut))
		account, month, plan, price = "", "", "", ""
	}
	return w.t.Err
}

func (w *usageTable) end() error {
	if w.sum > 0 {
		w.t.Title(fmt.Sprintf("total %s %s", output.Money(w.sum), w.currency))
	}
	return w.t.End()
}

// volume is a size in the units of prices, which are powers of ten; empty for nothing.
func volume(bytes int64) string {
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

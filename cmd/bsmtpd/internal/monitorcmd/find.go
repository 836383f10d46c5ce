package monitorcmd

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/historyview"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// FindCommand returns "bsmtpd find".
func FindCommand(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "find TEXT",
		Short: "Search for a message or a customer",
		Long: `Search for a message or a customer by email address, domain, login, IP address, queue ID or
Message-ID header, or by part of a customer's name or reference.
Exit code 3 means that nothing was found.

An address or a domain also matches the From header, if the setting history.subjects is on.`,
		Example: `  bsmtpd find info@jansen.example
  bsmtpd find 000000000S002
  bsmtpd find '<20261224.4711@shop.example>'`,
		Args: cli.ExactArgs("TEXT"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			f, err := cl.Find(c.Context(), args[0])
			if err != nil {
				return err
			}
			if a.JSON() {
				err = a.PrintJSON(f)
			} else {
				err = showFindResults(a, &f)
			}
			for _, m := range f.More {
				noteMoreHits(a, m)
			}
			if err == nil && len(f.Hits) == 0 && !f.Ours {
				return cli.ErrNoMatch
			}
			return err
		}),
	}
}

func showFindResults(a *cli.App, f *wire.SearchResults) error {
	if f.Ours {
		a.Note("%s is one of this system's source IPs", output.Sanitize(f.Query))
		for _, text := range f.Else {
			a.Note("%s", output.Sanitize(text))
		}
		if len(f.Hits) == 0 {
			return nil
		}
	}
	if len(f.Hits) == 0 {
		a.Note("no results; searched for %s", output.Sanitize(strings.Join(f.Looked, "; ")))
		for _, text := range f.Else {
			a.Note("%s", output.Sanitize(text))
		}
		return nil
	}
	columns := []string{a.Label("TYPE", "WHAT"), "NAME", a.Label("TIME", "WHEN"), "~FROM", "~TO", "STATE", "NOTE"}
	if a.CSV() {
		columns = append(columns, headerFromLabel)
	}
	t := a.Table(columns...)
	for _, h := range f.Hits {
		timestamp := ""
		if !h.Time.IsZero() {
			timestamp = output.Timestamp(h.Time)
		}
		state := a.StateLabel(h.State)
		switch {
		case h.OnHold:
			state = a.Label("on hold", state)
		case h.InJunk:
			state = a.Label("in Junk", state)
		case h.InMailbox:
			state = a.Label("in mailbox", state)
		case h.IsDeferred():
			state = a.Label("deferred", "put off")
		}
		cells := []string{h.Kind, h.Name, timestamp, h.Sender, strings.Join(h.Recipients, " "), state, h.Description(), strings.Join(h.HeaderFrom, " ")}
		t.Row(cells[:len(columns)]...)
		if !a.CSV() {
			t.Note(headerFromLabel, historyview.OtherFrom(h.Sender, h.HeaderFrom))
		}
	}
	return t.Flush()
}

// noteMoreHits reports an incomplete search, with the command that lists all of its results.
func noteMoreHits(a *cli.App, m wire.MoreHits) {
	command := "bsmtpd history search"
	if m.Kind == wire.HitAccount {
		command = "bsmtpd account find"
	}
	for _, name := range slices.Sorted(maps.Keys(m.Params)) {
		switch value := output.ShellQuote(m.Params[name]); name {
		case "text":
			command += " " + value
		case "way":
			command += " --" + value
		default:
			command += " --" + output.ShellQuote(strings.ReplaceAll(name, "_", "-")) + " " + value
		}
	}
	finding := "there are more"
	if m.Partial {
		finding = "only recent history was searched for"
	}
	a.Note("%s %s; to list all: %s --limit 0", finding, output.Sanitize(m.Text), command)
}

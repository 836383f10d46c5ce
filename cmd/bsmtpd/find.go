package main

import (
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/wire"
)

func findCommand(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "find TEXT",
		Short: "Search for a message or a customer",
		Long: `Search for a message or a customer by email address, domain, login, IP address or queue ID
(not the Message-ID header). Exit code 3 means that nothing was found.`,
		Example: `  bsmtpd find info@jansen.example
  bsmtpd find 000000000S002`,
		Args: exactly("TEXT"),
		RunE: func(c *cobra.Command, args []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			f, err := cl.Find(c.Context(), args[0])
			if err != nil {
				return err
			}
			if a.json() {
				err = a.line(f)
			} else {
				err = a.tellFound(&f)
			}
			if err == nil && len(f.Hits) == 0 && !f.Ours {
				return errNothing
			}
			return err
		},
	}
}

func (a *app) tellFound(f *wire.Found) error {
	if f.Ours {
		a.note("%s is one of this system's source IPs", harmless(f.Query))
		for _, text := range f.Else {
			a.note("%s", harmless(text))
		}
		if len(f.Hits) == 0 {
			return nil
		}
	}
	if len(f.Hits) == 0 {
		a.note("no results; searched for %s", harmless(strings.Join(f.Looked, "; ")))
		for _, text := range f.Else {
			a.note("%s", harmless(text))
		}
		return nil
	}
	t := a.table(a.label("TYPE", "WHAT"), "NAME", a.label("TIME", "WHEN"), "~FROM", "~TO", "STATE", "NOTE")
	for _, h := range f.Hits {
		when := ""
		if !h.Time.IsZero() {
			when = moment(h.Time)
		}
		state := a.stateLabel(h.State)
		if h.PutOff() {
			state = a.label("deferred", "put off")
		}
		t.row(h.Kind, h.Name, when, h.Sender, strings.Join(h.Recipients, " "), state, h.Text)
	}
	return t.end()
}

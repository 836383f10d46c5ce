package main

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
)

func accessCommand(a *app) *cobra.Command {
	return group("access", "port 25 of customers, and their servers that relay for strangers", "",
		accessList(a), accessShow(a), accessRequest(a), accessDecide(a), accessLine(a), accessExport(a),
		accessTest(a), accessComplaint(a), accessWrite(a), accessClose(a), accessDisconnect(a))
}

func accessList(a *app) *cobra.Command {
	var waiting bool
	c := &cobra.Command{
		Use:     "list",
		Short:   "list exceptions for port 25, requests and cases",
		Example: "  bsmtpd access list --waiting",
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			cl, err := a.client()
			if err != nil {
				return err
			}
			t, n := a.table("ACCOUNT", "ADDRESS", "WHAT", "SINCE", "DUE", "STATE"), 0
			for one, err := range cl.Accesses(c.Context(), waiting, client.Page{}) {
				if err != nil {
					t.end() // what was read is shown all the same
					return err
				}
				if n++; !a.json() {
					accessRows(t, &one, waiting)
				} else if err := a.line(one); err != nil {
					return err
				}
			}
			switch {
			case n > 0 || a.json():
			case waiting:
				a.note("no request waits, and no case is open")
			default:
				a.note("port 25 is closed for all customers, and there are no cases")
			}
			return t.end()
		},
	}
	c.Flags().BoolVar(&waiting, "waiting", false, "only requests that are not decided, and cases that are open")
	return c
}

func accessRows(t *table, of *wire.Access, waiting bool) {
	login := string(of.Account)
	for _, x := range of.Exceptions {
		if !waiting || x.State == "asked" {
			since := x.Decided
			if since.IsZero() {
				since = x.Asked
			}
			t.row(login, x.Address, x.Ground, moment(since), moment(x.Due), exceptionText(&x, of.Cases))
		}
	}
	for _, c := range of.Cases {
		if !waiting || c.Closed.IsZero() {
			t.row(login, cmp.Or(c.Address, "all"), fmt.Sprint("case ", c.Number), moment(c.Opened), moment(c.Due), caseText(&c))
		}
	}
	for _, s := range of.Sessions {
		if s.Failed != "" {
			t.row(login, "-", "session "+s.ID, "-", "-", filterText(&s))
		}
	}
}

func exceptionText(x *wire.AccessException, cases []wire.AccessCase) string {
	switch {
	case x.Late:
		return "asked; the decision is LATE"
	case x.Open:
		return "granted, open"
	case x.State == "granted":
		for _, c := range cases {
			if c.Closed.IsZero() && (c.Address == "" || c.Address == x.Address) {
				return fmt.Sprint("granted, but closed by case ", c.Number)
			}
		}
		return "granted, but closed: the address is not the account's any more"
	}
	return x.State
}

func accessRequest(a *app) *cobra.Command {
	var put wire.PutAccessRequest
	c := &cobra.Command{
		Use:   "request LOGIN ADDRESS --ground GROUND --reason TEXT",
		Short: "ask to open port 25 of a customer's address",
		Long: `Ask to open port 25 of a fixed address or a registered server of a customer. The decision is
due in two working days. The grounds:

  partner       a partner's own mail service, which he keeps well
  colocation    a server on colocation
  third-party   a mail service that a third party keeps well

An account has at most two addresses on the first two, and none if its line is for
somebody who works at home.`,
		Example: `  bsmtpd access request jansen 192.0.2.10 --ground colocation --reason "the server in rack 12"`,
		Args:    exactly("LOGIN", "ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			if put.Address, put.Ground = args[1], strings.ToLower(put.Ground); put.Ground == "" || put.Why == "" {
				return usagef("say the --ground (partner, colocation or third-party) and the --reason")
			}
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			if err := cl.RequestAccess(c.Context(), login, put); err != nil {
				return err
			}
			return a.say(put, "asked; next: bsmtpd access decide %s %s grant --reason TEXT", login, put.Address)
		},
	}
	c.Flags().StringVar(&put.Ground, "ground", "", "partner, colocation or third-party")
	c.Flags().StringVar(&put.Why, "reason", "", "what the server is, and who keeps it")
	return c
}

func accessDecide(a *app) *cobra.Command {
	var put wire.PutAccessDecision
	c := &cobra.Command{
		Use:     "decide LOGIN ADDRESS grant|refuse|withdraw --reason TEXT",
		Short:   "grant or refuse a request, or withdraw an exception",
		Long:    "Grant or refuse a request, or withdraw an exception. The customer gets a letter with the\nreason, and firewalls follow with their next export.",
		Example: `  bsmtpd access decide jansen 192.0.2.10 grant --reason "tested, and kept by his IT firm"`,
		Args:    exactly("LOGIN", "ADDRESS", "the decision"),
		RunE: func(c *cobra.Command, args []string) error {
			put.Address, put.Decision = args[1], args[2]
			did, ok := map[string]string{"grant": "granted", "refuse": "refused", "withdraw": "withdrawn"}[put.Decision]
			if !ok {
				return usagef("%q is no decision; say grant, refuse or withdraw", put.Decision)
			}
			if put.Reason == "" {
				return usagef("say the --reason; the customer reads it")
			}
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			if err := cl.DecideAccess(c.Context(), login, put); err != nil {
				return err
			}
			return a.say(put, "the exception for %s is %s", put.Address, did)
		},
	}
	c.Flags().StringVar(&put.Reason, "reason", "", "for the customer, and the audit")
	return c
}

func accessLine(a *app) *cobra.Command {
	return &cobra.Command{
		Use:     "line LOGIN home|business",
		Short:   "say whether a line is for somebody who works at home; these get no exception",
		Example: "  bsmtpd access line jansen home",
		Args:    exactly("LOGIN", "home or business"),
		RunE: func(c *cobra.Command, args []string) error {
			if args[1] != "home" && args[1] != "business" {
				return usagef("%q is no kind of line; say home or business", args[1])
			}
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			put := wire.PutAccessLine{Home: args[1] == "home"}
			if err := cl.SetAccessLine(c.Context(), login, put.Home); err != nil {
				return err
			}
			return a.say(put, "account %s has a %s line", login, args[1])
		},
	}
}

func accessExport(a *app) *cobra.Command {
	var format, table string
	var accept bool
	c := &cobra.Command{
		Use:   "export",
		Short: "write the addresses whose port 25 is open, for firewalls",
		Long: `Write the addresses whose port 25 is open: as a list, as JSON, or for "nft -f", which fills
the sets port25_v4 and port25_v6.

A list that is empty, or much shorter than yesterday's, is not written: it would close the
port for those who are missing. At a terminal you are asked; --accept says that it is
right, for all who fetch it. Do not put --accept into a script.`,
		Example: `  bsmtpd access export
  bsmtpd access export --format nft > port25.nft && nft -f port25.nft`,
		Args: exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			if a.json() && !c.Flags().Changed("format") {
				format = "json"
			}
			if !slices.Contains([]string{"list", "nft", "json"}, format) {
				return usagef("--format %s: use list, nft or json", format)
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			if !accept && isTerminal(a.in) {
				if s, err := cl.AccessSummary(c.Context()); err == nil && s.Doubt != "" {
					a.note("%s", s.Doubt)
					accept = a.sure()
				}
			}
			if accept {
				if err := cl.AcceptExport(c.Context()); err != nil {
					return err
				}
			}
			var whole bytes.Buffer // a part of it must not reach a firewall
			if err := cl.ExportAccess(c.Context(), &whole, format, table); err != nil {
				return err
			}
			_, err = whole.WriteTo(a.out)
			return err
		},
	}
	c.Flags().StringVar(&format, "format", "list", "list, nft or json")
	c.Flags().StringVar(&table, "table", "", "the table of family inet that has the sets (default bsmtpd)")
	c.Flags().BoolVar(&accept, "accept", false, "the list is right, though it is empty or much shorter")
	return c
}

func accessDisconnect(a *app) *cobra.Command {
	var put wire.Disconnect
	c := &cobra.Command{
		Use:     "disconnect LOGIN --reason TEXT",
		Short:   "have the access server end a session that is stuck",
		Example: `  bsmtpd access disconnect jansen --reason "he cannot dial in again"`,
		Args:    exactly("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if put.Reason == "" {
				return usagef("say the --reason; the audit keeps it")
			}
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			did, err := cl.Disconnect(c.Context(), login, put)
			switch {
			case err != nil:
				return err
			case did.Was:
				return a.say(did, "%s has ended session %s", harmless(did.NAS), harmless(did.Session))
			}
			return a.say(did, "%s does not know session %s, or wants it named otherwise; here it is online until its Stop comes, or nothing more is heard of it", harmless(did.NAS), harmless(did.Session))
		},
	}
	c.Flags().StringVar(&put.Session, "session", "", "its ID, if there are several")
	c.Flags().StringVar(&put.NAS, "nas", "", "its access server, if two have that ID")
	c.Flags().StringVar(&put.Reason, "reason", "", "for the audit")
	return c
}
